# shellcheck shell=bash
# The usual set-up of a current Consul: files from `consul tls` on servers, and auto_encrypt on clients.
consul tls ca create -name-constraint
fails 'already exists' consul tls ca create
consul tls cert create -server
consul tls cert create -server -additional-dnsname=second.consul
openssl verify -CAfile consul-agent-ca.pem dc1-server-consul-{0,1}.pem
[ "$(stat -c %a dc1-server-consul-0-key.pem)" = 600 ]
export CONSUL_HTTP_TOKEN=11111111-1111-4111-8111-111111111111
common='ca_file = "consul-agent-ca.pem", verify_server_hostname = true, ports { https = 8501 }'
cp dc1-server-consul-0.pem own.pem
cp dc1-server-consul-0-key.pem own.key
start s1 1 -server -bootstrap -auto-reload-config -hcl="$common" -hcl="
  cert_file = \"own.pem\", key_file = \"own.key\", verify_incoming_rpc = true, auto_encrypt { allow_tls = true }
  acl { enabled = true, default_policy = \"deny\", tokens { initial_management = \"$CONSUL_HTTP_TOKEN\" } }"
eventually fails 'not created yet' consul tls status

# The servers take the authority of a current Consul's snapshot, and return it.
records() { consul snapshot decode "$1" | grep '"Type":"ConnectCA'; }
consul snapshot restore "$FIXTURES/snapshots/from-1.7.3.snap"
consul snapshot save -for=current back.snap
[ "$(records back.snap)" = "$(records "$FIXTURES/snapshots/from-1.7.3.snap")" ]
records back.snap | jq -r 'select(.Type == "ConnectCA").Data.RootCert' > former.pem

node=$(consul acl token create -node-identity=c1:dc1 -format=json | jq -r .SecretID)
client=(-retry-join=127.0.0.1 -hcl="$common, auto_encrypt { tls = true }, acl { tokens { agent = \"$node\" } }")
start c2 3 "${client[@]}"
start c1 2 "${client[@]}"
eventually at 2 consul kv put a 1
openssl verify -CAfile former.pem c1/identity/cert.pem
eventually grep -q 'Waiting for a certificate.*Permission denied' c2.log

# Through a port that speaks only HashiCorp's protocol.
consul acl token create -node-identity=c3:dc1 -secret=33333333-3333-4333-8333-333333333333
relayed=(-retry-join=127.0.0.1 -hcl="$common, auto_encrypt { tls = true }, ports { server = $RELAY_PORT }")
start c3 4 "${relayed[@]}"
eventually grep -q "Waiting for a certificate: 127.0.0.1:$RELAY_PORT: Permission denied" c3.log
crash c3
start c3 4 "${relayed[@]}" -hcl='acl { tokens { agent = "33333333-3333-4333-8333-333333333333" } }'
eventually at 4 consul kv put b 1
openssl verify -CAfile former.pem -verify_ip 127.0.0.4 c3/identity/cert.pem
prints 'spiffe://.*/dc/dc1/id/c3' openssl x509 -in c3/identity/cert.pem -noout -ext subjectAltName

refused "can't have the name" c1 "${client[@]}" -hcl='auto_encrypt { dns_san = ["server.dc1.consul"] }'
refused 'needs ca_file' c1 -retry-join=127.0.0.1 -hcl='auto_encrypt { tls = true }'
fails 'need a cluster' consul join-token create
consul tls rotate
crash c1
start c1 2 "${client[@]}"
eventually at 2 consul kv put a 2

cp dc1-server-consul-1.pem own.pem
cp dc1-server-consul-1-key.pem own.key
eventually consul kv get -http-addr=https://127.0.0.1:8501 -ca-file=consul-agent-ca.pem -tls-server-name=second.consul a
