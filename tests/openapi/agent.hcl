node_name = "n1"
acl_datacenter = "dc1"
acl_default_policy = "allow"
acl_master_token = "root"
encrypt = "AAAAAAAAAAAAAAAAAAAAAA=="
default_query_time = "10ms"
max_query_time = "10ms"
service { name = "web", tags = ["a"], check { ttl = "1h" } }

# Random requests must not stop the agent, or make it run a program.
disable_remote_exec = true
# On a wildcard address, the agent refuses script checks. Other checks reach only the namespace's loopback.
client_addr = "0.0.0.0"
# `run.sh` leaves these endpoints out, but a redirect could still lead to them.
http_config {
  block_endpoints = ["/v1/agent/leave", "/v1/agent/join", "/v1/agent/force-leave"]
}
