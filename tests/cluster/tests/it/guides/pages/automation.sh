# shellcheck shell=bash
# The tools of "Set up with Ansible or cloud-init". The machine `laptop` has the secrets and the page's files.

# Stands in for the secret store.
aws() { cat "/run/disks/laptop/admin/${4#consul/}"; }

# boot_with_user_data MACHINE...: runs the script of `runcmd` on each.
boot_with_user_data() {
  local name
  for name; do
    on "$name" "export -f aws; sed -n 's/^    //p' /run/disks/laptop/admin/user-data | bash --posix"
  done
  on s1 '. /run/disks/laptop/admin/admin.env; eventually voters 3; eventually consul snapshot status; eventually consul status'
}

# Ansible's local connection runs each module with a Python that enters the host. Its files pass through /mnt.
run_playbook_twice() {
  [ -n "${ANSIBLE_PLAYBOOK-}" ] || return 0
  local name
  mount --bind "$WORK/mnt" /mnt
  for name in s1 s2 s3 web1; do
    on "$name" true
    cat > "$WORK/python-$name" << END
#!/bin/sh
exec nsenter --target $(< "$WORK/shared/$name.pid") --net --mount --uts --pid --root --wd \\
  env -i HOME=/root PATH=$(on "$name" 'echo "$PATH"') python3 "\$@"
END
    chmod +x "$WORK/python-$name"
  done
  cat > "$WORK/inventory" << END
[servers]
s[1:3]
[clients]
web1
[all:vars]
ansible_connection=local
ansible_python_interpreter=$WORK/python-{{ inventory_hostname }}
ansible_remote_tmp=/mnt/ansible
END
  run_playbook
  [ "$(grep -c 'changed=2 .*failed=0' "$WORK/recap")" = 4 ]
  run_playbook
  [ "$(grep -c 'ok=2 *changed=0 .*failed=0' "$WORK/recap")" = 4 ]
  on web1 'eventually has_joined'
}

run_playbook() {
  HOME=$WORK "$ANSIBLE_PLAYBOOK" -i "$WORK/inventory" "$WORK/disks/laptop/admin/consul.yml" < /dev/null 2>&1 | tee "$WORK/recap"
}
