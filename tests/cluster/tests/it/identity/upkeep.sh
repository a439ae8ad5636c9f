# shellcheck shell=bash
# A deleted token is replaced although the disk fails, and a voter that misses a rotation still elects a leader.
quick=(-hcl='performance { raft_multiplier = 1 } autopilot { min_quorum = 3 }')
init s1 1 "${quick[@]}"
token=$(consul join-token create -server -uses=2)
start s2 2 -server -join-token="$token" "${quick[@]}"
start s3 3 -server -join-token="$token" "${quick[@]}"
start c1 4 -join-token="$(consul join-token create)"
eventually voters 3
eventually resolves 4 consul.service.consul

# A directory in the place of its temporary file fails each write.
mkdir c1/identity/ca.pem.tmp
cp c1/identity/cert.pem first.pem
accessor=$(curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" 127.0.0.1:8500/v1/acl/tokens |
  jq -r '.[] | select(any(.NodeIdentities[]?; .NodeName == "c1")) | .AccessorID')
consul acl token delete -id="$accessor"
replaced() { resolves 4 c1.node.consul && grep -q 'replaced an ACL token' c1.log; }
eventually replaced
eventually grep -q 'uses from memory' c1.log
at 4 consul reload
resolves 4 s1.node.consul

crash s3
consul tls rotate -detach
eventually prints 'waits for s3$' consul tls status
cmp first.pem c1/identity/cert.pem
rmdir c1/identity/ca.pem.tmp
has_failed() { ! consul members -status=alive | grep -q '^s3 '; }
eventually has_failed
prints 'waits for s3$' consul tls status
crash s2
start s3 3 -server "${quick[@]}"
eventually at 4 consul kv put a 1
eventually fails differ cmp first.pem c1/identity/cert.pem
