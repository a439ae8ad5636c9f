# shellcheck shell=bash
# A rehearsal and a clone beside the running cluster, a restore in it, and a rebuild at an earlier point.
init s1 1
start s2 2 -server -join-token="$(consul join-token create -server)"
start c1 4 -join-token="$(consul join-token create)"
manager() { consul acl token create -policy-name=global-management -format=json | jq -r .SecretID; }
as() { CONSUL_HTTP_TOKEN=$1 "${@:2}"; }
discard() { consul acl token delete -accessor-id="$(as "$1" consul acl token read -self -format=json | jq -r .AccessorID)"; }
instances() { [ "$(curl -sH "X-Consul-Token: $CONSUL_HTTP_TOKEN" 127.0.0.4:8500/v1/catalog/service/web | jq -r 'map(.ServiceID) | join(" ")')" = "$1" ]; }
is_stored() { consul history list -store=store -name="$1" | grep "$1"; }
eventually voters 2

# The first management token is replaced before the point, and another leaks after it.
first=$CONSUL_HTTP_TOKEN
CONSUL_HTTP_TOKEN=$(manager)
discard "$first"
"$CONSUL" snapshot agent -continuous -flush-interval=100ms -local-path=store >> backup.log 2>&1 &
# shellcheck disable=SC2034 # `crash` reads it.
pids["backup"]=$!
eventually prints bootstrap consul snapshot list -timelines store
leaked=$(manager)
eventually at 4 consul services register -name=web -id=stopped
eventually instances stopped
consul kv put good 1
point=$(consul history list -name=good | awk 'NR == 2 { print $1 }')
discard "$leaked"
at 4 consul services register -name=web -id=running
at 4 consul services deregister -id=stopped
consul kv put private/password 1
consul kv put bad 1
eventually is_stored bad
crash backup

prints 'datacenter dc1, with its authority' consul snapshot rehearse store
original=$CONSUL_HTTP_TOKEN
fails 'no key has the prefix "privat/"' consul agent -server -init -restore=store -clone -skip-prefix=privat/ -node=typo -data-dir=typo -bind=127.0.0.9
init copy 9 -restore=store -clone -skip-prefix=private/ -encrypt="$(jq -r '.[0]' s1/serf/local.keyring)"
prints 1 consul kv get bad
fails 'No key' consul kv get private/password
fails 'ACL not found' as "$original" consul kv get bad
consul catalog nodes > nodes
fails '' grep -E '^(s1|s2|c1) ' nodes
consul snapshot save copy.snap
fails 'another cluster' as "$original" at 1 consul snapshot restore copy.snap
fails '' cmp s1/identity/ca.pem copy/identity/ca.pem
fails '' cmp s1/serf/local.keyring copy/serf/local.keyring
fails 'ACL not found' at 1 consul kv get bad
crash copy
fails 'restored with -clone' consul agent -server -init -restore=store -node=copy -data-dir=copy -bind=127.0.0.9
export CONSUL_HTTP_TOKEN=$original CONSUL_HTTP_ADDR=127.0.0.1:8500

consul snapshot redact copy.snap ticket.snap
prints 'is redacted' consul snapshot verify ticket.snap
fails 'is redacted' at 4 consul snapshot restore ticket.snap
fails 'stays deleted' consul snapshot restore -dry-run -at="$point" store
later=$(manager)
consul snapshot save later.snap
prints 'stays deleted' at 4 consul snapshot restore -at="$point" store
# The periodic comparison would take more than a minute.
restored=$SECONDS
eventually instances running
((SECONDS - restored < 30))
# Only a restore has removed this token, so it returns.
fails 'ACL not found' as "$later" consul kv get good
consul snapshot restore later.snap
prints 1 as "$later" consul kv get good

# Both names are used again, and the server has no other place to write to than its data directory.
crash s1 s2
rm -r s1 s2
# The service doesn't start empty after a rebuild that has failed, however early.
service=(timeout 60 "$CONSUL" agent -server -node=s1 -data-dir=s1 -bind=127.0.0.1)
for mistake in -identity=missing.key -timeline=missing; do
  rm -rf s1
  fails missing "${service[@]}" -init -restore=store -backup="$PWD/store" "$mistake"
  fails 'unfinished rebuild' "${service[@]}"
  fails 'unfinished rebuild' "${service[@]}" -init -backup="$PWD/store"
  # It would decrypt nothing, and could be taken for the real key.
  [ ! -e s1/recovery.key ]
done
rm -r s1
fails 'needs -server -init' "${service[@]}" -restore=store
fails 'unfinished rebuild' "${service[@]}"
# What an interrupted rebuild of 0.5.0 leaves doesn't become an empty cluster.
(umask 077 && rmdir s1/rebuilding && mkdir -p s1/{raft,identity} && touch s1/identity/restoring && echo secured > s1/raft/security)
fails 'unfinished rebuild' "${service[@]}"
fails 'unfinished rebuild' "${service[@]}" -init -backup="$PWD/store"
[ ! -e s1/recovery.key ]
TMPDIR=/nonexistent init s1 1 -assume-lost -restore=store -at="$point"
grep -q 'admin.env gets a new one' s1.log
start s2 3 -server -join-token="$(consul join-token create -server)"
eventually voters 2
prints 1 consul kv get good
fails 'No key' consul kv get bad
fails 'ACL not found' as "$first" consul kv get good
fails 'ACL not found' as "$leaked" consul kv get good
eventually instances running

# The snapshot lacks the tokens of the new servers, which a restore keeps. Both kinds of dry run know that.
call() { curl -fsS -X PUT -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" "127.0.0.1:8500/v1/$1" --data-binary "$2"; }
consul snapshot restore -dry-run later.snap > foreseen || [ $? = 2 ]
call snapshot/compare @later.snap >> foreseen
[ "$(grep -c private/password foreseen)" = 2 ]
fails '' grep 'DNS token of node' foreseen
# A snapshot doesn't say in which list a session has named its checks, and that is no change.
call session/create '{"Checks": ["serfHealth"], "NodeChecks": []}'
consul snapshot save session.snap
consul snapshot restore session.snap > restored
fails '' grep -i session restored
