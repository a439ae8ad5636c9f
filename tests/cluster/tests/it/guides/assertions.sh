# shellcheck shell=bash
# The functions for hidden steps. A pattern is an extended regular expression that one line must match.

# The seconds after which a wait fails, and those between two attempts.
DEADLINE=${DEADLINE:-120}
PAUSE=0.25

# eventually COMMAND...: repeats it until it succeeds.
eventually() {
  local _end=$((SECONDS + DEADLINE)) _last
  until _last=$("$@" 2>&1); do
    ((SECONDS < _end)) || { printf 'never succeeded: %s\n%s\n' "$*" "$_last" && return 1; }
    sleep "$PAUSE"
  done
}

# prints PATTERN COMMAND...: the command succeeds with that output.
prints() { _ends_with 0 "$@"; }

# fails PATTERN COMMAND...: the command fails with that output.
fails() { _ends_with 1 "$@"; }

# lacks PATTERN COMMAND...: the command succeeds without that output.
lacks() {
  local _text
  _text=$("${@:2}" 2>&1) && ! grep -qE -- "$1" <<< "$_text" && return
  printf 'expected success without /%s/ from: %s\n%s\n' "$1" "${*:2}" "$_text"
  return 1
}

_ends_with() {
  local _text _failed=0 _outcomes=(success failure)
  _text=$("${@:3}" 2>&1) || _failed=1
  [ "$_failed" = "$1" ] && grep -qE -- "$2" <<< "$_text" && return
  printf 'expected %s with /%s/ from: %s\n%s\n' "${_outcomes[$1]}" "$2" "${*:3}" "$_text"
  return 1
}

# last_output: prints what the last visible block has printed, on whichever machine.
last_output() { cat /run/shared/output; }

# printed PATTERN: the last visible block has printed that.
printed() { prints "$1" last_output; }

# voters COUNT: so many servers vote.
voters() { [ "$(consul operator raft list-peers | grep -cw true)" = "$1" ]; }

# has_joined: this machine's agent finds its own node in the catalog.
has_joined() { prints '^10\.' dig +short +tries=1 @127.0.0.1 -p 8600 "$HOSTNAME.node.consul"; }

# start_app [PORT], stop_app [PORT]: a web application that responds to each request with the machine's name.
start_app() {
  printf '[Service]\nExecStart=%s\n' "$GUIDES/bin/web-app ${1:-8080}" > "/etc/systemd/system/app-${1:-8080}.service"
  systemctl start "app-${1:-8080}"
  eventually curl -s "127.0.0.1:${1:-8080}"
}
stop_app() { systemctl stop "app-${1:-8080}"; }
