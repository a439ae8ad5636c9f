#!/bin/bash
# Installs the tar archive as docs/reference/packages.md says. `run.sh` runs this in a fresh root.
source /test/prelude.sh

step "tar: unpack and start"
tar -xf /test/new.tar.gz -C /usr/local --strip-components=1
useradd --system --home-dir /nonexistent --shell /usr/sbin/nologin consul
install -d -m 0750 -o root -g consul /etc/consul.d
systemctl daemon-reload
start_server
check_files /usr/local
