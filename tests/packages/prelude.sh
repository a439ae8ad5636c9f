# shellcheck shell=bash
# Assertions and steps that the scripts of this directory share.
set -Eeuo pipefail
trap 'echo "${BASH_SOURCE[0]##*/}:$LINENO: failed: $BASH_COMMAND" >&2' ERR

step() {
  echo "== $*"
}

fail() {
  echo "$*" >&2
  exit 1
}

# Asserts that a command succeeds and that its output contains $1.
prints() {
  local expected=$1 output
  shift
  output=$("$@" 2>&1) || fail "\`$*\` failed: $output"
  [[ $output = *"$expected"* ]] || fail "\`$*\` printed no \"$expected\": $output"
}

# Asserts that a command fails and that its output contains $1.
fails_with() {
  local expected=$1 output
  shift
  if output=$("$@" 2>&1); then fail "\`$*\` succeeded: $output"; fi
  [[ $output = *"$expected"* ]] || fail "\`$*\` printed no \"$expected\": $output"
}

# Repeats a command until it succeeds, for at most a minute.
eventually() {
  local deadline=$((SECONDS + 60)) output
  until output=$("$@" 2>&1); do
    ((SECONDS < deadline)) || fail "\`$*\` did not succeed within a minute: $output"
    sleep 0.2
  done
}

# Writes a new secret key for signing to the file $1, and its public key to $1.gpg. $2 is its passphrase, if it has one.
make_key() {
  local home
  home=$(mktemp -d)
  local gpg=(gpg --homedir "$home" --batch --quiet --pinentry-mode loopback --passphrase "${2:-}")
  # The default makes each use of a passphrase take about a second.
  echo 's2k-count 65536' >"$home/gpg-agent.conf"
  "${gpg[@]}" --quick-generate-key test ed25519 sign never
  "${gpg[@]}" --armor --export-secret-keys >"$1"
  "${gpg[@]}" --export >"$1.gpg"
  gpgconf --homedir "$home" --kill gpg-agent
  rm -rf "$home"
}

# Prints the source for apt that docs/start/install.md shows, with the address $1 and the public key $2.
apt_source() {
  echo "deb [signed-by=$2] $1 /"
}

agent_pid() {
  systemctl show --property=MainPID --value consul.service
}

# Starts a single server under the unit, and stores a key.
start_server() {
  echo '{"server": true, "bootstrap_expect": 1, "bind_addr": "127.0.0.1"}' >/etc/consul.d/agent.json
  systemctl --quiet enable --now consul.service
  eventually consul kv put greeting hello
  prints consul ps -o user= -p "$(agent_pid)"
}

# Checks the files that all packages install below the prefix $1.
check_files() {
  prints "consul kv put" man consul-kv-put
  prints tokio cat "$1/share/doc/consul-rs/THIRD-PARTY-LICENSES"
  prints log_level cat "$1/share/doc/consul-rs/docs/generated/settings.md"
  test -s "$1/share/consul-rs/grafana/consul.json"
  prints snapshot env XDG_DATA_DIRS="$1/share" fish -c 'complete --do-complete "consul snap"'
  prints consul bash -c "source $1/share/bash-completion/completions/consul && complete -p consul"
  systemd-analyze verify "$1"/lib/systemd/system/consul*
}

check_removed() {
  fails_with inactive systemctl is-active consul.service
  test ! -e /usr/bin/consul
  test -z "$(find /etc/systemd/system -name 'consul*')"
  test -s /var/lib/consul/raft/identity
}
