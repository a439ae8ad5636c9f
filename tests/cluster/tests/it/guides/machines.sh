# shellcheck shell=bash
# The machines of a guide. Each has its own network, processes, host name and root directory, and one shell.

declare -A addresses=() processes=() inputs=() replies=()

# Waits for a moment without starting a process, by reading from a pipe that stays empty.
nap() { read -r -t 0.02 -u "$silence" || true; }

start_network() {
  mkfifo "$WORK/silence"
  exec {silence}<> "$WORK/silence"
  mkdir -p "$WORK"/{disks,logs,shared,mnt/backups}
  echo '127.0.0.1 localhost' > "$WORK/shared/hosts"
  : > "$WORK/shared/functions.sh"
  ip link add switch up type bridge
}

# declare_machines NAME...: gives each a name in /etc/hosts and a disk. A machine boots at its first step.
declare_machines() {
  local name
  for name; do
    [ -z "${addresses[$name]-}" ] || continue
    case $name in
      s[1-9]) addresses[$name]=10.0.0.${name#s} ;;
      web[1-9]) addresses[$name]=10.0.0.1${name#web} ;;
      db) addresses[$name]=10.0.0.20 ;;
      edge) addresses[$name]=10.0.0.30 ;;
      dc[2-9]-s[1-9]) addresses[$name]=10.0.${name:2:1}.${name:5:1} ;;
      *) addresses[$name]=10.0.1.${#addresses[@]} ;;
    esac
    echo "${addresses[$name]} $name" >> "$WORK/shared/hosts"
    install_disk "$name"
  done
}

# name_servers NAME...: lets the servers' name of the manual resolve to these machines.
name_servers() {
  local name
  for name; do echo "${addresses[$name]} consul.example.internal"; done >> "$WORK/shared/hosts"
}

# install_disk NAME: makes the files of a machine on which the package has just been installed.
install_disk() (
  mkdir -p "$WORK/disks/$1" "$WORK/logs/$1"
  cd "$WORK/disks/$1" || exit
  mkdir -p admin root tmp opt srv var/{log,backups/consul} etc/{dnsmasq.d,haproxy,prometheus,systemd/system} \
    usr-local/bin {etc/consul,etc/consul-snapshot}.d var/lib/{consul,consul-snapshot}
  chmod 750 etc/consul*.d var/lib/consul*
  # A user namespace without privileges has one user, so all names stand for it.
  for user in root admin consul consul-snapshot prometheus haproxy; do
    echo "$user:x:0:0::/admin:/bin/bash" >> etc/passwd
    echo "$user:x:0:" >> etc/group
  done
  echo 'hosts: files dns' > etc/nsswitch.conf
  echo 'multi on' > etc/host.conf
  echo 'nameserver 127.0.0.1' > etc/resolv.conf
  ln -s /run/shared/hosts etc/hosts
)

connect() {
  ip netns add "$1"
  ip link add "to-$1" up master switch type veth peer name eth0 netns "$1"
  printf '%s\n' 'link set lo up' 'link set eth0 up' "address add ${addresses[$1]}/16 dev eth0" | ip -n "$1" -batch -
}

boot() {
  local input reply pipes=$WORK/shared/$1
  declare_machines "$1"
  [ -e "/run/netns/$1" ] || connect "$1"
  rm -f "$pipes".{in,out}
  mkfifo "$pipes".{in,out}
  exec {input}<> "$pipes.in" {reply}<> "$pipes.out"
  inputs[$1]=$input replies[$1]=$reply
  # Job control keeps bash from starting the machine with SIGINT ignored.
  set -m
  nsenter --net="/run/netns/$1" unshare --mount --uts --pid --kill-child \
    bash "$HERE/boot.sh" "$1" "$WORK" "$REPOSITORY" "$CONSUL" < /dev/null >> "$WORK/logs/$1/shell.log" 2>&1 &
  processes[$1]=$!
  set +m
  disown
}

# send MACHINE MODE COMMANDS: runs them in the machine's shell, and sets `status` and `output`.
send() {
  local name file end=$((SECONDS + 2 * DEADLINE))
  for name in "$1" $(grep -oP '\bssh \K[\w-]+' <<< "$3" || true); do
    [ -n "${processes[$name]-}" ] || boot "$name"
  done
  # Each step has its own file, since a process that it leaves behind may still write there.
  file=$(mktemp "$WORK/shared/step.XXXXXX")
  printf '%s\n' "$3" > "$file"
  : > "$file.out"
  echo "$2 ${file##*/}" >&"${inputs[$1]}"
  # A `read` with a timeout may lose the input that arrives as it expires, so only its test for input is used.
  until read -r -t 0 -u "${replies[$1]}"; do
    kill -0 "${processes[$1]}" 2> /dev/null || fail "the shell of $1 has exited" "$(cat "$file.out")"
    ((SECONDS < end)) || fail 'the commands have not ended' "they have printed:"$'\n'"$(cat "$file.out")"
    nap
  done
  read -r -u "${replies[$1]}" status
  output=$(tr -d '\0' < "$file.out")
}

# on MACHINE COMMANDS...: runs them there, and prints their output. They must succeed.
on() {
  send "$1" 0 "${*:2}"
  [ "$status" = 0 ] || fail "on $1, this has exited with $status: ${*:2}" "it has printed:"$'\n'"$output" >&2
  [ -z "$output" ] || printf '%s\n' "$output"
}

# admin MACHINE...: gives their shells the token of the shell on s1.
admin() {
  local name token
  token=$(on s1 'echo "$CONSUL_HTTP_TOKEN"')
  for name; do on "$name" "export CONSUL_HTTP_TOKEN=$token"; done
}

# crash MACHINE...: kills all their processes. The disks stay, and the next step there gets a new shell.
crash() {
  local name ended=()
  for name; do
    [ -n "${processes[$name]-}" ] || continue
    # The end of a namespace's first process kills the others, and `unshare` exits after all of them.
    kill -KILL "$(< "$WORK/shared/$name.pid")" 2> /dev/null || true
    ended+=("${processes[$name]}")
    unset "processes[$name]"
  done
  for name in "${ended[@]}"; do
    while kill -0 "$name" 2> /dev/null; do nap; done
  done
}

# lose MACHINE...: replaces them by empty machines with the same names and addresses.
lose() {
  local name
  crash "$@"
  for name; do
    rm -rf "${WORK:?}/disks/$name"
    install_disk "$name"
  done
}

# unplug MACHINE..., plug MACHINE...: cuts them off from the network, and connects them again.
unplug() { printf 'link set to-%s nomaster\n' "$@" | ip -batch -; }
plug() { printf 'link set to-%s master switch\n' "$@" | ip -batch -; }

# age_heartbeats: lets the last heartbeat of lost servers look overdue, as it is when a person arrives.
age_heartbeats() { touch -d '1 minute ago' "$WORK"/mnt/backups/heartbeats/*; }
