# The program is already built and stripped.
%global debug_package %{nil}
%global __os_install_post %{nil}
%global _build_id_links none
%global _binary_payload w@LEVEL@.gzdio
%global _buildhost localhost
%global use_source_date_epoch_as_buildtime 1
%global clamp_mtime_to_source_date_epoch 1

Name: @NAME@
Version: @VERSION@
Release: 1
Summary: Service discovery, health checks and key/value storage
License: MPL-2.0
Provides: consul
Conflicts: consul
Requires: /usr/bin/kill
Requires(post): /usr/sbin/useradd, /usr/sbin/usermod, /usr/sbin/groupadd, /usr/bin/getent, /usr/bin/install
Requires(post,postun): /usr/bin/find, grep, sed
Recommends: ca-certificates

%description
An independent implementation of Consul in Rust: agent, command line,
web console and snapshot agent.

%install
cp -a "%{_topdir}/etc" "%{_topdir}/usr" "%{buildroot}/"

%post
@FUNCTIONS@
if [ "$1" = 1 ]; then
  keep_data_directory
fi
after_install

%posttrans
@FUNCTIONS@
# A package that ours replaces is erased after the script above.
restore_user

%preun
@FUNCTIONS@
if [ "$1" = 0 ]; then
  before_removal
fi

%postun
@FUNCTIONS@
if [ "$1" = 0 ]; then
  after_removal
else
  reload_units
fi

%files
%defattr(-,root,root,-)
# As long as they are ours too, rpm neither deletes nor renames these files of HashiCorp's package.
%ghost %config(noreplace) %attr(0640,root,root) /etc/consul.d/consul.hcl
%ghost %config(noreplace) %attr(0640,root,root) /etc/consul.d/consul.env
%config(noreplace) /etc/needrestart/conf.d/@NAME@.conf
/usr/bin/consul
/usr/lib/systemd/system/*
/usr/share/bash-completion/completions/consul
/usr/share/fish/vendor_completions.d/consul.fish
/usr/share/zsh/site-functions/_consul
/usr/share/@NAME@
/usr/share/man/man1/*
%license /usr/share/doc/@NAME@
