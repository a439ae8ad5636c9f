#!/bin/bash
# Signs a folder with a tiny package as `cargo xtask release` does, and lets an apt with a private configuration judge it.
# It takes seconds, and needs no root privileges.
here=$(dirname "$(realpath "$0")")
source "$here/prelude.sh"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work" || exit
mkdir -p user temporary downloads tree/DEBIAN apt/{etc/apt/{apt.conf.d,preferences.d},var/lib/apt,var/cache/apt}

# Signs a new folder with the package. The arguments are those of the script.
sign() (
  rm -rf folder && mkdir folder && cp ./*.deb folder && cd folder &&
    HOME=$work/user GNUPGHOME=$work/user TMPDIR=$work/temporary bash "$here/../../packaging/release/sign.sh" "$@"
)

# Reads the folder's indexes anew, trusting only the public key $1.
update() {
  rm -rf apt/var/lib/apt/lists
  apt_source "file:$work/folder" "$work/$1" >apt/etc/apt/sources.list
  apt-get update
}

download() (
  cd downloads && rm -f ./*.deb && apt-get download consul-rs
)

printf '%s\n' 'Package: consul-rs' 'Version: 1.0' 'Architecture: all' 'Maintainer: test' 'Description: stand-in' \
  >tree/DEBIAN/control
chmod 755 tree/DEBIAN
dpkg-deb --root-owner-group --build tree consul-rs_1.0_all.deb >/dev/null
# The user _apt can't open this directory.
printf '%s\n' "Dir \"$work/apt\";" "APT::Sandbox::User \"$(id -un)\";" >apt.conf
export APT_CONFIG=$work/apt.conf LC_ALL=C
make_key key 'two words'
make_key other
printf 'two words\r\n' >passphrase
echo wrong >wrong
cat key other >both

step "signing: refuse what can't sign"
fails_with "has 0 secret keys" sign "$work/key.gpg"
fails_with "has 2 secret keys" sign "$work/both"
fails_with "cannot import" sign "$work/wrong"
fails_with --passphrase-file sign "$work/key"
fails_with --passphrase-file sign "$work/key" "$work/wrong"
test ! -e folder/InRelease

step "signing: sign with and without a passphrase"
sign "$work/other" >/dev/null
fingerprint=$(umask 077 && sign "$work/key" "$work/passphrase")
prints "$fingerprint" gpgv --keyring "$work/key.gpg" folder/SHA256SUMS.asc folder/SHA256SUMS
prints "consul-rs_1.0_all.deb: OK" env --chdir=folder sha256sum --check SHA256SUMS
prints 644 stat -c %a folder/InRelease

step "signing: leave the secret key nowhere"
test "$(cd folder && echo *)" = "InRelease Packages Packages.gz SHA256SUMS SHA256SUMS.asc consul-rs.gpg consul-rs_1.0_all.deb"
cmp key.gpg folder/consul-rs.gpg
test -z "$(find user temporary -mindepth 1)"

step "signing: apt accepts only this key and this package"
fails_with "is not signed" update other.gpg
prints InRelease update folder/consul-rs.gpg
download >/dev/null
cmp consul-rs_1.0_all.deb downloads/consul-rs_1.0_all.deb
echo >>folder/consul-rs_1.0_all.deb
fails_with "Hash Sum mismatch" download
