# shellcheck shell=bash
# The hidden steps of "Put a load balancer in front".

# balances NAMES: these instances, and no others, serve a series of requests.
balances() { [ "$(curl -s '127.0.0.1/[1-8]' | sort -u | xargs)" = "$1" ]; }

register_instances() {
  local name
  admin web1 web2
  for name in web1 web2; do
    on "$name" 'start_app; consul services register -name=web -port=8080 -check-tcp=localhost:8080 -check-interval=1s'
  done
}

check_failover() {
  on web1 'consul maint -enable -service=web'
  on edge 'eventually balances web2'
  on web1 'consul maint -disable -service=web'
  on edge 'eventually balances "web1 web2"'
  # No request fails, also before the check has noticed.
  on web2 stop_app
  on edge 'balances web1'
}
