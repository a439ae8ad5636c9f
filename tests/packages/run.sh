#!/bin/bash
# Installs each package of `cargo xtask package` into a fresh Debian root with a running systemd, and runs the image.
# The roots and containers have no network but loopback.
# If the directory is that of `cargo xtask release`, apt upgrades from its repository. Otherwise a throwaway key signs a copy.
# Usage: run.sh PACKAGE_DIRECTORY PREVIOUS_DEBIAN_PACKAGE
here=$(dirname "$(realpath "$0")")
source "$here/prelude.sh"

[ $# = 2 ] || fail "usage: $0 PACKAGE_DIRECTORY PREVIOUS_DEBIAN_PACKAGE"
[ "$(id -u)" = 0 ] || fail "containers with systemd need root"
for tool in mmdebstrap:mmdebstrap systemd-nspawn:systemd-container podman:podman runc:runc \
  apt-ftparchive:apt-utils gpg:gnupg; do
  command -v "${tool%:*}" >/dev/null || fail "${tool%:*} not found; run: apt install ${tool#*:}"
done

work=$(mktemp -d)
nspawn=
trap 'shut_down; rm -rf --one-file-system "$work"' EXIT

# Copies the only package for the platform $2 with the extension $3 from the directory $1.
collect() {
  local found=("$1"/consul-rs*"$2$3")
  [[ ${#found[@]} = 1 && -f ${found[0]} ]] || fail "$1 must contain exactly one file consul-rs*$2$3"
  cp "${found[0]}" "$work/test/new$3"
}

# Runs a command in the booted root.
inside() {
  local init
  init=$(pgrep -P "$nspawn" -x systemd) || return
  nsenter --target "$init" --all env -i PATH=/usr/local/bin:/usr/sbin:/usr/bin "$@"
}

shut_down() {
  [ -n "$nspawn" ] || return 0
  kill "$nspawn"
  wait "$nspawn" || true
  nspawn=
}

# Runs a script of this directory in a copy of the fresh root.
run_in_fresh_root() {
  cp -a "$work/fresh" "$work/root"
  systemd-nspawn --quiet --register=no --keep-unit --private-network --console=passive --boot \
    --directory "$work/root" --bind-ro "$work/test:/test" &>"$work/console.log" &
  nspawn=$!
  (eventually inside systemctl is-active multi-user.target) || fail "$(cat "$work/console.log")"
  inside bash "/test/$1" || { inside journalctl --no-pager --lines 30 --unit 'consul*'; exit 1; }
  shut_down
  rm -rf --one-file-system "$work/root"
}

mkdir "$work/test"
cp "$here"/*.sh "$work/test"
cp "$2" "$work/test/old.deb"
architecture=$(dpkg --print-architecture)
collect "$1" "$architecture" .deb
collect "$1" "$(uname -m)" .rpm
collect "$1" "linux-$architecture" .tar.gz
collect "$1" "$architecture" .oci.tar

cp -R "$1/." "$work/test/repository"
if [ ! -e "$1/InRelease" ]; then
  make_key "$work/key"
  env --chdir="$work/test/repository" bash "$here/../../packaging/release/sign.sh" "$work/key" >/dev/null
fi
make_key "$work/test/other-key"

step "making a Debian root"
mmdebstrap --quiet --variant=apt --include=systemd-sysv,dbus,procps,man-db,rpm,apt-utils,zsh,fish \
  "$(source /etc/os-release && echo "$VERSION_CODENAME")" "$work/fresh"

for script in deb.sh recovery.sh rpm.sh tar.sh replace-deb.sh replace-rpm.sh; do
  run_in_fresh_root "$script"
done
bash "$here/image.sh" "$work/test/new.oci.tar"
step "all packages work"
