# shellcheck shell=bash
# Lets "Deploy an application" run on one machine. Its files are in the directory already.

declare -A numbers=([edge]=1 [s1]=2 [s2]=3 [s3]=4 [web1]=5 [web2]=6)
PATH=$PATH:/usr/sbin:/sbin

# daemon NAME COMMAND...
daemon() {
  "${@:2}" >> "$1.log" 2>&1 &
  # shellcheck disable=SC2034 # crash reads it.
  pids[$1]=$!
}

# listener NAME ADDRESS: responds to each request with its name.
listener() {
  printf '%s\n' 'frontend in' 'mode http' 'timeout client 30s' "bind $2" \
    "http-request return content-type text/plain string $1" > "$1.cfg"
  daemon "$1" haproxy -db -f "$1.cfg"
}

# machine NAME: later commands run there. Only s1 has the management token.
machine() {
  HOST=127.0.0.${numbers[$1]}
  export CONSUL_HTTP_ADDR=$HOST:8500
  if [ "$1" = s1 ]; then export CONSUL_HTTP_TOKEN=$admin; else unset CONSUL_HTTP_TOKEN; fi
}

consul() { "$CONSUL" "${@/localhost/${HOST-}}"; }

# balances NAMES: these instances, and no others, serve a series of requests.
balances() {
  [ "$(curl -s -w '\n' '127.0.0.1/[1-8]' | sort -u | xargs)" = "$1" ]
}

# lookup NAME: asks dnsmasq.
lookup() { dig @127.0.0.1 "$1"; }

# Prints the alerts that fire, each with its service.
alerts() {
  curl -fsS 127.0.0.1:9090/api/v1/alerts |
    jq -c '[.data.alerts[] | select(.state == "firing") | .labels.alertname + " " + .labels.service_name]'
}

check_outcome() {
  daemon dnsmasq dnsmasq --no-daemon --no-resolv --pid-file= --conf-file=dnsmasq.conf
  daemon haproxy haproxy -db -f haproxy.cfg
  daemon prometheus prometheus --config.file=prometheus.yml --storage.tsdb.path=tsdb --web.listen-address=127.0.0.1:9090

  machine web1
  prints '^db.service.consul:5432$' consul kv get -token-file=web.token web/database
  prints '10.0.0.20:5432 +passing' consul health -token-file=web.token -wait=90s db
  eventually prints 'A\s+10.0.0.20' lookup db.service.consul
  eventually balances 'app1 app2'
  machine s1
  eventually prints '^Services: +3 \(0 down, 0 degraded\)' consul status
  eventually prints "^Releases: +$(consul version -format=json | jq -r .Build) \(servers: 3, clients: 3\)" consul status

  crash app2 db
  eventually prints 'web2 .* critical .*Z.* service:web: .' consul health web
  # HAProxy repeats refused requests elsewhere. Errors from the same port show whether it still sends any there.
  printf '%s\n' 'frontend in' 'mode http' 'timeout client 30s' 'bind 127.0.0.6:8080' > broken.cfg
  daemon broken haproxy -db -f broken.cfg
  eventually fails 503 curl -fsS 127.0.0.6:8080
  eventually balances app1
  eventually prints '^\["ConsulServiceDown db"\]$' alerts
  prints NXDOMAIN lookup db.service.consul
  fails '^db +down +0/1 ' consul health
  fails '^CRITICAL +health: db has 0/1 healthy' consul status
}

ip address add 10.0.0.20/32 dev lo
listener db 10.0.0.20:5432
listener app1 127.0.0.5:8080
listener app2 127.0.0.6:8080
init s1 2
admin=$CONSUL_HTTP_TOKEN
for name in s2 s3; do
  start "$name" "${numbers[$name]}" -server -join-token="$(consul join-token create -server)"
done
start edge 1 -join-token="$(consul join-token create)"
for name in web1 web2; do
  start "$name" "${numbers[$name]}" -config-file=external.hcl -join-token="$(consul join-token create)"
done
for number in "${numbers[@]}"; do
  eventually prints '"127' curl -s "127.0.0.$number:8500/v1/status/leader"
done
