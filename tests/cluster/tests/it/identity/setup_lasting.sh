# shellcheck shell=bash
# `consul setup` with lasting tokens: the same command on every server, its repetition, and a rebuild that keeps its settings.
server=(-backup="$PWD/store" -recover-after=1h -identity=recovery.key -zone=a)

# on NAME NUMBER COMMAND ARGUMENT...: sets that machine up, and prints whether anything has changed.
on() {
  mkdir -p "$1.d"
  echo "client_addr = \"127.0.0.$2\" addresses { https = \"127.0.0.$2\" }" > "$1.d/own.hcl"
  consul setup "$3" -format=json -node="$1" -bind="127.0.0.$2" -config-dir="$1.d" -data-dir="$1" "${@:4}" | jq .Changed
}

consul setup secrets -address=127.0.0.1 -address=127.0.0.2 -address=127.0.0.3
# shellcheck disable=SC1091
. ./admin.env

fails 'with -backup, or add -no-backup' on s1 1 join server.token
fails "this is a client's token" on s1 1 join "${server[@]}" client.token
consul keygen -snapshot -save-secret=other.key
prints 'not the key that was made' consul setup join -dry-run -config-dir=unused -data-dir=unused -bind=127.0.0.9 \
  -backup="$PWD/store" -recover-after=1h -identity=other.key server.token
fails 'identity file admin.env' on s1 1 join "${server[@]}" -identity=admin.env server.token
fails 'never in a URL' on s1 1 join -backup=s3://id:secret@bucket/prod server.token
[ "$(echo s1*/*)" = s1.d/own.hcl ]

# No server runs yet.
prints '^true$' on c1 5 join client.token
start c1 5 -config-dir=c1.d
for number in 1 2 3; do
  prints '^true$' on "s$number" "$number" join "${server[@]}" server.token
  start "s$number" "$number" -config-dir="s$number.d"
done
[ "$(stat -c %a s1.d/setup.token s1.d/setup-recovery.key | sort -u)" = 600 ]
fails '' grep -E 'https|consul-join|AGE-SECRET' s1.d/setup.hcl
eventually voters 3
eventually at 5 consul kv put kept yes
eventually consul snapshot sync

prints '^false$' on s1 1 join "${server[@]}" server.token
prints 'no longer recovers' on s1 1 join -dry-run -backup="$PWD/store" server.token
prints 'no longer has the key' on s1 1 join -dry-run -backup="$PWD/store" -recover-after=1h server.token
prints '^false$' on c1 5 join client.token
prints 'Restart the agent' on c1 5 join -zone=b client.token
prints 'zone = "b"' cat c1.d/setup.hcl
fails 'has joined with the role' on s1 1 join client.token
mkdir other
(cd other && consul setup secrets -address=127.0.0.1)
fails 'another authority' on c1 5 join other/client.token
cmp client.token c1.d/setup.token

# A person rebuilds the cluster on a machine that has the servers' settings.
crash s1 s2 s3 c1
rm -r s[123]
secrets=$(cat admin.env server.token)
fails 'than a clone would be' on s1 1 restore -clone -identity=recovery.key store
prints '^true$' on s1 1 restore -assume-lost -identity=recovery.key store
for key in voters join_token_file stores after identity_file zone; do
  prints "^ *$key = " cat s1.d/setup.hcl
done
[ "$secrets" = "$(cat admin.env server.token)" ]
prints '^false$' on s1 1 join "${server[@]}" server.token
for number in 1 2 3; do
  start "s$number" "$number" -config-dir="s$number.d"
done
eventually prints '^yes$' consul kv get kept
eventually voters 3
