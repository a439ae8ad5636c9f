#!/bin/bash
# Makes the current directory a signed apt repository of its Debian packages, and signs the checksums of all its files.
# Prints the key's fingerprint.
# Usage: sign.sh SECRET_KEY_FILE [PASSPHRASE_FILE]
#
# The repository is flat, which sources.list(5) calls an exact path. So each package is stored once, and a host without
# folders can serve it. apt-ftparchive(1) describes the indexes, apt-secure(8) their signature, and gpg(1) the passphrase.
set -euo pipefail
shopt -s nullglob
export LC_ALL=C

key=$1
passphrase_file=${2:-/dev/null}

fail() {
  echo "$*" >&2
  exit 1
}

# gpg signs only with keys of a keyring. This one is private, and is deleted after an interruption too.
GNUPGHOME=$(mktemp -d)
export GNUPGHOME
trap 'gpgconf --kill gpg-agent || true; gpgconf --remove-socketdir 2>/dev/null || true; rm -rf "$GNUPGHOME"' EXIT

gpg_with_passphrase() {
  # gpg would take the carriage return of a Windows editor for a part of the passphrase.
  gpg --batch --quiet --pinentry-mode loopback --passphrase-fd 3 "$@" 3< <(tr -d '\r' <"$passphrase_file")
}

sign() {
  gpg_with_passphrase --digest-algo SHA512 "$@" ||
    fail "cannot sign with $key: it must be a valid key for signing, and --passphrase-file must hold its passphrase if it has one"
}

gpg_with_passphrase --import "$key" || fail "cannot import $key; write it with: gpg --export-secret-keys NAME"
# The line of a fingerprint follows that of its key.
mapfile -t fingerprints < <(gpg --batch --quiet --with-colons --list-secret-keys | grep -A1 '^sec:' | grep '^fpr:' | cut -d: -f10)
[ ${#fingerprints[@]} = 1 ] ||
  fail "$key has ${#fingerprints[@]} secret keys, but must have one; write it with: gpg --export-secret-keys NAME"
gpg --batch --export "${fingerprints[0]}" >consul-rs.gpg

# With the argument `.`, each file name would begin with `./`, and apt would send that to the web server.
for package in *.deb; do
  apt-ftparchive packages "$package"
done >Packages
gzip -9 --no-name --keep Packages
# apt asks its user to confirm a change of these fields.
apt-ftparchive -o APT::FTPArchive::Release::Origin=consul-rs -o APT::FTPArchive::Release::Label=consul-rs \
  release . >"$GNUPGHOME/Release"
sign --output InRelease --clearsign "$GNUPGHOME/Release"

files=(*)
sha256sum -- "${files[@]}" >SHA256SUMS
sign --output SHA256SUMS.asc --armor --detach-sign SHA256SUMS

chmod -R u=rwX,go=rX .
sync -- *
echo "${fingerprints[0]}"
