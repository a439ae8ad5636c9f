# shellcheck shell=bash

restart_agent() { on "$1" 'sudo systemctl restart consul && eventually curl --silent --fail localhost:8500/v1/agent/ready'; }

# Takes these servers through the steps of "Restart a server".
restart_servers() {
  local server
  for server; do
    on s1 "consul operator can-stop $server -wait=5m"
    restart_agent "$server"
  done
}

has_survived() {
  voters 3
  prints '^upgrade$' consul kv get before
  consul kv put after upgrade
  consul snapshot verify -identity=recovery.key before-upgrade.snap.age
}
