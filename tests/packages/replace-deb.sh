#!/bin/bash
# Replaces HashiCorp's Debian package, goes back, purges theirs, and installs ours again. `run.sh` runs this in a fresh root.
source /test/replace.sh
export DEBIAN_FRONTEND=noninteractive

# Writes the script $1 of the stand-in, which runs the command $3 for the action $2.
write_script() {
  printf '%s\n' '#!/bin/sh' "if [ \"\$1\" = $2 ]; then $3; fi" >"/srv/tree/DEBIAN/$1"
  chmod 755 "/srv/tree/DEBIAN/$1"
}

step "deb: start a server from HashiCorp's package"
stage_their_files /srv/tree
mkdir /srv/tree/DEBIAN
printf '%s\n' 'Package: consul' 'Version: 1.14.7-1' 'Architecture: all' 'Maintainer: test' 'Description: stand-in' \
  >/srv/tree/DEBIAN/control
printf '%s\n' "${THEIR_FILES[@]}" >/srv/tree/DEBIAN/conffiles
write_script preinst install "$BEFORE_INSTALL"
write_script postinst configure "$AFTER_INSTALL"
write_script prerm remove "$BEFORE_REMOVAL"
write_script postrm purge "$AFTER_PURGE"
dpkg-deb -Znone --build /srv/tree /srv/consul.deb >/dev/null
prints "Setting up consul " apt-get -y install /srv/consul.deb
start_their_server

step "deb: replace it"
prints "keeps the data directory /opt/consul" apt-get -y install /test/new.deb
check_replaced

step "deb: go back"
prints "Removing consul-rs" apt-get -y install /srv/consul.deb
check_returned

step "deb: replace it with dpkg, as a takeover does"
prints "keeps the data directory /opt/consul" dpkg --install /test/new.deb
check_replaced

step "deb: purge theirs while the agent is stopped"
systemctl stop consul.service
prints "Restored the user consul" apt-get -y purge consul
check_replaced

step "deb: install after the user was deleted"
prints Removing apt-get -y remove consul-rs
userdel consul
rmdir /var/lib/consul
prints "Restored the user consul" apt-get -y install /test/new.deb
check_replaced

step "deb: stay with the unit's own directory if it was used last"
prints Removing apt-get -y remove consul-rs
cp -r --preserve=mode,ownership /opt/consul/. /var/lib/consul
prints "Setting up" apt-get -y install /test/new.deb
prints -data-dir=/var/lib/consul systemctl show --property=ExecStart consul.service

step "deb: an upgrade never changes the directory"
touch /opt/consul/node-id
prints "Setting up" dpkg --install /test/new.deb
prints -data-dir=/var/lib/consul systemctl show --property=ExecStart consul.service
