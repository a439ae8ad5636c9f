# shellcheck shell=bash
# The hidden steps of "Take a lock".

# Prints whether another instance gets the leader's key.
acquire_with_new_session() {
  local put=(curl -fsS -X PUT -H "X-Consul-Token: $CONSUL_HTTP_TOKEN") id
  id=$("${put[@]}" localhost:8500/v1/session/create | jq -r .ID)
  "${put[@]}" "localhost:8500/v1/kv/locks/leader?acquire=$id"
}
