# shellcheck shell=bash
# The faults of "Repair a cluster".

# Answers the question that a terminal would get.
consul() {
  [ "${*:1:2}" != 'operator recover' ] || set -- "$@" -yes
  command consul "$@"
}

# Both keep their disks, and return later.
lose_majority() {
  on s1 'consul kv put orders/last 1042; eventually prints 1042 consul kv get -stale orders/last'
  crash s2 s3
  age_heartbeats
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
  on s2 'systemctl start --no-block consul'
  on s1 'eventually voters 2'
  on s3 'systemctl start --no-block consul'
  on s1 'eventually voters 3'
  admin s3
  on s3 'prints superseded journalctl -u consul; eventually prints "^1043$" consul kv get -stale orders/last'
}
