server                     = false
enable_local_script_checks = true

acl {
  tokens {
    dns                              = "11111111-2222-4333-8444-555555555555"
    config_file_service_registration = "11111111-2222-4333-8444-555555555555"
  }
}

service {
  name = "web"
  port = 8080
  tags = ["v1"]

  meta {
    team = "shop"
  }

  check {
    args     = ["true"]
    interval = "1s"
  }
}

service {
  name = "db"
  port = 5432

  checks = [
    {
      ttl    = "1h"
      status = "passing"
    },
  ]
}
