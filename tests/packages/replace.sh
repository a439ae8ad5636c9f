# shellcheck shell=bash
# What replace-deb.sh and replace-rpm.sh share: a stand-in for HashiCorp's package, and the assertions.
# shellcheck disable=SC2034 # Those scripts use the variables.
source /test/prelude.sh

# The stand-in has the paths of their package, and its scripts have the same effects. Its program is ours.
THEIR_FILES=(/etc/consul.d/consul.hcl /etc/consul.d/consul.env /usr/lib/systemd/system/consul.service)
BEFORE_INSTALL='getent passwd consul >/dev/null || useradd --system --uid 456 --user-group consul'
AFTER_INSTALL='mkdir -p /opt/consul; chown -R consul: /opt/consul /etc/consul.d; systemctl daemon-reload'
BEFORE_REMOVAL='systemctl --quiet disable --now consul.service'
AFTER_PURGE='userdel consul || true'

# Writes the files of the stand-in below $1.
stage_their_files() {
  mkdir -p "$1"/{etc/consul.d,usr/lib/systemd/system}
  dpkg-deb --fsys-tarfile /test/new.deb | tar -x -C "$1" ./usr/bin/consul
  echo 'data_dir = "/opt/consul"' >"$1${THEIR_FILES[0]}"
  : >"$1${THEIR_FILES[1]}"
  printf '%s\n' '[Unit]' 'Description=stand-in' '[Service]' User=consul \
    'ExecStart=/usr/bin/consul agent -config-dir=/etc/consul.d/' '[Install]' WantedBy=multi-user.target >"$1${THEIR_FILES[2]}"
}

describe_configuration() {
  stat -c '%n %U %G' /etc/consul.d/consul.* /opt/consul
  cat /etc/consul.d/consul.*
}

start_their_server() {
  echo 'datacenter = "east"' >>/etc/consul.d/consul.hcl
  echo 'AWS_REGION=eu-west-1' >/etc/consul.d/consul.env
  start_server
  configuration=$(describe_configuration)
  ids=$(id consul)
}

# Asserts that the agent starts with the user, configuration and data that it had under their package.
check_same_agent() {
  test "$(id consul)" = "$ids"
  test "$(describe_configuration)" = "$configuration"
  systemctl --quiet enable --now consul.service
  eventually consul kv get greeting
  prints east consul catalog datacenters
  test -z "$(ls -A /var/lib/consul)"
}

check_replaced() {
  check_same_agent
  prints "Consul agent" systemctl show --property=Description consul.service
  runuser -u consul -- grep -qzx AWS_REGION=eu-west-1 "/proc/$(agent_pid)/environ"
}

check_returned() {
  test ! -e /etc/systemd/system/consul.service.d
  check_same_agent
  prints stand-in systemctl show --property=Description consul.service
}
