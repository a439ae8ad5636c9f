# Three servers and a client agent, in a cluster with its own authority (docs/guides/production.md).
#
#   docker compose up -d
#   docker compose exec s1 dash -c '. /consul/data/admin.env && consul members'
#
# The console is at https://localhost:8501/ui/, and takes the token in that file.
# Restart one server at a time, when the quorum survives that:
#
#   docker compose exec s1 dash -c '. /consul/data/admin.env && consul operator can-stop s2 -wait=5m' && docker compose restart s2
name: consul

x-agent: &agent
  image: consul-rs:0.5.0
  restart: unless-stopped
  environment:
    CONSUL_BIND_INTERFACE: eth0

services:
  s1:
    <<: *agent
    command: agent -server -init -node=s1
    volumes: ["s1:/consul/data"]

  # Writes the join tokens, for which the others wait. It is repeated until s1 is ready.
  tokens:
    image: consul-rs:0.5.0
    restart: on-failure
    network_mode: service:s1
    command:
      - dash
      - -ec
      - |
        . /consul/data/admin.env
        cd /consul/config
        [ -s server.token ] || consul join-token create -server -uses=2 -address=s1 -address=s2 -address=s3 > server.token
        [ -s client.token ] || consul join-token create -uses=1 -address=s1 -address=s2 -address=s3 > client.token
    volumes: ["s1:/consul/data:ro", "tokens:/consul/config"]

  s2:
    <<: *agent
    command: agent -server -join-token-file=/consul/tokens/server.token -node=s2
    volumes: ["s2:/consul/data", "tokens:/consul/tokens:ro"]

  s3:
    <<: *agent
    command: agent -server -join-token-file=/consul/tokens/server.token -node=s3
    volumes: ["s3:/consul/data", "tokens:/consul/tokens:ro"]

  client:
    <<: *agent
    command: agent -join-token-file=/consul/tokens/client.token -node=client -client=0.0.0.0 -ui
    ports: ["127.0.0.1:8501:8501", "127.0.0.1:8600:8600/udp"]
    volumes: ["client:/consul/data", "tokens:/consul/tokens:ro"]

volumes: {s1: {}, s2: {}, s3: {}, client: {}, tokens: {}}
