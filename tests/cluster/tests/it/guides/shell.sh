# shellcheck shell=bash
# The shell of a machine. It runs the steps that the runner sends, and keeps their variables and directory.
# Its own names begin with an underscore, so that they don't collide with those of a page.

# shellcheck source=tests/cluster/tests/it/guides/assertions.sh
. "$GUIDES/assertions.sh"

# background_output: prints what the last block in the background has printed so far.
background_output() { cat "$_background_log"; }

# interrupt: ends the last block in the background as Ctrl-C does, and waits for it.
interrupt() {
  kill -INT -- "-$_background" 2> /dev/null || true
  eventually _has_ended
}

_has_ended() { ! kill -0 -- "-$_background" 2> /dev/null; }

# Runs a step like `set -e`, but without ending the shell.
_run() {
  trap '_status=$?; [ -z "${FUNCNAME-}" ] || return "$_status"' ERR
  # shellcheck disable=SC1090
  . "$_file"
}

# Runs a step whose last command may fail.
_run_to_the_end() {
  _failures=0
  trap '[[ ${BASH_SOURCE[0]} != "$_file" ]] || _failures=$((_failures + 1))' ERR
  # shellcheck disable=SC1090
  . "$_file"
  _status=$?
  ((_failures <= (_status != 0))) || { echo 'a command before the last one has failed' && return 255; }
  return "$_status"
}

_start_in_background() {
  _background_log=/run/logs/background-$((++_jobs)).log
  : > "$_background_log"
  set -m
  _run >> "$_background_log" 2>&1 &
  _background=$!
  set +m
  disown
}

set -E
cd || exit
while read -r _mode _file <&3; do
  _file=/run/shared/$_file
  # shellcheck disable=SC1091
  . /run/shared/functions.sh
  case $_mode in
    background) _start_in_background ;;
    0) _run ;;
    *) _run_to_the_end ;;
  esac > "$_file.out" 2>&1 3<&- 4>&-
  echo "$?" >&4
  trap - ERR
done 3< "/run/shared/$HOSTNAME.in" 4> "/run/shared/$HOSTNAME.out"
