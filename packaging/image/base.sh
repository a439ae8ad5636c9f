#!/bin/bash
# Creates the base layer of the container image in ./base, from packages of this machine's Debian release.
# It needs no root privileges and installs nothing on this machine.
set -euo pipefail
umask 022

base=$PWD/base
mkdir -p packages certificates "$base"/{usr/{bin,sbin,lib,lib64,local/bin},etc/ssl/certs,var/lib/dpkg/status.d}
mkdir -m 1777 "$base/tmp"
for directory in bin sbin lib lib64; do
  ln -s "usr/$directory" "$base/$directory"
done

(
  cd packages
  apt-get -qq download base-files libc6 libgcc-s1 ca-certificates dash
  # The copyright file of libgcc-s1 is a link into this package.
  apt-get -qq download "$(dpkg-deb --field libgcc-s1_*.deb Depends | grep -o 'gcc-[0-9]*-base')"
)
for package in packages/*.deb; do
  name=$(dpkg-deb --field "$package" Package)
  paths=()
  if [ "$name" = base-files ]; then
    # The license texts that copyright files refer to, and the name of the release.
    paths=(./usr/share/common-licenses ./usr/share/doc ./etc/os-release ./usr/lib/os-release)
  fi
  dpkg-deb --fsys-tarfile "$package" |
    tar --extract --directory "$base" --keep-directory-symlink --exclude gconv --exclude ./usr/share/man "${paths[@]}"
  # Vulnerability scanners read the versions from here.
  dpkg-deb --field "$package" >"$base/var/lib/dpkg/status.d/$name"
done

# The package's own script makes the bundle. This machine's certificates and hooks stay out.
find "$base/usr/share/ca-certificates" -name '*.crt' -printf '%P\n' | LC_ALL=C sort >"$base/etc/ca-certificates.conf"
sh "$base/usr/sbin/update-ca-certificates" \
  --certsconf "$base/etc/ca-certificates.conf" --certsdir "$base/usr/share/ca-certificates" \
  --localcertsdir "$PWD/none" --hooksdir "$PWD/none" --etccertsdir "$PWD/certificates" >/dev/null
cp certificates/ca-certificates.crt "$base/etc/ssl/certs/"

printf '%s\n' 'root:x:0:0::/:/bin/sh' 'consul:x:100:1000::/consul:/bin/sh' >"$base/etc/passwd"
printf '%s\n' 'root:x:0:' 'consul:x:1000:' >"$base/etc/group"
printf '%s\n' 'passwd: files' 'group: files' 'hosts: files dns' >"$base/etc/nsswitch.conf"

# Deployments of HashiCorp's image call the entry point by this name.
printf '%s\n' '#!/bin/sh' 'exec /usr/bin/consul _entrypoint "$@"' >"$base/usr/local/bin/docker-entrypoint.sh"
chmod 755 "$base/usr/local/bin/docker-entrypoint.sh"
