# shellcheck shell=bash
# A person recovers a lost majority with one command: from the log of a survivor, and from a store that is ahead of it.
init s1 1 -backup="$PWD/store"
consul join-token create -server -uses=4 -save-secret=server.token
server() { start "$1" "$2" -server -join-token-file=server.token -backup="$PWD/store"; }
lose() {
  crash "$@"
  touch -d '10 minutes ago' store/heartbeats/*
}
server s2 2
server s3 3
eventually voters 3
consul kv put order paid
eventually consul snapshot sync
eventually prints 'has a leader' at 3 consul operator recover -yes

lose s1 s2
export CONSUL_HTTP_ADDR=127.0.0.3:8500
eventually prints 's3 recovers the cluster from its own log' consul operator recover -dry-run
CONSUL_HTTP_TOKEN='' fails 'Permission denied' consul operator recover -yes
consul operator recover -yes
prints '^paid$' consul kv get order

consul join-token create -server -uses=2 > server.token
server s4 4
server s5 5
eventually voters 3
crash s5
consul kv put order shipped
eventually consul snapshot sync
lose s3 s4
server s5 5
export CONSUL_HTTP_ADDR=127.0.0.5:8500
eventually fails 'identity' consul operator recover -yes
consul operator recover -yes -identity=s1/recovery.key
prints '^shipped$' consul kv get order
eventually consul snapshot sync
ls -d s5/superseded-*/raft
