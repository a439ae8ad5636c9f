# shellcheck shell=bash
# A workload exchanges a JWT. The agent's own key/value store serves the key set.
init s1 1
start c1 2 -join-token="$(consul join-token create)"
base64url() { openssl base64 -A | tr '+/' '-_' | tr -d '='; }
openssl genrsa -out issuer.key 2048
modulus=$(openssl rsa -in issuer.key -pubout -outform DER | tail -c 261 | head -c 256 | base64url)
consul kv put keys '{"keys": [{"kty": "RSA", "kid": "1", "e": "AQAB", "n": "'"$modulus"'"}]}'
consul acl policy create -name=keys -rules='key "keys" { policy = "read" }'
consul acl token update -id=00000000-0000-0000-0000-000000000002 -policy-name=keys

# jwt CLAIMS: writes the file `jwt`.
jwt() {
  local signed
  signed=$(printf '{"alg":"RS256","kid":"1"}' | base64url).$(printf '{"iat":%d,%s}' "$(date +%s)" "$1" | base64url)
  echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign issuer.key | base64url)" > jwt
}
login() { CONSUL_HTTP_TOKEN='' at 2 consul login -method=ci -bearer-token-file=jwt -token-sink-file=token -meta=run=7; }
method() {
  consul acl auth-method create -name=ci -type=jwt -max-token-ttl=5m \
    -config='{"JWKSURL": "'"$1"'", "BoundAudiences": ["consul"], "ClaimMappings": {"app": "app"}}'
}
fails 'error checking JWKSURL.*404' method "$CONSUL_HTTP_ADDR/v1/nothing"
method "$CONSUL_HTTP_ADDR/v1/kv/keys?raw"
consul acl binding-rule create -method=ci -selector='"app" in value' \
  -bind-type=templated-policy -bind-name=builtin/service -bind-vars="name=\${value.app}"
jwt '"aud":"consul","app":"Web","sub":"repo:acme/shop"'
eventually login
[ "$(stat -c %a token)" = 600 ]
prints 'builtin/service web' consul acl token read -self -token-file=token
consul services register -token-file=token -name=web
fails 'Permission denied' consul services register -token-file=token -name=db
consul logout -token-file=token
fails 'ACL not found' consul logout -token-file=token
eventually prints 'token created via login .ci "repo:acme/shop".: ."run":"7"' consul history list
fails "doesn't come from a login" consul logout
jwt '"aud":"vault","app":"web"'
fails audience login
jwt '"aud":"consul"'
fails 'no binding rule' login

# Methods survive a restart and a snapshot, also one for a current Consul. Their tokens end with them.
jwt '"aud":"consul","app":"web"'
login
consul snapshot save -for=current current.snap
crash s1
start s1 1 -server
eventually consul acl auth-method update -name=ci -description=builds
consul acl auth-method delete -name=ci
fails 'ACL not found' consul acl token read -self -token-file=token
fails 'ACL not found' login
prints 'never return' consul snapshot restore -foreign -revive-deleted-tokens current.snap
fails 'ACL not found' consul acl token read -self -token-file=token
eventually login
consul acl role create -name=backup -templated-policy=builtin/snapshot-agent
prints 'service "web"' consul acl templated-policy preview -name=builtin/service -var=name:web
