server           = true
bootstrap_expect = 3

ui_config {
  enabled = true
}

performance {
  raft_multiplier = 1
}

acl {
  tokens {
    initial_management = "11111111-2222-4333-8444-555555555555"
  }
}
