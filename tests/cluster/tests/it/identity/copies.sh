# shellcheck shell=bash
# A copy of a running agent doesn't start, also later. A machine that has moved does, and its former self doesn't.
init s1 1
start s2 2 -server -join-token="$(consul join-token create -server)"
start web 3 -join-token="$(consul join-token create)"
eventually voters 2
eventually prints '^127.0.0.3$' dig +short @127.0.0.1 -p 8600 web.node.consul
eventually test -e s2/serf/local.address -a -e web/serf/local.address

# copy NAME DIRECTORY
# shellcheck disable=SC2154 # `start` sets `pids`.
copy() {
  kill -STOP "${pids[$1]}"
  cp -a "$1" "$2"
  kill -CONT "${pids[$1]}"
}
# is_copy DIRECTORY NUMBER FLAG...
is_copy() {
  fails 'this data directory is a copy' timeout 60 "$CONSUL" agent -data-dir="$1" -bind="127.0.0.$2" -client="127.0.0.$2" "${@:3}"
}
copy s2 s2-copy
is_copy s2-copy 9 -server -node=s2
copy web web-copy
is_copy web-copy 9 -node=web
eventually at 2 consul kv put a 1
prints '^127.0.0.3$' dig +short @127.0.0.1 -p 8600 web.node.consul

crash s2 web
is_copy s2-copy 9 -server -node=s2
cp -a s2 moved
start moved 4 -server -node=s2
eventually at 4 consul kv put a 2
is_copy s2 2 -server -node=s2

rm web-copy/copy-of
start web-copy 5 -node=web
eventually prints '^127.0.0.5$' dig +short @127.0.0.1 -p 8600 web.node.consul
