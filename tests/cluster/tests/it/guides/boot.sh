# shellcheck shell=bash
# The first process of a machine: mounts its root directory, and becomes its shell.
set -eu
name=$1 work=$2 repository=$3 program=$4

# /proc is still the runner's, so this is the id by which the runner knows this process.
read -r pid _ < /proc/self/stat
echo "$pid" > "$work/shared/$name.pid"
hostname "$name"

# attach SOURCE TARGET [ro]
attach() {
  if [ -d "$1" ]; then mkdir -p "$2"; else : >> "$2"; fi
  mount --rbind "$1" "$2"
  [ -z "${3-}" ] || mount -o remount,bind,ro "$2"
}

cd "$work/disks/$name"
for path in usr bin sbin lib lib64 etc/alternatives etc/ssl etc/ld.so.cache; do
  if [ -L "/$path" ]; then
    ln -sfn "$(readlink "/$path")" "$path"
  elif [ -e "/$path" ]; then
    attach "/$path" "$path" ro
  fi
done
mkdir -p proc run
mount -t proc none proc
mount -t tmpfs none run
attach /dev dev
attach /sys sys
attach usr-local usr/local
attach "$program" usr/local/bin/consul ro
attach "$repository" run/repository ro
attach "$work/mnt" mnt
attach "$work/shared" run/shared
attach "$work/logs/$name" run/logs
mkdir -p run/disks run/units run/systemd/system
mount --bind "$work/disks" run/disks

guides=/run/repository/tests/cluster/tests/it/guides
exec chroot . /usr/bin/env -i HOME=/admin USER=admin LANG=C.UTF-8 REPOSITORY=/run/repository GUIDES=$guides \
  DEADLINE="${DEADLINE-}" PATH=$guides/bin:/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin bash $guides/shell.sh
