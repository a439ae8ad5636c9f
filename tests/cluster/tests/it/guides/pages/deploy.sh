# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks are the fences of a page.
# The hidden steps of "Deploy an application".

# Gives Prometheus the shipped rules, with a second in place of each minute.
use_quick_alerts() {
  sed 's/for: 1m/for: 1s/' "$REPOSITORY/packaging/prometheus/alerts.yml" > /etc/prometheus/alerts.yml
  sed -i 's|/usr/share/consul-rs/prometheus/||; s/5s/2s/g' /etc/prometheus/prometheus.yml
}

# Registers the database again, as a program without the command does.
register_over_http() {
  curl -fsS -X PUT -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" localhost:8500/v1/catalog/register -d '{
    "Node": "external-db", "Address": "10.0.0.20", "Service": {"ID": "db", "Service": "db", "Port": 5432},
    "Check": {"CheckID": "service:db", "Name": "db", "ServiceID": "db", "Definition": {"TCP": "10.0.0.20:5432", "Interval": "5s"}}
  }'
}

# Starts dnsmasq with the file of the guide to which the page links.
set_up_resolver() {
  sed -n '/file=\/etc\/dnsmasq.d/,/^```$/{/^```/!p}' "$REPOSITORY/docs/guides/resolver.md" > /etc/dnsmasq.d/consul
  systemctl restart dnsmasq
}

# balances NAMES: these instances, and no others, serve a series of requests.
balances() { [ "$(curl -s '127.0.0.1/[1-8]' | sort -u | xargs)" = "$1" ]; }

# Prints the alerts that fire, each with its service.
alerts() {
  curl -fsS 127.0.0.1:9090/api/v1/alerts |
    jq -c '[.data.alerts[] | select(.state == "firing") | .labels.alertname + " " + .labels.service_name]'
}

has_one_release() {
  prints "^Releases: +$(consul version -format=json | jq -r .Build) \(servers: 3, clients: 3\)" consul status
}

page_commands() { sed -n '/^```sh/,/^```$/{/^```/!p}' "$REPOSITORY/docs/guides/deploy.md"; }

# A deployment takes at most eight commands of the program, and no tool that makes up for a missing command.
check_page_is_short() {
  (($(page_commands | grep -c '^consul ') <= 8)) && lacks '\b(jq|awk|curl)\b' page_commands
}

check_deployment() {
  on s1 check_page_is_short
  on web1 set_up_resolver
  on web1 'prints "^db.service.consul:5432$" consul kv get -token-file=web.token web/database'
  on web1 'prints "^external-db +db +10.0.0.20:5432 +passing" consul health -token-file=web.token -wait=90s db'
  on s1 register_over_http
  on web1 'eventually prints "A\s+10.0.0.20" dig db.service.consul'
  on edge 'eventually balances "web1 web2"'
  on s1 'eventually prints "^Services: +4 \(0 down, 0 degraded\)" consul status'
  on s1 'eventually has_one_release'
}

check_maintenance() {
  on web1 'consul maint -token-file=web.token -enable -service=web'
  on edge 'eventually balances web2'
  on web1 'consul maint -token-file=web.token -disable -service=web'
  on edge 'eventually balances "web1 web2"'
}

check_failures() {
  on web2 stop_app
  # No request fails, also before the check has noticed.
  on edge 'balances web1'
  on db 'stop_app 5432'
  on s1 'eventually prints "web2 .* critical .*Z.* service:web: ." consul health web'
  # HAProxy repeats refused requests elsewhere. Errors from the same port show whether it still sends any there.
  on web2 'touch /tmp/unhealthy; start_app; fails 503 curl -fsS 127.0.0.1:8080'
  on edge 'eventually balances web1'
  on edge 'eventually prints "^\[\"ConsulServiceDown db\"\]$" alerts'
  on web1 'prints NXDOMAIN dig db.service.consul'
  on s1 'fails "^db +down +0/1 " consul health'
  on s1 'fails "^CRITICAL +health: db has 0/1 healthy" consul status'
}

check_removal() {
  on s1 'eventually fails refused consul health db'
  on s1 'consul services deregister -external -id=db; lacks external-db consul catalog nodes'
}
