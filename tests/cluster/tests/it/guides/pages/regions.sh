# shellcheck shell=bash

# has_zones ZONE...: the catalog has s1, s2 and s3 in these zones.
has_zones() {
  [ "$(curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" localhost:8500/v1/catalog/nodes | jq -r 'map(.Locality.Zone) | join(" ")')" = "$*" ]
}
