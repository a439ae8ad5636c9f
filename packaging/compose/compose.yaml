# Three servers with the same settings and a client agent, in a cluster with its own authority, which backs itself up
# (docs/reference/packages.md). Make the secrets in a folder that only you can open, and keep a copy on another machine.
# Compose mounts a secret with the mode of its file, so the containers' user needs the chmod:
#
#   mkdir -m 700 secrets
#   docker run --rm -u "$(id -u)" -v "$PWD/secrets:/secrets" -w /secrets consul-rs:0.8.0 setup secrets -address=servers
#   chmod a+r secrets/*.token secrets/recovery.key
#   docker compose up -d
#
# Start it within a day, since the token founds no cluster afterwards. A server says in its log what it waits for.
# Servers that have lost their volumes join again, or recover the cluster from its backup.
#
#   . secrets/admin.env
#   admin() { echo "$CONSUL_HTTP_TOKEN" | docker compose exec -T client dash -ac 'read -r CONSUL_HTTP_TOKEN; consul "$@"' - "$@"; }
#   admin status
#
# The console is at https://localhost:8501/ui/, and takes that token. Put the volume `backups` on another machine's disk.
# Restart one server at a time, when the quorum survives that:
#
#   admin operator can-stop s2 -wait=5m && docker compose restart s2
name: consul

x-server: &server
  image: consul-rs:0.8.0
  restart: unless-stopped
  # With the key, a server can read the whole backup. For a person to decide on a recovery, remove "recovery" and that secret.
  environment:
    CONSUL_BIND_INTERFACE: eth0
    CONSUL_LOCAL_CONFIG: |
      {
        "server": true,
        "voters": 3,
        "join_token_file": "/run/secrets/server.token",
        "backup": {"stores": ["/consul/backups"]},
        "recovery": {"after": "2m", "identity_file": "/run/secrets/recovery.key"}
      }
  secrets: [server.token, recovery.key]
  # The address in the tokens resolves to all servers.
  networks:
    default:
      aliases: [servers]

services:
  s1:
    <<: *server
    command: agent -node=s1
    volumes: ["s1:/consul/data", "backups:/consul/backups"]

  s2:
    <<: *server
    command: agent -node=s2
    volumes: ["s2:/consul/data", "backups:/consul/backups"]

  s3:
    <<: *server
    command: agent -node=s3
    volumes: ["s3:/consul/data", "backups:/consul/backups"]

  client:
    image: consul-rs:0.8.0
    restart: unless-stopped
    environment:
      CONSUL_BIND_INTERFACE: eth0
    secrets: [client.token]
    command: agent -join-token-file=/run/secrets/client.token -node=client -client=0.0.0.0 -hcl=dual_stack=true -ui
    ports: ["127.0.0.1:8501:8501", "127.0.0.1:8600:8600/udp"]
    volumes: ["client:/consul/data"]

secrets:
  server.token: {file: secrets/server.token}
  client.token: {file: secrets/client.token}
  recovery.key: {file: secrets/recovery.key}

volumes: {s1: {}, s2: {}, s3: {}, client: {}, backups: {}}
