# shellcheck shell=bash

# Starts a server without `init` on an empty data directory.
start_by_hand() {
  rm -rf /var/lib/consul/*
  printf '%s\n' 'server = true' 'bootstrap_expect = 1' > /etc/consul.d/server.hcl
  systemctl start consul
  eventually consul kv get -recurse
}

back_up_by_hand() {
  (umask 077 && consul keygen -snapshot > backup.key)
  consul snapshot agent -continuous -local-path=backups \
    -encrypt-to="$(sed -n 's/^# public key: //p' backup.key)" > /run/logs/snapshot-agent.log 2>&1 &
  eventually prints bootstrap consul snapshot list -timelines backups
  consul kv put orders/last 1042
  eventually prints orders/last consul history list -store=backups -identity=backup.key
}

lose_cluster_by_hand() {
  on old 'start_by_hand; back_up_by_hand'
  crash old
  on old start_by_hand
}
