#!/bin/bash
# Upgrades an older Debian package under a running server, then removes and purges it. `run.sh` runs this in a fresh root.
source /test/prelude.sh
export DEBIAN_FRONTEND=noninteractive

step "deb: replace another package named consul"
mkdir -p /srv/other/tree/{DEBIAN,usr/bin}
cd /srv/other || exit
printf '%s\n' 'Package: consul' 'Version: 1.22.0-1' 'Architecture: all' 'Maintainer: test' 'Description: stand-in' \
  >tree/DEBIAN/control
cp /usr/bin/false tree/usr/bin/consul
dpkg-deb --build tree consul.deb >/dev/null
apt-ftparchive packages . >Packages
echo 'deb [trusted=yes] file:/srv/other ./' >/etc/apt/sources.list
apt-get -qq update
prints "Setting up consul (1.22" apt-get -y install consul
prints "consul setup -h" apt-get -y install /test/old.deb
test "$(agent_pid)" = 0

step "deb: start the older release"
# The first release doesn't notify systemd.
mkdir -p /run/systemd/system/consul.service.d
printf '%s\n' '[Service]' Type=exec WatchdogSec=0 >/run/systemd/system/consul.service.d/old.conf
systemctl daemon-reload
start_server

step "deb: upgrade without a restart"
before=$(agent_pid)
prints "systemctl restart consul.service" apt-get -y install /test/new.deb
test "$(agent_pid)" = "$before"
prints :/nonexistent: getent passwd consul
prints :/nonexistent: getent passwd consul-snapshot
prints override_rc cat /etc/needrestart/conf.d/consul-rs.conf
rm -r /run/systemd/system/consul.service.d
systemctl daemon-reload
systemctl restart consul.service
# The older release would die of the signal for a restart.
prints "Caught signal: terminated" journalctl --unit consul.service
systemctl restart consul.service
prints "stopping for a restart" journalctl --unit consul.service
eventually consul kv get greeting
prints hello consul kv get greeting
prints "Build $(dpkg-deb --field /test/new.deb Version)" consul version
prints "is the leader" consul doctor
systemctl reload consul.service
check_files /usr
prints _consul zsh -c "autoload compinit; compinit -u -D; echo \$_comps[consul]"

step "deb: fail with an invalid configuration"
prints 700 stat -c %a /var/lib/consul
echo 'no_such_key = 1' >/etc/consul.d/invalid.hcl
fails_with failed systemctl restart consul.service
eventually systemctl is-failed consul.service
rm /etc/consul.d/invalid.hcl
systemctl start consul.service
eventually consul kv get greeting

step "deb: keep the package beside a repository with consul 1.22"
prints "0 upgraded, 0 newly installed, 0 to remove" apt-get -y upgrade
prints "0 upgraded, 0 newly installed, 0 to remove" apt-get -y full-upgrade

step "deb: save snapshots with the units"
echo '{"snapshot_agent": {"local_storage": {"path": "/var/backups/consul"}}}' >/etc/consul-snapshot.d/agent.json
systemctl start consul-snapshot-once.service
consul snapshot verify /var/backups/consul/*.snap >/dev/null
systemctl --quiet enable --now consul-snapshot.service
eventually bash -c 'consul catalog services | grep consul-snapshot'

step "deb: remove and purge"
prints Success consul kv put farewell goodbye
prints Removing apt-get -y remove consul-rs
check_removed
test -s /etc/consul.d/agent.json
prints Purging apt-get -y purge consul-rs
check_removed
test ! -e /etc/consul.d
test ! -e /etc/consul-snapshot.d
prints .snap ls /var/backups/consul

userdel --remove consul || true
test -s /var/lib/consul/raft/identity

step "deb: install again on the old data"
prints "Setting up" apt-get -y install /test/new.deb
start_server
prints goodbye consul kv get farewell
