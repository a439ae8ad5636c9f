# shellcheck shell=bash

# Runs a server with the configuration and the state of one of Consul 1.7.3, as a takeover leaves it.
be_taken_over() {
  cp "$REPOSITORY/fixtures/snapshots/from-1.7.3.hcl" /etc/consul.d/server.hcl
  echo 'backup { allow = ["/mnt/backups"] }' > /etc/consul.d/backup.hcl
  export CONSUL_HTTP_TOKEN=root
  systemctl start consul
  eventually consul snapshot restore "$REPOSITORY/fixtures/snapshots/from-1.7.3.snap"
}

# Only the store and what the page has put aside outlast the server.
lose_server() {
  on s1 'consul kv put orders/last 1042; consul snapshot sync; mkdir /mnt/safe; cp recovery.key s1-config.tar /mnt/safe'
  lose s1
  on s1 'cp /mnt/safe/{recovery.key,s1-config.tar} .; export CONSUL_HTTP_TOKEN=root'
}

# The last write and an application's token are back, and later writes reach the same store.
check_restore() {
  prints '^1042$' consul kv get orders/last
  prints '^blue$' consul kv get -token=55555555-0000-0000-0000-000000000001 app/color
  consul kv put orders/last 1043
  consul snapshot sync
  prints '^1043$' consul kv get -store=/mnt/backups -identity=recovery.key orders/last
}
