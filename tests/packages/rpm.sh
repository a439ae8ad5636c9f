#!/bin/bash
# Installs, upgrades and removes the RPM. `run.sh` runs this in a fresh root.
source /test/prelude.sh

# The root is Debian's, so the database of rpm knows none of the dependencies.
step "rpm: install and start"
rpm --install --nodeps --force-debian /test/new.rpm
prints consul rpm --query --conflicts consul-rs
start_server
check_files /usr
prints :/nonexistent: getent passwd consul
prints override_rc cat /etc/needrestart/conf.d/consul-rs.conf

step "rpm: upgrade without a restart"
before=$(agent_pid)
prints "systemctl restart consul.service" rpm --upgrade --replacepkgs --nodeps --force-debian /test/new.rpm
test "$(agent_pid)" = "$before"

step "rpm: remove"
echo 'log_level = "info"' >/etc/consul.d/consul.hcl
rpm --erase --force-debian consul-rs
check_removed
test -s /etc/consul.d/agent.json
test -s /etc/consul.d/consul.hcl
