# shellcheck shell=bash

restart_servers() {
  local name
  on s1 'mkdir /mnt/offsite'
  for name in s3 s2 s1; do
    on s1 "eventually consul operator can-stop $name"
    on "$name" 'systemctl restart consul; eventually curl -fs localhost:8500/v1/agent/ready'
  done
}
