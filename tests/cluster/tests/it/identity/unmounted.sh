# shellcheck shell=bash
# A rebuild with the lost cluster's configuration doesn't take the mount point of a share for a new store.
stores=(-backup="$PWD/near" -backup="$PWD/far")
init s1 1 "${stores[@]}"
mv s1/recovery.key .
eventually consul kv put order 1
eventually consul snapshot sync
crash s1
rm -r s1
mv near away
mkdir near

init s1 1 -assume-lost -restore=far -identity=recovery.key "${stores[@]}"
eventually fails 'near.*has nothing of this cluster' consul snapshot status
[ -z "$(find near -name '*.age')" ]
[ ! -e near/heartbeats ]
