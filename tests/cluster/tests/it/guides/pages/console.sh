# shellcheck shell=bash

# console_has_token DESCRIPTION: opens the link of `consul ui` as a browser does, and asserts whose token it uses.
console_has_token() {
  local link origin
  eventually prints '^http://' background_output
  link=$(background_output | grep -m1 '^http://')
  origin=$(cut -d/ -f1-3 <<< "$link")
  fails 403 curl -fsS "$origin/v1/acl/token/self"
  curl -fsSL -c cookies -o /dev/null "$link"
  prints '<title>' curl -fsS --compressed -b cookies "$origin/ui/"
  prints "\"Description\":\"$1" curl -fsS -b cookies "$origin/v1/acl/token/self"
}
