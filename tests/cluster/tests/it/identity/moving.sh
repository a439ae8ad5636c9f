# shellcheck shell=bash
# Servers that stop, and return at other addresses.
init s1 1
servers=$(consul join-token create -server -uses=2 -address=127.0.0.11 -address=127.0.0.12)
start s2 2 -server -join-token="$servers"
start s3 3 -server -join-token="$servers"
start c1 4 -join-token="$(consul join-token create -address=127.0.0.12)"
is_ready() { curl -sf "127.0.0.$1:8500/v1/agent/ready"; }
for number in 1 2 3 4; do eventually is_ready $number; done
voters 3
consul operator can-stop s3 -wait=1m
eventually resolves 1 s1.node.consul

crash s3
fails 'Do not stop s2' consul operator can-stop s2

# Without a quorum no agent is ready, and DNS still answers.
crash s2
eventually prints 'knows no leader' curl -s 127.0.0.1:8500/v1/agent/ready
fails '' is_ready 4
resolves 1 s1.node.consul

# The first server has no join token, so the others must go on looking when they have found each other.
crash s1
start s2 12 -server
start s3 13 -server
eventually is_ready 13
start s1 11 -server
for number in 11 12 4; do eventually is_ready $number; done
at 11 voters 3
