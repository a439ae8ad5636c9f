# shellcheck shell=bash
# A rebuild keeps the secret keys out of history, also at a point from before their exclusion.
init s1 1 -backup="$PWD/store"
eventually consul kv put good 1
point=$(consul history list -name=good | awk 'NR == 2 { print $1 }')
eventually consul snapshot sync
consul history enable -exclude-prefix=vault/
eventually consul snapshot sync
mv s1/recovery.key recovery.key
crash s1
rm -r s1

init s1 1 -assume-lost -restore=store -identity=recovery.key -at="$point"
eventually prints vault/ consul history status
consul kv put vault/secret 1
consul kv put public 1
eventually prints public consul history list
consul history list > changes
fails '' grep vault/secret changes
