# shellcheck shell=bash

# console_has_token DESCRIPTION: opens the link of `consul ui` as a browser does, and asserts whose token it uses.
console_has_token() {
  local address
  eventually prints '^http://' background_output
  curl -fsS -c cookies -o /dev/null "$(background_output | grep -m1 '^http://')"
  eventually prints 'has the console at' background_output
  address=$(background_output | sed -n 's/.*has the console at //p')
  prints '<title>' curl -fsS --compressed -b cookies "$address"
  fails 403 curl -fsS "${address%ui/}v1/acl/token/self"
  prints "\"Description\":\"$1" curl -fsS -b cookies "${address%ui/}v1/acl/token/self"
}
