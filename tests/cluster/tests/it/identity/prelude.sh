# shellcheck shell=bash
# The functions of the scripts beside this file. An agent's name is also its data directory.
set -eEuo pipefail
declare -A pids
trap 'echo "failed: $BASH_COMMAND"; tail -n 15 ./*.log' ERR
trap 'jobs -p | xargs -r kill -9 2> /dev/null || true' EXIT

consul() { "$CONSUL" "$@"; }

# start NAME NUMBER [FLAG...]: starts an agent at 127.0.0.NUMBER.
start() {
  "$CONSUL" agent -node="$1" -data-dir="$1" -bind="127.0.0.$2" -client="127.0.0.$2" "${@:3}" >> "$1.log" 2>&1 &
  pids[$1]=$!
}

# crash NAME...
crash() {
  for name; do
    kill -9 "${pids[$name]}"
    wait "${pids[$name]}" 2> /dev/null || true
  done
}

# eventually COMMAND...
eventually() {
  local end=$((SECONDS + 90))
  until "$@" > last 2>&1; do
    ((SECONDS < end)) || { echo "never: $*"; cat last; return 1; }
    sleep 0.1
  done
}

# at NUMBER COMMAND...: asks the agent at that address.
at() { CONSUL_HTTP_ADDR="127.0.0.$1:8500" "${@:2}"; }

# prints PATTERN COMMAND...: the command succeeds with that output.
prints() {
  local output
  if output=$("${@:2}" 2>&1) && grep -qE -- "$1" <<< "$output"; then return; fi
  echo "expected $1 from ${*:2}: $output"
  return 1
}

# fails PATTERN COMMAND...: the command fails with that output.
fails() {
  local output
  if ! output=$("${@:2}" 2>&1) && grep -qE -- "$1" <<< "$output"; then return; fi
  echo "expected the failure $1 from ${*:2}: $output"
  return 1
}

# refused PATTERN NAME FLAG...: a new agent ends with that cause.
refused() {
  fails "$1" timeout 60 "$CONSUL" agent -node="$2" -data-dir="$(mktemp -d -p .)" -bind=127.0.0.99 -client=127.0.0.99 "${@:3}"
}

# init NAME NUMBER [FLAG...]: starts the first server, and takes its token.
init() {
  start "$1" "$2" -server -init "${@:3}"
  eventually test -e "$1/admin.env"
  # shellcheck disable=SC1091
  . "$1/admin.env"
}

# voters COUNT
voters() { [ "$(consul operator raft list-peers | grep -c true)" = "$1" ]; }

# resolves NUMBER NAME
resolves() { prints '^127\.' dig +short "@127.0.0.$1" -p 8600 "$2"; }

