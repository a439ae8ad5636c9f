# shellcheck shell=bash
# A store that is added to the configuration of a running cluster, its other spellings, and other writers in it.
restart() {
  crash s1
  start s1 1 -server "$@"
  eventually consul kv put order 1
}
snapshots() { find store -maxdepth 1 -name '*.snap.age' | sort; }
has_snapshots() { [ "$(snapshots | wc -l)" -ge "$1" ]; }
consul keygen -snapshot -save-secret=backup.key
key=$(sed -n 's/^# public key: //p' backup.key)
mkdir store used
ln -s store link
touch "used/consul-$(date +%s%N).snap.age"
init s1 1

# Without a key, or with a backup in it, the status names the command.
restart -backup="$PWD/store"
eventually fails 'consul keygen -snapshot .* consul snapshot configure .*/store' consul status
restart -backup="$PWD/used" -backup-encrypt-to="$key"
eventually grep -q 'used has a backup' s1.log
fails "consul snapshot configure -encrypt-to=$key .*/used" consul snapshot status

both=(-backup="$PWD/store" -backup="$PWD/link/" -backup-encrypt-to="$key")
restart "${both[@]}"
eventually consul snapshot status
[ "$(consul snapshot status -format=json | jq '.Settings.Stores | length')" = 1 ]

# Other writers remove nothing that the servers' rules keep, and don't shorten them.
for order in 2 3; do
  consul kv put order "$order"
  consul snapshot sync -snapshot
done
before=$(snapshots)
consul snapshot agent -interval=0 -retain=1 -local-path=link
"$CONSUL" snapshot agent -interval=1s -retain=1 -local-path=store > agent.log 2>&1 &
# shellcheck disable=SC2034 # `crash` reads it.
pids["agent"]=$!
eventually has_snapshots $(($(wc -l <<< "$before") + 4))
crash agent
eventually consul snapshot sync -snapshot
[ -z "$(comm -23 <(echo "$before") <(snapshots))" ]

# A store that an operator has removed is no problem.
consul snapshot configure -remove="$PWD/link/../store"
restart "${both[@]}"
fails '' grep -q 'in backup.stores' <(consul snapshot status)

# Neither is any store in a copy.
crash s1
init copy 2 -restore="$PWD/store" -clone -identity=backup.key
eventually at 2 consul kv put order 4
crash copy
start copy 2 -server -backup="$PWD/new" -backup-encrypt-to="$key"
eventually at 2 consul kv put order 5
grep -q NONE <(at 2 consul snapshot status)
[ ! -e new ]

# Nor in a cluster that was made with -no-backup.
crash copy
mkdir bare.d
echo "backup { stores = [\"$PWD/new\"], encrypt_to = [\"$key\"] }" > bare.d/backup.hcl
consul setup init -no-backup -node=bare -bind=127.0.0.3 -address=127.0.0.3 -config-dir=bare.d -data-dir=bare
start bare 3 -config-dir=bare.d
# shellcheck disable=SC1091
. ./admin.env
eventually at 3 consul kv put order 6
grep -q NONE <(at 3 consul snapshot status)
[ -z "$(ls -A new 2> /dev/null)" ]
