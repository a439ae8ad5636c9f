# shellcheck shell=bash

# Takes further servers through the steps that the page shows for s2.
restart_servers() {
  local server
  for server; do
    on s1 "consul operator can-stop $server -wait=5m"
    on "$server" 'sudo systemctl restart consul && eventually curl --silent --fail localhost:8500/v1/agent/ready'
  done
}

has_survived() {
  voters 3
  prints '^upgrade$' consul kv get before
  consul kv put after upgrade
  consul snapshot verify before-upgrade.snap
}
