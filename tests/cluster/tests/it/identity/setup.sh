# shellcheck shell=bash
# `consul setup`: refusals that change nothing, and each command killed at each step and repeated.
servers=(-address=127.0.0.1 -address=127.0.0.2 -address=127.0.0.3)

# place NAME NUMBER: sets `flags` for a machine, whose own file gives it an address.
place() {
  mkdir -p "$1.d"
  echo "client_addr = \"127.0.0.$2\" ports { https = 851$2 }" > "$1.d/own.hcl"
  flags=(-node="$1" -bind="127.0.0.$2" -config-dir="$1.d" -data-dir="$1")
}

# boot NAME
# shellcheck disable=SC2034 # prelude.sh reads it.
boot() {
  "$CONSUL" agent -config-dir="$1.d" -data-dir="$1" >> "$1.log" 2>&1 &
  pids[$1]=$!
}

# interrupted 'PATH...' COMMAND ARGUMENT...: kills it as soon as each path exists, and then lets it end, twice.
interrupted() {
  local path pid
  for path in $1; do
    setsid "$CONSUL" setup "$2" "${flags[@]}" "${@:3}" >> setup.log 2>&1 &
    pid=$!
    until [ -e "$path" ] || ! kill -0 "$pid" 2> /dev/null; do :; done
    kill -9 -- "-$pid" 2> /dev/null || true
    wait "$pid" 2> /dev/null || true
    # Its child may outlast it for a moment.
    [ ! -d "${flags[3]#*=}" ] || flock "${flags[3]#*=}" true
  done
  prints '^  consul agent -config-dir=' consul setup "$2" "${flags[@]}" "${@:3}"
  local before=(./*.~*)
  consul setup "$2" "${flags[@]}" "${@:3}"
  local after=(./*.~*)
  [ "${before[*]}" = "${after[*]}" ]
}

place s1 1
fails 'with -backup, or add -no-backup' consul setup init "${flags[@]}"
fails 'exclude each other' consul setup init "${flags[@]}" -no-backup -backup="$PWD/store"
fails "doesn't resolve" consul setup init "${flags[@]}" -no-backup -address=s1.invalid
prints '^retry_join = ' consul setup init "${flags[@]}" -dry-run -backup="$PWD/store" "${servers[@]}"
echo '# mine' > s1.d/setup.hcl
fails 'give it another name' consul setup init "${flags[@]}" -no-backup
rm s1.d/setup.hcl
[ "$(echo ./*)" = ./s1.d ]

echo mine > admin.env
interrupted 'store recovery.key s1 s1/identity s1.d/setup.hcl server.token' init -backup="$PWD/store" "${servers[@]}"
prints '^mine$' cat admin.env.~1~
[ "$(stat -c %a admin.env recovery.key server.token | sort -u)" = 600 ]
# A second run brings back no file that was moved away.
mkdir vault
mv admin.env recovery.key server.token vault
[ "$(consul setup init "${flags[@]}" -format=json -backup="$PWD/store" "${servers[@]}" | jq .Changed)" = false ]
for file in admin.env recovery.key server.token; do
  [ ! -e "$file" ]
  mv "vault/$file" .
done
fails 'without the store' consul setup init "${flags[@]}" -backup="$PWD/other"
fails '' grep -q init s1.d/setup.hcl
# shellcheck disable=SC1091
. ./admin.env
place s2 2
fails 'needs a lasting token' consul setup join "${flags[@]}" -voters=3 server.token
fails 'no server can be reached' consul setup join "${flags[@]}" server.token
boot s1
eventually consul snapshot status

interrupted 's2 s2/identity s2.d/setup.hcl' join server.token
prints "allow = .\"$PWD/store\"" cat s2.d/setup.hcl
boot s2
place s3 3
consul setup join "${flags[@]}" - < server.token
boot s3
place s4 4
fails 'used up' consul setup join "${flags[@]}" server.token
place c1 1
fails 'in use' consul setup join "${flags[@]}" <(consul join-token create)
place c1 5
consul join-token create | consul setup join "${flags[@]}" -
boot c1
eventually voters 3
eventually resolves 5 c1.node.consul
fails 'continuous backup' consul history disable
consul kv put kept yes
eventually consul snapshot sync

# A copy beside the running cluster gets no store.
mkdir staging
cd staging || exit
place copy 9
fails 'is running.* add -clone' consul setup restore "${flags[@]}" -dry-run -identity=../recovery.key ../store
fails 'needs -clone' consul setup restore "${flags[@]}" -skip-prefix=kept ../store
# The notices of the child are not among the JSON.
[ "$(consul setup restore "${flags[@]}" -format=json -clone -skip-prefix=kept -identity=../recovery.key ../store | jq -c .Changed 2>&1)" = true ]
fails '' grep store copy.d/setup.hcl
fails '' cmp admin.env ../admin.env
cd ..

crash s1 s2 s3
rm -r s[123] s[123].d
place s1 1
fails 'has the backup of a cluster' consul setup init "${flags[@]}" -backup="$PWD/store" "${servers[@]}"
fails 'encrypted' consul setup restore "${flags[@]}" store
echo 'no key' > other.txt
fails 'identity file other.txt' consul setup restore "${flags[@]}" -identity=other.txt store
# No server answers, but a heartbeat changes, as if the cluster ran on another network.
touch store/heartbeats/*
consul setup restore "${flags[@]}" -identity=recovery.key store > waiting.log 2>&1 &
waiting=$!
eventually grep -q 'Waiting up to' waiting.log
echo >> "$(echo store/heartbeats/*)"
if wait "$waiting"; then false; fi
grep -q 'has a new heartbeat from s[123]\. .* add -clone' waiting.log
interrupted 's1/scratch s1/rebuilding/raft s1/rebuilt s1.d/setup.hcl' restore -assume-lost -identity=recovery.key store
fails 'has not restored' consul setup restore "${flags[@]}" -identity=recovery.key -at=9 store
boot s1
eventually prints '^yes$' at 5 consul kv get kept
for number in 2 3; do
  place "s$number" "$number"
  consul setup join "${flags[@]}" server.token
  boot "s$number"
done
eventually voters 3
eventually consul snapshot status
crash s1
place s1 1
fails 'has run since' consul setup restore "${flags[@]}" -identity=recovery.key store

# Only a copy is left, which the rebuild doesn't change. The new cluster has exactly the stores that are named.
crash s2 s3
rm -r s[123] s[123].d
mv store copy
# The loss was so long ago that no rebuild waits.
touch -d '2 minutes ago' copy/heartbeats/*
untouched=$(find copy -printf '%p %T@\n')
place s1 1
fails 'exclude each other' consul setup restore "${flags[@]}" -no-backup -backup=new copy
prints "also saved to $PWD/store.*missing" consul setup restore "${flags[@]}" -dry-run -identity=recovery.key copy
consul setup restore "${flags[@]}" -no-backup -identity=recovery.key copy > late.log 2>&1
fails '' grep Waiting late.log
fails '' grep allow s1.d/setup.hcl
rm -r s1 s1.d/setup.hcl
# The service doesn't have the variables of the caller.
printf '%s\n' AWS_ACCESS_KEY_ID=id AWS_SECRET_ACCESS_KEY=secret 'AWS_ENDPOINT_URL=http://[of-the-service' > s1.d/consul.env
AWS_ENDPOINT_URL_S3=http://127.0.0.1:1 fails of-the-service \
  consul setup restore "${flags[@]}" -backup='s3://b/p?region=r' -identity=recovery.key copy
rm s1.d/consul.env
consul setup restore "${flags[@]}" -backup=new -identity=recovery.key copy
boot s1
eventually consul snapshot status
prints '^yes$' consul kv get -store=new -identity=recovery.key kept
[ "$(consul snapshot status -format=json | jq -r '.Settings.Stores | join(" ")')" = "$PWD/new" ]
[ "$untouched" = "$(find copy -printf '%p %T@\n')" ]

# The mount point of a share is not the store.
mv new away
mkdir new
place s2 2
prints "backup will fail.*$PWD/new doesn't have the cluster's snapshots" consul setup join "${flags[@]}" server.token
