node_name = "n1"
acl_datacenter = "dc1"
acl_master_token = "root"
encrypt = "AAAAAAAAAAAAAAAAAAAAAA=="
default_query_time = "10ms"
max_query_time = "10ms"
service { name = "web", tags = ["a"], check { ttl = "1h" } }

# Random requests must not stop the agent, or make it run a program or connect to anything.
# `run.sh` leaves these endpoints out, but a redirect could still lead to them.
disable_remote_exec = true
http_config {
  block_endpoints = [
    "/v1/agent/leave", "/v1/agent/join", "/v1/agent/force-leave",
    "/v1/agent/check/register", "/v1/agent/service/register",
  ]
}
