# shellcheck shell=bash
# The functions that transcripts use. They ask the agent of the host.

# Each request adds its duration in seconds to this file. Earlier background jobs keep their own.
rm -f waited
exec 3> waited

# http METHOD PATH [CURL_ARGUMENT...]: prints the body, after the status unless that is 200.
http() {
  method=$1 path=$2
  shift 2
  response=$(curl -sS -X "$method" -w '%{http_code} %{time_total}' "$@" "127.0.0.1:8500/v1/$path")
  echo "${response##* }" >&3
  response=${response% *}
  body=${response%???}
  case $response in
    *200) printf '%s\n' "$body" ;;
    *) printf '%s %s\n' "${response#"$body"}" "$body" ;;
  esac
}

# get PATH [JQ_FILTER]
get() {
  answer=$(http GET "$1")
  case ${2:+filter}$answer in
    filter\[* | filter\{*) printf '%s' "$answer" | jq -cr "$2" ;;
    *) printf '%s\n' "$answer" ;;
  esac
}

# put PATH [BODY], post PATH BODY, delete PATH
put() { http PUT "$1" --data-binary "${2-}"; }
post() { http POST "$1" --data-binary "$2"; }
delete() { http DELETE "$1"; }

# header NAME PATH: prints the value of a response header.
header() { http GET "$2" -o /dev/null -D - | tr -d '\r' | grep -i "^$1:" | cut -d ' ' -f 2; }

# dns NAME [TYPE]: prints the response code unless it is NOERROR, and each record without its name.
dns() {
  dig @127.0.0.1 -p 8600 +tries=1 +time=20 +noall +comments +answer +authority +stats "$@" | awk '
    /status:/ && !/NOERROR/ { sub(",", "", $6); print $6 }
    /Query time:/ { print $4 / 1000 | "cat >&3" }
    $3 == "IN" && $4 == "SOA" { print "SOA" }
    $3 == "IN" && $4 != "SOA" { $1 = $2; $2 = $3 = ""; sub(/ +/, " "); print }'
}

# pool [STATUS]: prints the names of the WAN members that are alive, or have this status.
pool() { consul members -wan | awk -v status="${1-alive}" '$3 == status { print $1 }' | xargs; }

# voters: prints the number of servers that vote.
voters() { get operator/raft/configuration '.Servers | map(select(.Voter)) | length'; }

# logged HOST PATTERN: prints the first matching line of an agent's log.
logged() { grep -m 1 -E "$2" "$1/agent.log"; }

# repeat COUNT COMMAND...: prints the distinct lines of all runs.
repeat() {
  count=$1
  shift
  for _ in $(seq "$count"); do "$@"; done | sort -u
}
