# shellcheck shell=bash

# Asserts that some server has logged what the unenforced policy would deny.
is_reported() {
  local server
  for server in s1 s2 s3; do on "$server" 'journalctl -u consul'; done |
    grep 'policy "no-payments" would deny write on key "shop/payments/provider"'
}

# Asserts that the old secret is refused, and that the new one has the same rights.
old_token_is_replaced() {
  on s1 'eventually fails "ACL not found" consul kv get -token-file=shop.token shop/theme'
  on web1 'eventually prints winter consul kv get shop/theme'
  on web1 'fails "Permission denied" consul kv get shop/payments/provider'
  on web1 'eventually prints "^shop$" consul catalog services'
}
