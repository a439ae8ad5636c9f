# shellcheck shell=sh
# Shared by the installation scripts of the Debian package and the RPM.

# The home of both users (Debian Policy, 9.2.3). `userdel --remove`, which Ansible's role for Consul calls, deletes a home.
NO_HOME=/nonexistent

# The drop-in by which the agent uses the data directory of its configuration.
DROP_IN=/etc/systemd/system/consul.service.d/00-data-dir.conf

systemd_runs() {
  [ -d /run/systemd/system ]
}

reload_units() {
  if systemd_runs; then
    systemctl daemon-reload || true
  fi
}

# Prints each data_dir of the configuration that has an agent's files.
configured_data_directories() {
  cat /etc/consul.d/*.hcl /etc/consul.d/*.json 2>/dev/null | grep -Ev '^[[:space:]]*(#|//)' | tr '\r\n' '  ' |
    grep -Eo 'data_dir"?[[:space:]]*[=:][[:space:]]*"[^"]+' | sed 's/.*"//' | while read -r directory; do
    if [ -e "$directory/node-id" ] || [ -d "$directory/serf" ] || [ -d "$directory/raft" ]; then
      echo "$directory"
    fi
  done
}

# Prints the Unix time of the last write below a directory, or 0.
last_write() {
  { echo 0 && find -H "$1" -type f -printf '%Ts\n' 2>/dev/null; } | sort -n | tail -n 1
}

# Prints the data directory of the agent that this package replaces, unless the unit's own was used last.
replaced_data_directory() {
  configured_data_directories | while read -r directory; do
    if [ "$(last_write "$directory")" -gt "$(last_write /var/lib/consul)" ]; then
      echo "$directory"
    fi
  done | tail -n 1
}

# With the unit's own directory, a replaced agent would start empty and under a new id. An upgrade never calls this.
keep_data_directory() {
  directory=$(replaced_data_directory)
  # An operator's own unit keeps its command line.
  if [ -n "$directory" ] && [ ! -e /etc/systemd/system/consul.service ]; then
    install -d -m 0755 "${DROP_IN%/*}"
    printf '%s\n' '# From the package consul-rs, which removes it again: use the data_dir of the agent that it has replaced.' \
      '[Service]' 'ExecStart=' 'ExecStart=/usr/bin/consul agent -config-dir=/etc/consul.d' >"$DROP_IN"
    chmod 0644 "$DROP_IN"
    echo "consul.service keeps the data directory $directory, by $DROP_IN."
  fi
}

# Prints the id that owns the agent's files, if it has no name. $1 is passwd or group, and $2 its format for stat.
orphaned_id() {
  { configured_data_directories && printf '%s\n' /var/lib/consul /etc/consul.d; } | while read -r directory; do
    if id=$(stat -L -c "$2" "$directory" 2>/dev/null) && ! getent "$1" "$id" >/dev/null; then
      echo "$id"
    fi
  done | head -n 1
}

# HashiCorp's package deletes the user consul and its group when it is purged or erased, also after ours was installed.
# They come back with the ids that own the files.
restore_user() {
  gid=$(orphaned_id group %g)
  if [ -n "$gid" ] && ! getent group consul >/dev/null; then
    groupadd --system --gid "$gid" consul
  fi
  uid=$(orphaned_id passwd %u)
  if [ -n "$uid" ] && ! getent passwd consul >/dev/null; then
    create_user consul --uid "$uid"
    echo "Restored the user consul with the id $uid. If it was in further groups, add it to them again."
  fi
}

# Creates the user $1 and its group, if they are missing. The other arguments are for useradd.
create_user() {
  getent group "$1" >/dev/null || groupadd --system "$1"
  getent passwd "$1" >/dev/null ||
    useradd --system --gid "$1" --home-dir "$NO_HOME" --no-create-home --shell /usr/sbin/nologin "$@"
}

# Takes its home from the user $1, if that is or contains a data directory. No file is moved.
detach_home() {
  home=$(getent passwd "$1" | cut -d: -f6)
  home=$(cd "${home:-/}" 2>/dev/null && pwd -P) || return 0
  { configured_data_directories && echo "/var/lib/$1"; } | while read -r directory; do
    case $(cd "$directory" 2>/dev/null && pwd -P)/ in
      "$home"/*)
        # An upgrade leaves the agent running. usermod changes the home of a user with processes only below a prefix.
        usermod --home "$NO_HOME" "$1" 2>/dev/null || usermod --prefix /. --home "$NO_HOME" "$1" ||
          echo "Removing the user $1 would delete $directory. Stop its processes, and run: usermod --home $NO_HOME $1"
        break
        ;;
    esac
  done
}

create_users_and_directories() {
  restore_user
  for name in consul consul-snapshot; do
    create_user "$name"
    # Existing directories keep their owner and mode.
    [ -d "/etc/$name.d" ] || install -d -m 0750 -o root -g "$name" "/etc/$name.d"
    [ -d "/var/lib/$name" ] || install -d -m 0700 -o "$name" -g "$name" "/var/lib/$name"
    detach_home "$name"
  done
  [ -d /var/backups/consul ] || install -d -m 0750 -o consul-snapshot -g consul-snapshot /var/backups/consul
}

# Nothing is restarted: servers that are upgraded at the same time would lose their quorum.
print_restart_commands() {
  systemd_runs || return 0
  for unit in consul.service consul-snapshot.service; do
    # Unlike is-active, this includes an agent that is still starting.
    if systemctl show --property=MainPID "$unit" | grep -q '=[1-9]'; then
      echo "$unit still runs the previous version. Restart it, one machine at a time: systemctl restart $unit"
    fi
  done
}

after_install() {
  create_users_and_directories
  reload_units
  print_restart_commands
}

before_removal() {
  set -- consul-rehearsal.timer consul-snapshot-once.timer consul-snapshot.service consul.service
  if systemd_runs; then
    systemctl stop "$@" || true
  fi
  if command -v systemctl >/dev/null; then
    systemctl disable --quiet "$@" || true
  fi
}

after_removal() {
  if [ -e "$DROP_IN" ]; then
    rm "$DROP_IN"
    rmdir --ignore-fail-on-non-empty "${DROP_IN%/*}"
  fi
  reload_units
}
