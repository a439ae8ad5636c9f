# shellcheck shell=bash
# What clients of a secure cluster get at its ports: both families at a wildcard, HTTP/2 and compression.
ip address add 10.0.0.1/32 dev lo
ip address add fd00::1/128 dev lo nodad
# The agent must not depend on the system's default.
echo 1 > /proc/sys/net/ipv6/bindv6only

api() { curl -sSgk -m 30 -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "$@"; }

init s1 1 -bind=0.0.0.0 -advertise=fd00::1 -client=0.0.0.0 \
  -hcl='http_config { allow_write_http_from = ["127.0.0.0/8"] }'
eventually consul kv put long "$(printf '%020000d' 0)"
for ip in 127.0.0.1 ::1; do
  for port in 8300 8301 8302 8501 8600; do (: < "/dev/tcp/$ip/$port"); done
  for transport in +notcp +tcp; do
    eventually prints '^fd00::1$' dig +short "$transport" "@$ip" -p 8600 s1.node.consul AAAA
  done
done
# Plain HTTP stays on loopback, and an address rule sees a mapped address as IPv4.
fails connect api 'http://[fd00::1]:8500/v1/status/leader'
prints true api -X PUT https://127.0.0.1:8501/v1/kv/a
prints '^403$' api -o /dev/null -w '%{http_code}' -X PUT 'https://[::1]:8501/v1/kv/a'

# An agent joins over IPv6. It has both wildcards, of which `::` then leaves IPv4 to the other.
consul join-token create > token
start c1 2 -bind=fd00::1 -serf-lan-port=9301 -client='0.0.0.0 ::' -http-port=9500 -dns-port=9600 \
  -retry-join='[fd00::1]:8301' -join-token-file=token -hcl='ports { https = 9501 }'
eventually prints true api -X PUT 'https://[::1]:9501/v1/kv/a'
prints true api -X PUT https://127.0.0.1:9501/v1/kv/a

# An agent that advertises IPv4 opens only `::1` of IPv6, and starts even if that port is taken.
small=(-dev -dns-port=-1 -client=0.0.0.0 -serf-wan-port=-1)
start v4 3 "${small[@]}" -http-port=7500 -server-port=7300 -serf-lan-port=7301
eventually prints 7300 curl -s http://127.0.0.1:7500/v1/status/leader
prints 7300 curl -sg 'http://[::1]:7500/v1/status/leader'
fails connect curl -sSg 'http://[fd00::1]:7500/v1/status/leader'
start v6 4 "${small[@]}" -client=::1 -http-port=6500 -server-port=5300 -serf-lan-port=5301
eventually prints 5300 curl -sg 'http://[::1]:6500/v1/status/leader'
start beside 5 "${small[@]}" -http-port=6500 -server-port=6300 -serf-lan-port=6301
eventually prints 6300 curl -s http://127.0.0.1:6500/v1/status/leader
grep -qF 'not listening for HTTP on [::1]:6500' beside.log
start both 6 "${small[@]}" -http-port=4500 -server-port=4300 -serf-lan-port=4301 -hcl='dual_stack = true'
eventually prints 4300 curl -sg 'http://[fd00::1]:4500/v1/status/leader'

for version in 1.0:1 1.1:1.1 2:2; do
  prints "^200 ${version#*:}" api "--http${version%:*}" -o /dev/null -w '%{http_code} %{http_version}' \
    https://127.0.0.1:8501/v1/kv/long
done

# Only a client on another address than loopback gets a compressed response.
prints '^20000$' api --compressed -o body -w '%{size_download}' 'https://127.0.0.1:8501/v1/kv/long?raw'
prints '^[0-9]{2,3}$' api --compressed -o body -w '%{size_download}' 'https://10.0.0.1:8501/v1/kv/long?raw'
[ "$(wc -c < body)" = 20000 ]
