# Three servers and a client agent, in a cluster with its own authority, which backs itself up (docs/reference/packages.md).
# Make a key, keep it on another machine, and put its public half into the file .env as RECIPIENT=age1...:
#
#   (umask 077; set -o noclobber; docker run --rm consul-rs:0.8.0 keygen -snapshot > recovery.key)
#   docker compose up -d
#   docker compose exec s1 dash -c '. /consul/data/admin.env && echo "$CONSUL_HTTP_TOKEN"' > admin.token
#   admin() { docker compose exec -T client dash -ac 'read -r CONSUL_HTTP_TOKEN; consul "$@"' - "$@" < admin.token; }
#   admin snapshot status
#
# The console is at https://localhost:8501/ui/, and takes that token. Put the volume `backups` on another machine's disk.
# Restart one server at a time, when the quorum survives that:
#
#   admin operator can-stop s2 -wait=5m && docker compose restart s2
#
# A join token admits one agent, within an hour. An agent that has lost its volume needs a new one, as s2 does here:
#
#   admin join-token create -server -uses=1 -node=s2 -address=s1 -address=s2 -address=s3 |
#     docker compose run --rm -T --no-deps tokens dash -c 'read -r token && echo "$token" > /consul/config/s2'
#
# After the loss of all servers' volumes, put recovery.key into the folder `restore`, readable for user 100, and restart s1.
# When s1 is ready, remove the key, and run `docker compose up tokens` (docs/guides/recover.md).
name: consul

x-agent: &agent
  image: consul-rs:0.8.0
  restart: unless-stopped
  environment:
    CONSUL_BIND_INTERFACE: eth0
    RECIPIENT: ${RECIPIENT:?make a key as the first lines say}

services:
  # It makes the cluster. Once there is a join token, it joins instead, so that it never makes a second one.
  s1:
    <<: *agent
    command:
      - dash
      - -c
      - |
        if [ -s /consul/restore/recovery.key ]; then
          set -- -init -restore=/consul/backups -identity=/consul/restore/recovery.key
        elif [ -e /consul/tokens/s2 ] || [ -e /consul/tokens/token ]; then
          set -- -join-token-file=/consul/tokens/s1
        else
          set -- -init -backup-encrypt-to="$$RECIPIENT"
        fi
        exec consul _entrypoint agent -server "$$@" -node=s1 -backup=/consul/backups -retry-join=s2 -retry-join=s3
    volumes: ["s1:/consul/data", "server-token:/consul/tokens:ro", "backups:/consul/backups", "./restore:/consul/restore:ro"]

  # Writes the join tokens, for which the others wait. It is repeated until s1 is ready.
  # It writes them again only after s1 has rebuilt the cluster.
  tokens:
    image: consul-rs:0.8.0
    restart: on-failure
    network_mode: service:s1
    command:
      - dash
      - -ec
      - |
        write() {
          if [ -s "$$1" ] && ! [ /consul/data/admin.env -nt "$$1" ]; then return; fi
          . /consul/data/admin.env
          consul join-token create -uses=1 $$2 -address=s1 -address=s2 -address=s3 > "$$1"
        }
        write /consul/config/s2 "-server -node=s2"
        write /consul/config/s3 "-server -node=s3"
        write /consul/tokens/token -node=client
    volumes: ["s1:/consul/data:ro", "server-token:/consul/config", "client-token:/consul/tokens"]

  s2:
    <<: *agent
    command: agent -server -join-token-file=/consul/tokens/s2 -node=s2 -backup=/consul/backups
    volumes: ["s2:/consul/data", "server-token:/consul/tokens:ro", "backups:/consul/backups"]

  s3:
    <<: *agent
    command: agent -server -join-token-file=/consul/tokens/s3 -node=s3 -backup=/consul/backups
    volumes: ["s3:/consul/data", "server-token:/consul/tokens:ro", "backups:/consul/backups"]

  client:
    <<: *agent
    command: agent -join-token-file=/consul/tokens/token -node=client -client=0.0.0.0 -hcl=dual_stack=true -ui
    ports: ["127.0.0.1:8501:8501", "127.0.0.1:8600:8600/udp"]
    volumes: ["client:/consul/data", "client-token:/consul/tokens:ro"]

volumes: {s1: {}, s2: {}, s3: {}, client: {}, server-token: {}, client-token: {}, backups: {}}
