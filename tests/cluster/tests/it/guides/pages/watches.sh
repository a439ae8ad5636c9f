# shellcheck shell=bash
# The hidden steps of "React to changes".

# The agent posts the value that the key has, and then the next one.
check_posts() {
  on web1 "eventually prints 'POST /settings .*$(printf red | base64)' journalctl -u app-8080"
  on s1 'consul kv put shop/color black'
  on web1 "eventually prints 'POST /settings .*$(printf black | base64)' journalctl -u app-8080"
}
