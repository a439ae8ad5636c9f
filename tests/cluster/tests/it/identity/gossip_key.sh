# shellcheck shell=bash
# A revocation gives all other agents a new gossip key, also one that is off meanwhile.
init s1 1
token=$(consul join-token create)
start kept 2 -join-token="$token"
start stolen 3 -join-token="$token"
start off 4 -join-token="$token"
for n in 2 3 4; do eventually at $n consul kv put a 1; done
old=$(jq -r '.[0]' s1/serf/local.keyring)
at 4 consul leave

prints 'join token .* has ended' consul tls revoke -wait=60s stolen
refused 'join token is unknown' stolen -join-token="$token"
new=$(jq -r '.[0]' s1/serf/local.keyring)
[ "$new" != "$old" ]
has_only_new() { [ "$(jq -r '.[]' "$1")" = "$new" ]; }
for file in s1/serf/{local,remote}.keyring kept/serf/local.keyring; do has_only_new "$file"; done
fails '' grep -raF -- "$new" stolen ./*.log
fails 'a revoked node knows' consul keyring -install="$old"

start off 4
eventually has_only_new off/serf/local.keyring
eventually at 4 consul kv put a 2
