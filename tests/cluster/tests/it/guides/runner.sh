# shellcheck shell=bash
# Runs the script into which the crate `manual` has translated a guide. README.md describes the markup.
#
# Usage: CONSUL=PROGRAM bash runner.sh SCRIPT, in an empty directory, as root of new network, mount and PID namespaces.
set -eEu
shopt -s nullglob
export LC_ALL=C.UTF-8 PATH=$PATH:/usr/sbin:/sbin
HERE=$(realpath "$(dirname "${BASH_SOURCE[0]}")")
# shellcheck disable=SC2034 # machines.sh reads it.
REPOSITORY=$(realpath "$HERE/../../../../..")
WORK=$PWD
# shellcheck source=tests/cluster/tests/it/guides/assertions.sh
. "$HERE/assertions.sh"
# shellcheck source=tests/cluster/tests/it/guides/machines.sh
. "$HERE/machines.sh"
# shellcheck source=tests/cluster/tests/it/guides/output.sh
. "$HERE/output.sh"

# The step that is running, for the report of a failure.
place='the start' commands=''
# What `send` has received.
status='' output=''

# fail MESSAGE...: ends the test with the logs of all machines, and then the step that has failed.
fail() {
  trap - ERR
  local log
  for log in "$WORK"/logs/*/*.log; do
    [ ! -s "$log" ] || printf -- '--- %s\n%s\n' "${log#"$WORK"/logs/}" "$(tail -n "${LOG_LINES:-25}" "$log")"
  done
  printf '\n=== FAILED at %s\n%s\n' "$place" "$commands"
  printf -- '--- %s\n' "$@"
  exit 1
}
trap 'fail "this command of the runner has failed: $BASH_COMMAND"' ERR

# announce PLACE COMMANDS
announce() {
  place=$1 commands=$2
  printf '%3d s  %s  %s\n' "$SECONDS" "$place" "${commands%%$'\n'*}"
}

# begin_page PATH: loads the page's own functions, here and on all machines.
begin_page() {
  local file
  file=$HERE/pages/$(basename "$1" .md).sh
  [ -e "$file" ] || return 0
  cat "$file" >> "$WORK/shared/functions.sh"
  # shellcheck disable=SC1090
  . "$file"
}

# hidden_step PLACE MACHINE MODE COMMANDS [OUTPUT]
hidden_step() {
  local machine=$2 mode=$3 end=$((SECONDS + DEADLINE)) expected=0 problem
  announce "$1 on $machine" "$4"
  [ "$mode" = background ] || expected=${mode#until-}
  while :; do
    send "$machine" "${mode#until-}" "$4"
    if [ "$status" != "$expected" ]; then
      problem="the exit status is $status, not $expected"
    elif (($# > 4)) && ! matches "$5" "$output"; then
      problem=$(describe_mismatch "$5" "$output")
    else
      break
    fi
    [[ $mode = until-* && $SECONDS -lt $end ]] || fail "$problem" "it has printed:"$'\n'"$output"
    sleep "$PAUSE"
  done
  [[ -z ${VERBOSE-} || -z $output ]] || printf '%s\n' "$output"
}

# block PLACE MACHINE MODE COMMANDS [OUTPUT]: a step whose output `printed` looks at.
block() {
  hidden_step "$@"
  printf '%s\n' "$output" > "$WORK/shared/output"
}

# runner_step PLACE COMMANDS
runner_step() {
  announce "$1" "$2"
  eval "$2"
}

# write_file PLACE MACHINE PATH TEXT
write_file() {
  announce "$1 on $2" "write $3"
  local path=${3/#\~\//}
  on "$2" "mkdir -p \"\$(dirname ${path@Q})\"; printf '%s\n' ${4@Q} > ${path@Q}"
}

# await_output PLACE MACHINE OUTPUT
await_output() {
  announce "$1 on $2" 'the output of the command in the background'
  local end=$((SECONDS + DEADLINE))
  until send "$2" 0 background_output && matches "$3" "$output"; do
    ((SECONDS < end)) || fail "$(describe_mismatch "$3" "$output")" "it has printed:"$'\n'"$output"
    sleep "$PAUSE"
  done
  [ -z "${VERBOSE-}" ] || printf '%s\n' "$output"
}

# await_cluster CLIENT...: waits until the servers vote, the backup works, and each agent answers from the catalog.
await_cluster() {
  announce 'the set-up' 'wait for the cluster'
  local name
  on s1 'eventually voters 3; eventually consul snapshot status' > /dev/null
  for name in s1 s2 s3 "$@"; do
    on "$name" 'umask 022; cd; eventually has_joined'
  done
}

# shellcheck disable=SC2154 # machines.sh declares it.
trap 'crash "${!processes[@]}"' EXIT
start_network
declare_machines s1 s2 s3 web1 web2 edge
name_servers s1 s2 s3
# shellcheck disable=SC1090
. "$1"
printf '%3d s  passed\n' "$SECONDS"
