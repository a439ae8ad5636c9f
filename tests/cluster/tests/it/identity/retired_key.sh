# shellcheck shell=bash
# The recovery key is replaced while one store is away. No rebuild from that store goes back to the old key for good.
key() { sed -n 's/^# public key: //p' "$1"; }
init s1 1 -backup="$PWD/near" -backup="$PWD/far"
mv s1/recovery.key old.key
eventually consul kv put order 1
eventually consul snapshot sync
cp -a far stale
consul keygen -snapshot -save-secret=new.key
consul snapshot configure -encrypt-to="$(key new.key)"
eventually consul snapshot sync -snapshot
crash s1
rm -r s1 far
mv stale far

# The other store is in reach, and only the restored state names it.
refused 'near has later writes' s1 -server -init -restore=far -identity=old.key
init s1 1 -assume-lost -restore=far -identity=old.key -identity=new.key -backup="$PWD/third" -backup-encrypt-to="$(key old.key)"
grep -q 'which the lost cluster has retired' s1.log
eventually consul snapshot sync
fails 'no identity matches' consul snapshot verify -identity=old.key -at=latest third
crash s1
rm -r s1

# It returns after the rebuild.
mv near away
echo "backup { allow = [\"$PWD\"] }" > allow.hcl
init s1 1 -config-file=allow.hcl -assume-lost -restore=far -identity=old.key
grep -q 'also saved to .*/near' s1.log
crash s1
mv away near
start s1 1 -server -config-file=allow.hcl
eventually fails "retired the key $(key old.key)" consul snapshot status
before=$(find near far -name '*.age')
consul kv put secret 1
fails '' consul snapshot sync -snapshot -timeout=1s
[ "$before" = "$(find near far -name '*.age')" ]

# The next leader knows it without that store. A change of the settings waits for the log.
consul snapshot configure -retain=20
crash s1
mv near away
start s1 1 -server -config-file=allow.hcl
before=$(find far -name '*.age')
eventually consul kv put secret 2
fails '' consul snapshot sync -snapshot -timeout=3s
[ "$before" = "$(find far -name '*.age')" ]
