# shellcheck shell=bash
# The faults of "Repair a cluster".

# s2 keeps its disk and its old log, so that it can stand for another remaining server later.
lose_majority() {
  on s1 'consul kv put orders/last 1042; eventually prints 1042 consul kv get -stale orders/last'
  crash s2
  lose s3
}

check_recovery() {
  eventually prints '^1042$' consul kv get orders/last
  eventually consul kv put orders/last 1043
  voters 1
}
