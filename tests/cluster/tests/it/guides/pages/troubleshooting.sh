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

check_health() {
  fails '^web1 +web +10.0.0.11:8080 +critical .*Z +service:web: dial tcp 127.0.0.1:8080: connection refused' consul health web
  fails '^Too few healthy instances \(1 needed\): web has 0' consul health web
}
