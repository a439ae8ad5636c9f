# shellcheck shell=bash
# A second datacenter joins with a token, and follows a rotation.
init a1 1
token=$(consul join-token create -new-datacenter=dc2)
start b1 2 -server -join-token="$token"
eventually consul kv put -datacenter=dc2 a 1
refused 'used up' b2 -server -join-token="$token"
start bc 3 -join-token="$(consul join-token create -datacenter=dc2)"
eventually prints 1 at 3 consul kv get a
eventually resolves 3 bc.node.consul
fails 'rotate it there' consul tls rotate -datacenter=dc2
consul tls rotate
eventually cmp a1/identity/ca.pem bc/identity/ca.pem
crash bc
start bc 3
eventually at 3 consul kv put -datacenter=dc1 b 1

# It replicates auth methods, unless it has its own of that name.
openssl genrsa 2048 | openssl rsa -pubout | jq -Rs '{JWTValidationPubKeys: [.]}' > config
for name in shared own; do consul acl auth-method create -name=$name -type=jwt -config=@config; done
fails 'add -selector, or -all' consul acl binding-rule create -method=own -bind-name=web
consul acl binding-rule create -method=own -all -bind-name=web
eventually prints web at 3 consul acl binding-rule list -method=own
fails 'change it in datacenter dc1' at 3 consul acl auth-method delete -name=shared
at 3 consul acl auth-method create -name=own -type=jwt -description=local -config=@config
[ "$(at 3 consul acl binding-rule list -method=own -format=json)" = '[]' ]
for name in own shared; do consul acl auth-method delete -name=$name; done
eventually fails 'not exist' at 3 consul acl auth-method read -name=shared
prints local at 3 consul acl auth-method read -name=own
