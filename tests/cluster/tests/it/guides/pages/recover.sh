# shellcheck shell=bash
# The disasters of "Recover from a disaster".

# Replaces the page's age by a point of this run.
sudo() { command sudo "${@/%=-2h/=${POINT-}}"; }

# Answers the question that a terminal would get.
consul() {
  [ "${*:1:2}" != 'operator recover' ] || set -- "$@" -yes
  command consul "$@"
}

delete_by_mistake() {
  consul kv put app/db/host db1
  consul kv put app/db/port 5432
  POINT=$(consul history list -limit=1 -prefix=app/ -format=json | jq '.[0].Index')
  consul kv delete -recurse app/
  consul snapshot sync
}

# The last write is in no snapshot, and only the secrets and an application's token outlast the servers.
# For half a minute, the client agent would tell the new servers that it has just had a leader.
lose_servers() {
  on s1 'mkdir /mnt/safe; cp admin.env recovery.key server.token /mnt/safe; consul acl token create -service-identity=web -save-secret=/mnt/safe/web.token'
  on web1 'consul services register -token-file=/mnt/safe/web.token -name=web'
  on s1 'consul kv put orders/last 1042; consul snapshot sync'
  lose s1 s2 s3
  age_heartbeats
  unplug web1
  on s1 'cp /mnt/safe/{admin.env,recovery.key,server.token} .'
}

check_rebuild() {
  plug web1
  on s1 'eventually voters 3; eventually consul snapshot status; consul snapshot sync; prints "^1042$" consul kv get orders/last'
  on web1 'consul services register -token-file=/mnt/safe/web.token -name=web -id=web-2'
  on s1 'eventually prints web-2 curl -s -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" localhost:8500/v1/catalog/service/web'
}
