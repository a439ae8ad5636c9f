# shellcheck shell=bash
# The issuer of JWTs is a key in the directory that all machines share.

make_issuer() {
  on s1 'openssl genrsa -out /mnt/issuer.key 2048; openssl rsa -in /mnt/issuer.key -pubout -out issuer.pem'
  issue_jwt acme/shop
}

# issue_jwt REPOSITORY: writes the file `jwt` on web1.
issue_jwt() { on web1 "signed_jwt $1 > jwt"; }

signed_jwt() {
  local claims signed
  claims=$(jq -cn --arg repository "$1" \
    '{iss: "https://ci.example", aud: "consul", sub: "repo:\($repository)", $repository, exp: (now + 3600 | floor), iat: (now | floor)}')
  signed=$(printf '{"alg":"RS256"}' | base64url).$(printf %s "$claims" | base64url)
  echo "$signed.$(printf %s "$signed" | openssl dgst -sha256 -sign /mnt/issuer.key | base64url)"
}

base64url() { openssl base64 -A | tr '+/' '-_' | tr -d '='; }

other_repository_is_refused() {
  issue_jwt acme/blog
  on web1 'fails "403 .Permission denied: no binding rule of auth method .ci. grants anything to this login" \
    consul login -method=ci -bearer-token-file=jwt -token-sink-file=consul.token'
}
