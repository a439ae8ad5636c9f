# shellcheck shell=bash
# The hidden steps of "Store a lookup as a prepared query".

register_versions() {
  local number
  on s1 'consul acl token create -service-identity=web -save-secret=service.token'
  for number in 1 2; do
    on s1 "scp service.token web$number:"
    on "web$number" "consul services register -token-file=service.token -name=web -port=8080 -tag=v$number"
  done
}

# leads_to NODE: the page's query finds the instance on this node, and no other.
leads_to() { [ "$(dig +short @127.0.0.1 -p 8600 shop.query.consul SRV)" = "1 1 8080 $1.node.dc1.consul." ]; }
