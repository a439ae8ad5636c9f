# shellcheck shell=bash
# A running cluster adopts lasting tokens, and a client agent sees what would keep a new machine out.
init s1 1
consul join-token addresses 127.0.0.1
consul join-token create -lasting -server -save-secret=server.token
consul join-token create -lasting -save-secret=client.token
start s2 2 -server -join-token-file=server.token
start web 3 -join-token-file=client.token
refused 'for a client agent' s3 -server -join-token-file=client.token
eventually at 3 consul kv put a 1
eventually voters 2
fails 'revoke-join-token' consul tls revoke web

findings() { at 3 consul status || true; }
lacks() { ! grep -q "$1" <<< "$(findings)"; }
lacks 'the join token of\|none of the addresses'
consul join-token addresses 127.0.0.77
consul join-token revoke "$(cat server.token)"
eventually fails 'CRITICAL +join: the join token of s2 is unknown' at 3 consul status
consul join-token create -lasting -server -ttl=2h > server.token
eventually prints 'WARNING +join: the join token of s2 expires in 0 d 1 h' findings
eventually prints 'WARNING +join: none of the addresses' findings
eventually grep -qaF 127.0.0.77 web/identity/state
consul join-token addresses -clear
eventually lacks 'none of the addresses'
