//! Paths without a route, and the reasons for those that a current Consul has (`agent/http_register.go` of 1.21).

use http_server::{Method, Response, StatusCode};

use crate::error::not_found;

/// Each reason with its paths. A path stands for all below it.
const UNSUPPORTED: &[(&str, &[&str])] = &[
    (
        "there is no service mesh",
        &[
            "/v1/agent/connect",
            "/v1/catalog/connect",
            "/v1/catalog/gateway-services",
            "/v1/connect",
            "/v1/discovery-chain",
            "/v1/health/connect",
            "/v1/health/ingress",
            "/v1/internal/federation-state",
            "/v1/internal/federation-states",
            "/v1/internal/service-virtual-ip",
            "/v1/internal/ui/gateway-intentions",
            "/v1/internal/ui/gateway-services-nodes",
            "/v1/internal/ui/metrics-proxy",
            "/v1/internal/ui/service-topology",
        ],
    ),
    ("there are no configuration entries, which belong to the service mesh", &["/v1/config"]),
    (
        "there is no cluster peering; use ?dc for another datacenter",
        &[
            "/v1/exported-services",
            "/v1/internal/ui/exported-services",
            "/v1/peering",
            "/v1/peerings",
        ],
    ),
    (
        "logins with a browser belong to Consul Enterprise; use an auth method of type jwt",
        &["/v1/acl/oidc"],
    ),
    (
        "it belongs to HashiCorp's web interface; /v1/internal/ui/services has the counts",
        &["/v1/internal/ui/catalog-overview"],
    ),
    (
        "it belongs to Consul Enterprise",
        &[
            "/v1/namespace",
            "/v1/namespaces",
            "/v1/operator/area",
            "/v1/operator/audit-hash",
            "/v1/operator/license",
            "/v1/operator/segment",
            "/v1/operator/utilization",
            "/v1/partition",
            "/v1/partitions",
        ],
    ),
    ("this is no Go program; use /v1/agent/profile", &["/debug/pprof"]),
];

/// The response to a path without a route. Reads of unsupported features get 404 too, since clients probe for them.
/// Writes don't, since py-consul takes 404 for a missing object, and raises no error.
pub(super) fn response(method: &Method, path: &[u8]) -> Response {
    let covers =
        |known: &&&str| matches!(path.strip_prefix(known.as_bytes()), Some([] | [b'/', ..]));
    let known =
        UNSUPPORTED.iter().find_map(|(reason, paths)| Some((paths.iter().find(covers)?, reason)));
    not_found(match known {
        Some((path, reason)) => {
            let text = format!("Unsupported endpoint {path}: {reason}");
            if ![Method::GET, Method::HEAD].contains(method) {
                return Response::text(StatusCode::NOT_IMPLEMENTED, text);
            }
            text
        }
        None if path == b"/ui" || path.starts_with(b"/ui/") => {
            "The console is off: start the agent with -ui, or set ui_config.enabled".to_owned()
        }
        None => "Invalid URL path: no such endpoint; /v1/openapi.json lists them".to_owned(),
    })
}
