# shellcheck shell=bash
# Compares what a command has printed with the output that a page shows.

# Replaces what differs between runs: ids, times, sizes, numbers, addresses and the widths of columns.
normalize() {
  sed -E '
    s/\.\.\./…/g
    s/\b[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}\b/#/g
    s/\b[0-9a-f]{4}[-0-9a-f]*…/…/g
    s/\b[0-9]{4}-?[0-9]{2}-?[0-9]{2}T[0-9:.]+(Z|[-+][0-9:]+)?/#/g
    s/\b[0-9a-f]{8,}\b/#/g
    s/\b([0-9][0-9.,]* ?(ns|µs|ms|s|min|m|h|d|(second|minute|hour|day|byte)s?|[kKMG]?i?B))+\b/#/g
    s/\b[0-9]+\b/#/g
    s/#([.,:]#)+/#/g
    s/-{3,}/---/g
    s/[[:space:]]+/ /g
    s/^ //
    s/ $//
    /^$/d
  ' <<< "$1"
}

# matches EXPECTED ACTUAL: `…` stands for any text in a line, and alone in a line for any lines.
matches() {
  local line pattern='' newline=$'\n'
  while IFS= read -r line; do
    if [ "$line" = … ]; then
      pattern+="(.*$newline)?"
    else
      pattern+=${line//…/[^$newline]*}$newline
    fi
  done < <(normalize "$1" | sed 's/[][\\.*^$+?(){}|]/\\&/g')
  [[ $(normalize "$2")$newline =~ ^$pattern$ ]]
}

# describe_mismatch EXPECTED ACTUAL
describe_mismatch() {
  echo 'the output differs from that in the page (<), after both were normalized:'
  diff <(normalize "$1") <(normalize "$2") || true
}
