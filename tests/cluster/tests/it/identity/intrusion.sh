# shellcheck shell=bash
# The commands of the worst hour, and a rebuild at a point before an intruder has changed the backup and the authority.
key() { sed -n 's/^# public key: //p' "$1"; }
echo "backup { allow = [\"$PWD\"] }" > allow.hcl
init s1 1 -backup="$PWD/store" -config-file=allow.hcl
mv s1/recovery.key old.key
start c1 4 -join-token="$(consul join-token create)"
eventually at 4 consul kv put app/a good
consul kv put app/ab good
accessor=$(consul acl token create -policy-name=global-management -format=json | jq -r .AccessorID)
consul snapshot configure -continuous-retain=14d
point=$(consul snapshot sync -snapshot -format=json | jq .Index)
[ -z "$(consul kv get -keys consul-snapshot/)" ]

consul kv put app/a bad
consul kv put app/ab bad
consul acl token delete -accessor-id="$accessor"
prints 'a new snapshot' consul snapshot sync -snapshot
fails 'keys: 0 added, 2 changed' consul snapshot diff -identity=old.key -at="$point" -at=latest store
consul snapshot restore -identity=old.key -at="$point" -kv-key=app/a -acl-token="$accessor" store
[ "$(consul kv get app/a) $(consul kv get app/ab)" = 'good bad' ]
consul acl token read -accessor-id="$accessor"
fails 'no key "app/"' consul snapshot restore -identity=old.key -at="$point" -kv-key=app/ store
fails 'keys: 0 added, 1 changed' consul snapshot diff -identity=old.key -at="$point" -live store

# A preview names what the next rotation removes, and removes nothing.
consul snapshot sync -snapshot
doomed=$(consul snapshot configure -dry-run -retain=1 -format=json | jq -r '.Removes[0].Snapshots[0]')
[ -e "store/$doomed" ]
consul snapshot configure -retain=1
consul snapshot sync -snapshot
[ ! -e "store/$doomed" ]

consul kv put step 1
consul snapshot sync
consul kv put step 2
before=$(consul snapshot sync -format=json | jq .Index)
consul keygen -snapshot -save-secret=new.key
consul keygen -snapshot -save-secret=evil.key
consul snapshot configure -encrypt-to="$(key new.key)" -encrypt-to="$(key evil.key)" "$PWD/loot"
eventually consul snapshot sync -snapshot
consul snapshot verify -identity=old.key -at="$before" store
fails 'no identity matches.* records the public key.s. age1' consul snapshot rehearse -identity=old.key store
fails 'key of the last rehearsal' consul snapshot status
consul snapshot rehearse -identity=new.key store
eventually consul snapshot status
start late 5 -join-token="$(consul join-token create)"
eventually at 5 consul kv put late 1
later=$(consul join-token create)
consul tls rotate
consul snapshot sync
crash s1 late
rm -r s1

refused 'no recipient is left' s1 -server -init -restore=store -identity=old.key -at="$point"
init s1 1 -assume-lost -restore=store -identity=old.key -identity=new.key -at="$point"
grep -q 'joined after the point.*"late"' s1.log
eventually prints good at 4 consul kv get app/ab
refused 'join token is unknown' c2 -join-token="$later"
settings() { consul snapshot status -format=json | jq -r '.Settings | [.Stores[], .Recipients[], .Retain] | join(" ")'; }
[ "$(settings || true)" = "$PWD/store $(key new.key) 30" ]
