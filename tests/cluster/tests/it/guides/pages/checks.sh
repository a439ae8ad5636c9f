# shellcheck shell=bash
# shellcheck disable=SC2016 # The backticks are the fences of a page.
# The hidden steps of "Register a service".

srv_records() { dig +short @127.0.0.1 -p 8600 web.service.consul SRV; }

# The page's file registers its service, here under another id, with the token that it has.
check_service_file() {
  sed -n '/^```hcl/,/^```$/{/^```/!p}' "$REPOSITORY/docs/guides/checks.md" |
    sed "s/the content of service.token/$CONSUL_HTTP_TOKEN/; s/^service {/&\n  id = \"from-file\"/" > /etc/consul.d/web.hcl
  systemctl reload consul
  eventually prints from-file web_instances
  rm /etc/consul.d/web.hcl
  systemctl reload consul
  eventually lacks from-file web_instances
}

web_instances() { curl -fsS -H "X-Consul-Token: $CONSUL_HTTP_TOKEN" localhost:8500/v1/catalog/service/web; }
