# shellcheck shell=bash
# The hidden steps of "Monitor the cluster".

# The machines lack the package's copy of the rules.
use_shipped_alerts() {
  cp "$REPOSITORY/packaging/prometheus/alerts.yml" /etc/prometheus/
  sed -i 's|/usr/share/consul-rs/prometheus/||' /etc/prometheus/prometheus.yml
}

check_rules_and_metrics() {
  eventually prints ConsulNoLeader curl -s localhost:9090/api/v1/rules
  eventually prints '=> 3 ' promtool query instant http://localhost:9090 'sum(consul_raft_hasLeader)'
}
