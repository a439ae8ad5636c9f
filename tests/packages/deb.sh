#!/bin/bash
# Upgrades the previous release from the signed repository under a running server, then removes and purges the package.
# `run.sh` runs this in a fresh root.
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

step "deb: start the previous release"
start_server

step "deb: refuse the repository with another key"
apt_source file:/test/repository /etc/apt/keyrings/consul-rs.gpg >/etc/apt/sources.list.d/consul-rs.list
install -D -m 0644 /test/other-key.gpg /etc/apt/keyrings/consul-rs.gpg
fails_with "is not signed" apt-get update
prints "0 upgraded" apt-get -y install consul-rs

step "deb: upgrade from the repository without a restart"
install -m 0644 /test/repository/consul-rs.gpg /etc/apt/keyrings/consul-rs.gpg
prints InRelease apt-get update
before=$(agent_pid)
prints "systemctl restart consul.service" apt-get -y install consul-rs
test "$(agent_pid)" = "$before"
prints :/nonexistent: getent passwd consul
prints :/nonexistent: getent passwd consul-snapshot
prints override_rc cat /etc/needrestart/conf.d/consul-rs.conf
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
