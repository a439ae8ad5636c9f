# shellcheck shell=bash
# A store that has the operator's own files, snapshots by hand beside the backup, and a move to a store that doesn't work.
mkdir store
echo "backup { allow = [\"$PWD\"] }" > all.hcl
echo "backup { allow = [\"$PWD/store\"] }" > one.hcl
init s1 1 -backup="$PWD/store" -config-file=all.hcl
mv s1/recovery.key .
start s2 2 -server -config-file=one.hcl -join-token="$(consul join-token create -server)"
eventually at 2 consul kv put order 1
eventually consul snapshot sync

# Rotation leaves alone what a cron job has saved, whatever its names.
consul snapshot save plain.snap
consul snapshot verify plain.snap
theirs=(store/consul-{7,270104230000,20270104,1799100000,1479503772206993731,18000000000000000000}.snap)
for file in "${theirs[@]}"; do cp plain.snap "$file"; done
consul snapshot configure -retain=1 -continuous-retain=1s
rotates() { consul snapshot sync -snapshot && grep -q 'INFO.*removed the expired snapshot consul-' s1.log; }
eventually rotates
for file in "${theirs[@]}"; do
  cmp plain.snap "$file"
  [ ! -e "$file.json" ]
done
consul snapshot verify -identity=recovery.key -at=latest store

mkdir store/manual
consul snapshot save store/manual/saved.snap
consul snapshot build -identity=recovery.key -at=latest store store/manual/built.snap
consul snapshot agent -interval=0 -local-path=elsewhere
for file in store/manual/{saved,built}.snap elsewhere/*.age; do
  fails encrypted consul snapshot verify "$file"
  consul snapshot verify -identity=recovery.key "$file"
done

# Each server tests a new store before the old one is given up.
touch file
mkdir untested
prints 'have not tested the new store .*/untested' consul snapshot configure -dry-run "$PWD/untested"
fails 'nothing was changed, since s1 cannot use' consul snapshot configure -remove="$PWD/store" "$PWD/file/new"
fails 'nothing was changed, since s2 cannot use' consul snapshot configure -remove="$PWD/store" "$PWD/new"
[ "$(consul snapshot configure -format=json | jq -r '.Stores[]')" = "$PWD/store" ]

# A removed store gets a record as soon as it is back, and another when the cluster returns to it.
mv store away
consul snapshot configure -remove="$PWD/store"
eventually grep -q 'cannot record in .*/store' s1.log s2.log
[ ! -e store ]
mv away store
eventually grep -rqF '{"Kind":"removed","Successors":[]}' store/attempts
consul snapshot configure "$PWD/store"
eventually grep -rqF '{"Kind":"added"}' store/attempts
