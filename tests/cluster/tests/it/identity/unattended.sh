# shellcheck shell=bash
# Servers with the same settings found a cluster, and recover it when all of them are replaced.
consul setup secrets -address=127.0.0.1 -address=127.0.0.2 -address=127.0.0.3
# shellcheck disable=SC1091
. ./admin.env
server() {
  start "$1" "$2" -server -voters=3 -join-token-file=server.token -backup="$PWD/store" \
    -hcl='recovery { after = "60s", identity_file = "recovery.key" }'
}
waits() { prints "$2" curl -s "127.0.0.$1:8500/v1/agent/ready"; }

refused 'for a client agent' s9 -server -voters=3 -join-token-file=client.token
start s0 5 -server -voters=1 -join-token-file=server.token -backup="$PWD/unmounted/store"
eventually waits 5 'is it mounted'
crash s0
test ! -e unmounted
server s1 1
server s2 2
eventually waits 1 '2 of 3 servers have met'
server s3 3
start web 4 -join-token-file=client.token
eventually at 4 consul kv put order paid
eventually voters 3
eventually consul snapshot sync
eventually test ! -e s1/promise.json

mv recovery.key right.key
consul keygen -snapshot -save-secret=recovery.key
cp recovery.key wrong.key
eventually fails "recovery.identity_file doesn't open the backup" consul status
mv right.key recovery.key

# The share isn't mounted on the new machines, and only the client agent knows of the cluster.
crash s1 s2 s3
mv store away
server n1 1
eventually waits 1 'the agent web'
server n2 2
server n3 3
eventually waits 3 'the agent web'
crash web n1 n2 n3
test ! -e store

touch -d '10 minutes ago' away/heartbeats/*
mv away store
server n1 1
eventually fails 'no identity matches' consul operator recover -dry-run -identity=wrong.key
server n2 2
server n3 3
eventually prints '^paid$' consul kv get order
eventually voters 3
eventually prints 'n1 recovered the cluster from .*/store' consul status
consul operator recover -acknowledge
eventually consul snapshot sync
fails '' grep -q 'recovered the cluster' <<< "$(consul status)"
