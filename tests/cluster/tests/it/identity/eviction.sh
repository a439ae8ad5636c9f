# shellcheck shell=bash
# Two machines come from one image. One is revoked while its agent runs, and is replaced.
init s1 1
start image 9 -join-token-file=token
eventually grep -q 'Waiting for a join token' image.log
crash image
consul join-token create > token
# api NUMBER METHOD PATH [OPTION...]
api() { curl -sS --noproxy '*' -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" -X "$2" "http://127.0.0.$1:8500/v1/$3" "${@:4}"; }
for n in 4 5; do
  cp -a image "web$n"
  start "web$n" $n -join-token-file=token
done
for n in 4 5; do
  eventually at $n consul kv put a 1
  api $n PUT agent/service/register -d '{"Name": "web", "Check": {"TTL": "1h", "Status": "passing"}}'
done
fails differ cmp web4/identity/key.pem web5/identity/key.pem
instances() { dig +short @127.0.0.1 -p 8600 web.service.consul | sort | xargs; }
eventually prints '^127.0.0.4 127.0.0.5$' instances
lock() { api 4 PUT "kv/lock?acquire=$(api 4 PUT session/create | jq -r .ID)"; }
eventually prints true lock

prints 'join token .* stays valid' consul tls revoke -keep-join-token web4
prints '^127.0.0.5$' instances
api 1 GET kv/lock | jq -e '(.[0].Session // "") == ""'
eventually grep -q 'this node was revoked' web4.log
eventually fails 'this node was revoked' at 4 consul kv get a
at 5 consul kv put a 2

"$CONSUL" agent -node=web4 -data-dir=successor -bind=127.0.0.6 -client=127.0.0.6 -join-token-file=token > successor.log 2>&1 &
eventually at 6 consul kv put a 3
eventually prints '^127.0.0.6$' dig +short @127.0.0.1 -p 8600 web4.node.consul
prints '^127.0.0.5$' instances

api 1 PUT catalog/register -d '{"Node": "database", "Address": "127.0.1.1"}'
refused 'external node' database -join-token-file=token
refused 'invalid node name' datacenter:dc2 -join-token-file=token
