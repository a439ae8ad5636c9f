# shellcheck shell=bash
# A rebuild from a stale store, the way back to the old server, and a server whose disk has gone back.
generation() { consul info | awk '$1 == "generation" { print $3 }'; }
echo "backup { stores = [\"$PWD/near\", \"$PWD/far\"] }" > stores.hcl
init s1 1 -config-file=stores.hcl
mv s1/recovery.key .
start c1 4 -join-token="$(consul join-token create)"
eventually at 4 consul kv put order 1
eventually consul snapshot sync
old=$(generation)
cp -a far stale
consul kv put order 2
key=$(consul keygen)
consul keyring -install="$key"
consul snapshot sync
crash s1
rm -r far
mv stale far
mv s1 old

init s1 1 -config-file=stores.hcl -assume-lost -restore="$PWD/far" -identity=recovery.key
grep -q 'near has later writes, so it is used instead' s1.log
eventually prints "${key//+/.}" consul keyring -list
eventually prints 2 at 4 consul kv get order
eventually consul snapshot sync
# The client agent has learned that the old server's key was replaced.
eventually grep -qa replaced c1/identity/state
crash s1
rm -r s1

cp -a old s1
start s1 1 -server -config-file=stores.hcl
eventually consul operator keep-generation "$old"
eventually at 4 consul kv put order 3
eventually fails 'release -timeline' consul snapshot status
eventually fails 'choose a timeline' consul snapshot verify -identity=recovery.key -at=latest near
# One printed command covers both stores.
eval "$({ consul snapshot status || true; } | grep -om1 "consul snapshot release -timeline=.*")"
eventually consul snapshot sync

crash s1
cp -a s1 image
prints 'has all writes of the backup' consul operator recover -data-dir=s1
prints 'by its listing and its notes.* verify -all -identity=' consul operator recover -data-dir=s1
start s1 1 -server -config-file=stores.hcl
eventually consul kv put order 4
for order in {5..30}; do consul kv put order "$order"; done
eventually consul snapshot sync
lost=$(consul history status -format=json | jq -r .Timeline)
crash s1
rm -r s1
mv image s1
prints 'LACKS WRITES that .*/near has' consul operator recover -data-dir=s1
start s1 1 -server -config-file=stores.hcl
eventually fails 'the store has later writes' consul snapshot status
consul snapshot restore -identity=recovery.key -at=latest -timeline="$lost" near
eventually consul snapshot sync
prints 30 consul kv get order

# A rebuild says what it has left out, and promises no backup that it can't make.
crash s1 c1
cp -a near copy
touch "copy/consul-$(date +%s%N).snap.age"
init clone 2 -restore="$PWD/copy" -clone -identity=recovery.key
grep -q 'may have a later state' clone.log
crash clone
rm -r s1 far/consul-*
echo "backup { allow = [\"$PWD/third\"] }" > allow.hcl
init s1 1 -config-file=allow.hcl -assume-lost -restore="$PWD/near" -identity=recovery.key
grep -q 'far, which may have later writes: it has changes, but no snapshot' s1.log
eventually grep -q 'far, which gets no backup' s1.log

# A store that the cluster has given up doesn't take the place of its only one.
eventually consul snapshot configure -remove="$PWD/far" "$PWD/third"
eventually consul snapshot sync
consul snapshot configure -remove="$PWD/near"
eventually grep -rqF "\"Successors\":[\"$PWD/third\"]" near/attempts
consul kv put order 31
eventually consul snapshot sync
crash s1
rm -r s1
init s1 1 -config-file=allow.hcl -assume-lost -restore="$PWD/near" -identity=recovery.key
eventually prints "Stores: *$PWD/third" consul snapshot status
