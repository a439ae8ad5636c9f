# shellcheck shell=bash
# Certificates renew themselves: while agents run, after they were off past the end, and across rotations.
short=(-hcl='certificate_ttl = "10s"')
init s1 1 "${short[@]}"
token=$(consul join-token create -server -uses=2)
start s2 2 -server -join-token="$token" "${short[@]}"
start s3 3 -server -join-token="$token" "${short[@]}"
token=$(consul join-token create)
start c1 4 -join-token="$token"
start c2 5 -join-token="$token"
eventually voters 3
eventually at 5 consul kv put a 1
eventually at 4 consul kv put a 1
cp c1/identity/cert.pem first.pem
cp s1/identity/ca.pem first-ca.pem
crash c2 s3
has_failed() { [ "$(consul members -status=alive | grep -cE '^(c2|s3) ')" = 0 ]; }
eventually has_failed
# A rotation would wait for a voter.
consul force-leave s3
eventually voters 2

# Two rotations and a new gossip key, which the absent agents miss.
consul tls rotate
consul kv get -http-addr=https://127.0.0.1:8501 -ca-file=first-ca.pem a
consul tls rotate
fails -ca-file consul kv get -http-addr=https://127.0.0.1:8501 -ca-file=first-ca.pem a
old=$(jq -r '.[0]' s1/serf/local.keyring) new=$(consul keygen)
eventually consul keyring -install="$new"
eventually consul keyring -use="$new"
eventually consul keyring -remove="$old"
eventually fails 'will expire' openssl x509 -checkend 0 -in c2/identity/cert.pem
fails differ cmp first.pem c1/identity/cert.pem
at 4 consul kv put a 2
start c2 5
start s3 3 -server "${short[@]}"
eventually at 5 consul kv put a 3
eventually prints 3 at 3 consul kv get -stale a

# Everything is off until all certificates have expired.
eventually voters 3
crash s1 s2 s3 c1 c2
for name in s1 s2 s3 c1; do
  eventually fails 'will expire' openssl x509 -checkend 0 -in $name/identity/cert.pem
done
start c1 4
for n in 1 2 3; do start s$n $n -server "${short[@]}"; done
eventually at 4 consul kv put a 4
