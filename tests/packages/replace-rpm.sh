#!/bin/bash
# Replaces HashiCorp's RPM, and goes back. `run.sh` runs this in a fresh root.
source /test/replace.sh

step "rpm: start a server from HashiCorp's package"
stage_their_files /srv/tree
# Only dnf can swap packages. With Obsoletes, rpm runs the same transaction: it installs one, then erases the other.
cat >/srv/consul.spec <<SPEC
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w0.ufdio
Name: consul
Version: 1.14.7
Release: 1
Summary: stand-in
License: MPL-2.0
AutoReqProv: no
Obsoletes: consul-rs < 1000
%description
%install
cp -a /srv/tree/. %{buildroot}
%pre
$BEFORE_INSTALL
%post
$AFTER_INSTALL
%preun
$BEFORE_REMOVAL
%postun
$AFTER_PURGE
%files
/usr/bin/consul
$(printf '%%config(noreplace) %s\n' "${THEIR_FILES[@]}")
SPEC
rpmbuild --quiet --nodeps --define '_topdir /srv' -bb /srv/consul.spec
rpm --install --nodeps --force-debian /srv/RPMS/*/consul-*.rpm
start_their_server

step "rpm: replace it"
# The order of a swap: our %post, their removal, our %posttrans.
prints "keeps the data directory /opt/consul" rpm --install --nodeps --replacefiles --force-debian /test/new.rpm
rpm --erase --nodeps --force-debian consul
prints "Restored the user consul" sh -c "$(rpm --query --queryformat '%{POSTTRANS}' consul-rs)"
check_replaced

step "rpm: go back"
rpm --upgrade --nodeps --force-debian /srv/RPMS/*/consul-*.rpm
rm -f /etc/consul.d/*.rpmnew
check_returned
