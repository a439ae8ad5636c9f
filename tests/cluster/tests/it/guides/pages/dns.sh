# shellcheck shell=bash
# The catalog that the examples of the reference of DNS ask about.

put() { curl -fsS -X "${3:-PUT}" -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "localhost:8500/v1/$1" -d "$2"; }

register_external_nodes() {
  put catalog/register '{"Node": "external-db", "Address": "10.0.0.20", "NodeMeta": {"rack": "r1"},
    "TaggedAddresses": {"lan_ipv4": "10.0.0.20", "lan_ipv6": "2001:db8::20"}, "Service": {"Service": "db", "Port": 5432}}'
  put catalog/register '{"Node": "external-mail", "Address": "mail.example.com", "Service": {"Service": "mail", "Port": 25}}'
  put query '{"Name": "shop", "Service": {"Service": "web", "Tags": ["v2"]}}' POST
}

register_examples() {
  admin web1 web2
  on s1 register_external_nodes
  on web1 'consul services register -name=web -port=8080 -tag=v1'
  on web2 'consul services register -name=web -port=8080 -tag=v2'
  on web2 'consul services register -name=cache -address=10.0.0.40 -port=6379'
}
