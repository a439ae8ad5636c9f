#!/bin/bash
# Installs from the signed repository, and then saves, restores, takes that back, and rebuilds a server of the production set-up.
# `run.sh` runs this in a fresh root.
source /test/prelude.sh
export DEBIAN_FRONTEND=noninteractive
cd /root || exit

step "recovery: install and set up"
apt_source file:/test/repository /etc/apt/keyrings/consul-rs.gpg >/etc/apt/sources.list
install -D -m 0644 /test/repository/consul-rs.gpg /etc/apt/keyrings/consul-rs.gpg
apt-get -qq update
prints "Setting up" apt-get -y install consul-rs
install -d -o consul -g consul /mnt/backups
prints recovery.key consul setup init -bind=127.0.0.1 -backup=/mnt/backups
source admin.env

step "recovery: save, restore, and take that back"
prints Success consul kv put order first
prints Saved consul snapshot save first.snap
prints Success consul kv put order second
undo=$(consul snapshot restore first.snap 2>&1 | grep -o 'consul history undo [0-9]*')
prints first consul kv get order
$undo &>/dev/null
prints second consul kv get order

step "recovery: lose the server, and rebuild it"
prints Success consul kv put order third
eventually consul snapshot sync
systemctl kill --signal=KILL consul.service
systemctl stop consul.service
find /var/lib/consul -mindepth 1 -delete
rm /etc/consul.d/setup.hcl
prints "the cluster is backed up" consul setup restore -bind=127.0.0.1 -identity=recovery.key /mnt/backups
source admin.env
prints third consul kv get order
eventually consul snapshot status
