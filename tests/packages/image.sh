#!/bin/bash
# Runs the container image with Podman, in a storage of its own.
# Usage: image.sh OCI_ARCHIVE
source "$(dirname "$0")/prelude.sh"

work=$(mktemp -d)
trap 'container rm --all --force --time 0 >/dev/null; rm -rf --one-file-system "$work"' EXIT

container() {
  podman --root "$work/storage" --runroot "$work/run" --storage-driver vfs --cgroup-manager cgroupfs \
    --runtime runc "$@"
}

# Podman's default limits may exceed those that this machine allows.
options=(--network none --ulimit nofile=1024:1024 --ulimit nproc=1024:1024)
server=(--volume "$work/data:/consul/data" --env CONSUL_BIND_INTERFACE=lo --env CONSUL_CLIENT_INTERFACE=lo
  --env 'CONSUL_LOCAL_CONFIG={"datacenter": "east"}')

start_container() {
  container run "${options[@]}" "${server[@]}" --detach --replace --name server "$image" \
    agent -server -bootstrap-expect=1 >/dev/null
  eventually container exec server consul catalog nodes
}

step "image: commands, user and licenses"
image=$(container pull --quiet "oci-archive:$1")
prints Build container run "${options[@]}" --rm "$image" version
prints "uid=100 gid=1000" container run "${options[@]}" --rm "$image" sh -c \
  "while read -r key id _; do case \$key in Uid:) printf uid=\$id;; Gid:) echo \" gid=\$id\";; esac; done </proc/self/status"
for file in /etc/ssl/certs/ca-certificates.crt /usr/share/doc/consul-rs/THIRD-PARTY-LICENSES \
  /usr/share/doc/{libc6,libgcc-s1,ca-certificates,dash}/copyright; do
  container run "${options[@]}" --rm "$image" sh -c "test -s $file"
done

step "image: a volume of another user"
mkdir "$work/data"
fails_with "chown -R 100:1000" container run "${options[@]}" "${server[@]}" --rm "$image" agent -server

step "image: variables, orphans, and a restart on the same volume"
chown 100:1000 "$work/data"
start_container
prints east container exec server consul catalog datacenters
prints Success container exec server consul kv put greeting hello
orphan=$(container exec server sh -c 'consul version >/dev/null & echo $!')
eventually container exec server sh -c "test ! -e /proc/$orphan"
container stop --time 30 server >/dev/null
prints "Caught signal" container logs server
start_container
prints hello container exec server consul kv get greeting
