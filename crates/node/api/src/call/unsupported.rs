//! Parameters and headers that a current Consul acts on and this program doesn't.
//!
//! They are refused by name, unless the response is correct without them. `parameters.rs` is about names that no Consul knows.

use std::sync::atomic::Ordering;

use http_server::Response;

use crate::call::Call;
use crate::error::bad_request;
use crate::state::HARMLESS_PARAMETERS;

/// The prefixes of the paths whose handlers apply `?filter`. So does `/v1/query`, but nothing below it.
const FILTERED_PATHS: [&str; 13] = [
    "/v1/catalog/node",
    "/v1/catalog/service",
    "/v1/health/",
    "/v1/agent/services",
    "/v1/agent/checks",
    "/v1/agent/members",
    "/v1/session/list",
    "/v1/session/node/",
    "/v1/acl/list",
    "/v1/acl/tokens",
    "/v1/acl/policies",
    "/v1/acl/roles",
    "/v1/event/list",
];

/// The headers that stand for a parameter.
const HEADERS: [(&str, &str); 2] =
    [("X-Consul-Namespace", "ns"), ("X-Consul-Partition", "partition")];

/// The parameters without effect, each with the prefix of its paths and the reason.
const HARMLESS: [(&str, &str, &str); HARMLESS_PARAMETERS] = [
    ("merge-central-config", "/", "there are no configuration entries"),
    // A current Consul documents these and ignores them.
    ("node", "/v1/event/list", "select events with ?name or ?filter"),
    ("service", "/v1/event/list", "select events with ?name or ?filter"),
    ("tag", "/v1/event/list", "select events with ?name or ?filter"),
];

/// Refuses a request for this path that asks for something unsupported.
pub(crate) fn check(call: &Call<'_>, path: &[u8]) -> Result<(), Response> {
    for (name, value) in call.query.iter() {
        if let Some(reason) = refusal(path, name, value) {
            return Err(bad_request(format!(
                "Unsupported query parameter \"{}\": {reason}",
                name.escape_ascii()
            )));
        }
    }
    for (name, value) in call.request.headers() {
        if let Some((header, parameter)) =
            HEADERS.iter().find(|known| known.0.as_bytes().eq_ignore_ascii_case(name))
            && let Some(reason) = refusal(path, parameter.as_bytes(), value)
        {
            return Err(bad_request(format!("Unsupported header {header}: {reason}")));
        }
    }
    if call.query.all("filter").count() > 1 {
        return Err(bad_request("Cannot specify ?filter twice; join the expressions with 'and'"));
    }
    for ((name, prefix, reason), is_logged) in HARMLESS.iter().zip(&call.api.logged_parameters) {
        if path.starts_with(prefix.as_bytes())
            && call.query.has(name)
            && !is_logged.swap(true, Ordering::Relaxed)
        {
            tracing::info!("the query parameter {name:?} has no effect: {reason}");
        }
    }
    Ok(())
}

/// Returns why a parameter is refused, if it is.
fn refusal(path: &[u8], name: &[u8], value: &[u8]) -> Option<&'static str> {
    let is_below = |prefix: &str| path.starts_with(prefix.as_bytes());
    Some(match name {
        _ if value.is_empty() => return None,
        b"authmethod-ns" if value != b"default" => "there are no namespaces; omit it",
        b"ns" if value != b"default" => "there are no namespaces; omit it or use \"default\"",
        b"partition" if value != b"default" => {
            "there are no admin partitions; omit it or use \"default\""
        }
        b"peer" | b"sameness-group" => {
            "there is no cluster peering; use ?dc for another datacenter"
        }
        b"segment" if value != b"_all" => "there are no network segments; omit it",
        b"connect" if is_below("/v1/query/") && !is_false(value) => "there is no service mesh",
        b"filter" if path != b"/v1/query" && !FILTERED_PATHS.into_iter().any(is_below) => {
            "only lists of the catalog, members, sessions, ACLs, queries and events can be filtered"
        }
        _ => return None,
    })
}

/// Whether Go reads the value of a parameter as `false`.
pub(crate) fn is_false(value: &[u8]) -> bool {
    str::from_utf8(value).ok().and_then(gocompat::strconv::parse_bool) == Some(false)
}
