# All agents.
datacenter         = "dc1"
primary_datacenter = "dc1"
data_dir           = "data"
encrypt            = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8="
alt_domain         = "example.internal"

tls {
  defaults {
    ca_file         = "certs/consul-agent-ca.pem"
    cert_file       = "certs/agent.pem"
    key_file        = "certs/agent-key.pem"
    tls_min_version = "TLSv1_2"
    verify_incoming = true
    verify_outgoing = true
  }
  internal_rpc {
    verify_server_hostname = true
  }
  https {
    verify_incoming = false
  }
  grpc {
    verify_incoming = false
  }
}

acl = {
  enabled                  = true
  default_policy           = "deny"
  down_policy              = "extend-cache"
  enable_token_persistence = true
  tokens {
    agent = "11111111-2222-4333-8444-555555555555"
  }
}

connect {
  enabled = true
}

ports {
  grpc_tls = 8503
}

telemetry {
  prometheus_retention_time = "60s"
  disable_hostname          = true
}
