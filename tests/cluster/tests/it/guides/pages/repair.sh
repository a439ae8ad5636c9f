# shellcheck shell=bash
# The faults of "Repair a cluster".

# Both keep their disks. Later, s2 stands for another remaining server, and s3 for a lost one that returns.
lose_majority() {
  on s1 'consul kv put orders/last 1042; eventually prints 1042 consul kv get -stale orders/last'
  crash s2 s3
  on s1 'eventually lacks 8300 curl -s localhost:8500/v1/status/leader; fails "^CRITICAL +leader" consul doctor -sample=0s'
  on s1 'eventually fails "its own end at index" consul snapshot status -stale'
  on s1 'prints "^1042$" consul kv get -stale orders/last; has_joined'
}

check_recovery() {
  eventually prints '^1042$' consul kv get orders/last
  eventually consul kv put orders/last 1043
  voters 1
}

return_with_old_data() {
  on s1 'eventually voters 2'
  on s3 'systemctl start consul || true; eventually fails inactive systemctl is-active consul'
  on s3 'prints superseded journalctl -u consul; systemctl start consul'
  on s1 'eventually voters 3'
}
