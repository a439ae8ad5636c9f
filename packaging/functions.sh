# shellcheck shell=sh
# Shared by the installation scripts of the Debian package and the RPM.

systemd_runs() {
  [ -d /run/systemd/system ]
}

reload_units() {
  if systemd_runs; then
    systemctl daemon-reload || true
  fi
}

create_users_and_directories() {
  for name in consul consul-snapshot; do
    getent group "$name" >/dev/null || groupadd --system "$name"
    getent passwd "$name" >/dev/null ||
      useradd --system --gid "$name" --home-dir "/var/lib/$name" --no-create-home --shell /usr/sbin/nologin "$name"
    # Existing directories keep their owner and mode.
    [ -d "/etc/$name.d" ] || install -d -m 0750 -o root -g "$name" "/etc/$name.d"
    [ -d "/var/lib/$name" ] || install -d -m 0750 -o "$name" -g "$name" "/var/lib/$name"
  done
  [ -d /var/backups/consul ] || install -d -m 0750 -o consul-snapshot -g consul-snapshot /var/backups/consul
}

# For a first installation. Data of an earlier one means that programs may rely on the older behaviour.
select_current_behavior() {
  file=/etc/consul.d/00-behavior.hcl
  if [ ! -e "$file" ] && [ -z "$(ls -A /var/lib/consul)" ] &&
    ! grep -Rqsi -e behavior_version -e compatible_version /etc/consul.d; then
    printf '%s\n' '# Follow Consul 1.22 where it differs from 0.7. Later files may override this.' \
      'behavior_version = "1.22"' >"$file"
    chmod 0644 "$file"
  fi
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
  set -- consul-snapshot-once.timer consul-snapshot.service consul.service
  if systemd_runs; then
    systemctl stop "$@" || true
  fi
  if command -v systemctl >/dev/null; then
    systemctl disable --quiet "$@" || true
  fi
}
