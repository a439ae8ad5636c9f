# shellcheck shell=bash
# The faults of "When something is wrong".

break_service() {
  admin web1
  on web1 'echo "service { name = \"web\" port = 8080 check { tcp = \"127.0.0.1:8080\" interval = \"1s\" } }" > web.hcl
    consul services register web.hcl'
  on s1 'eventually fails refused consul health web'
}

stop_server() {
  on s3 'systemctl stop consul'
  on s1 'eventually consul kv put probe; eventually prints "^s3 .*(failed|left)" consul members'
}
