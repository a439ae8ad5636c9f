//! The query parameters of the requests that delete or replace.
//!
//! Such a request is refused if it has a parameter or a value that its endpoint doesn't understand. Without the
//! condition in `?dry-run` or `?case=7`, it would destroy what the client meant to keep.

use http_server::Response;

use super::query_string::QueryString;
use crate::error::bad_request;

/// The parameters that clients add to any request. Some send all options of a read with a write.
const GENERAL: &str = "dc datacenter token pretty ns partition peer sameness-group relay-factor stale consistent leader \
    max_stale cached index wait hash near node-meta filter local-only merge-central-config connect global raw";

/// The parameters that are true without a value.
const SWITCHES: &str = "recurse prune wan report replace-existing-checks reset-changed-checks \
    keep-join-token revoke-join-token large";

/// The routes that delete or replace, with their own parameters. Those of history and snapshots check theirs themselves.
const ROUTES: &[(&str, &str, &str)] = &[
    ("PUT", "/v1/kv/", "flags cas acquire release"),
    ("DELETE", "/v1/kv/", "recurse cas"),
    ("PUT", "/v1/txn", "large"),
    ("ANY", "/v1/catalog/register", ""),
    ("ANY", "/v1/catalog/deregister", ""),
    ("PUT", "/v1/session/destroy/", ""),
    ("PUT", "/v1/query/", ""),
    ("DELETE", "/v1/query/", ""),
    ("PUT", "/v1/acl/create", ""),
    ("PUT", "/v1/acl/update", ""),
    ("PUT", "/v1/acl/destroy/", ""),
    ("PUT", "/v1/acl/token/", ""),
    ("DELETE", "/v1/acl/token/", ""),
    ("PUT", "/v1/acl/policy/", ""),
    ("DELETE", "/v1/acl/policy/", ""),
    ("PUT", "/v1/acl/role/", ""),
    ("DELETE", "/v1/acl/role/", ""),
    ("PUT", "/v1/acl/auth-method/", ""),
    ("DELETE", "/v1/acl/auth-method/", ""),
    ("PUT", "/v1/acl/binding-rule/", ""),
    ("DELETE", "/v1/acl/binding-rule/", ""),
    ("POST", "/v1/acl/logout", ""),
    ("PUT", "/v1/acl/replication/accept-loss", ""),
    ("PUT", "/v1/agent/token/", ""),
    ("ANY", "/v1/agent/force-leave/", "prune wan"),
    ("PUT", "/v1/agent/leave", ""),
    ("PUT", "/v1/agent/reload", "report"),
    ("ANY", "/v1/agent/check/register", ""),
    ("ANY", "/v1/agent/check/deregister/", ""),
    ("ANY", "/v1/agent/service/register", "replace-existing-checks reset-changed-checks report"),
    ("ANY", "/v1/agent/service/deregister/", "report"),
    ("PUT", "/v1/agent/service/maintenance/", "enable reason"),
    ("PUT", "/v1/agent/maintenance", "enable reason"),
    ("DELETE", "/v1/operator/raft/peer", "address id"),
    ("PUT", "/v1/operator/autopilot/configuration", "cas"),
    ("PUT", "/v1/operator/authority/rotate", ""),
    ("DELETE", "/v1/operator/authority/node/", "keep-join-token revoke-join-token"),
    ("PUT", "/v1/operator/authority/token/admin", ""),
    ("PUT", "/v1/operator/authority/token/replication/", ""),
    ("DELETE", "/v1/operator/join-token/", ""),
    ("PUT", "/v1/operator/join-addresses", ""),
    ("PUT", "/v1/operator/backup", ""),
    ("PUT", "/v1/operator/generation/keep", "id"),
    ("PUT", "/v1/operator/limits", ""),
    ("PUT", "/v1/operator/recovery", ""),
    ("PUT", "/v1/operator/recovery/acknowledge", ""),
    ("PUT", "/v1/operator/upgrade/finish", ""),
    ("PUT", "/v1/operator/keyring", ""),
    ("DELETE", "/v1/operator/keyring", ""),
    ("DELETE", "/v1/operator/replication", "target_prefix"),
    ("POST", "/v1/operator/replication/accept-deletions", "target_prefix"),
];

/// Refuses what the route with this method and path doesn't understand, if it deletes or replaces.
pub(crate) fn check(query: &QueryString<'_>, route: (&str, &str)) -> Result<(), Response> {
    for (name, value) in query.iter() {
        let Some((.., own)) = ROUTES.iter().find(|it| (it.0, it.1) == route) else { break };
        let find = |list: &'static str| list.split_whitespace().find(|it| it.as_bytes() == name);
        let Some(name) = find(own).or_else(|| find("dc")) else {
            if find(GENERAL).is_some() {
                continue;
            }
            return Err(unknown(name, &Vec::from_iter(own.split_whitespace())));
        };
        if query.get(name) != Some(value) {
            return Err(bad_request(format!("Cannot specify ?{name} twice")));
        }
        let is_bool = str::from_utf8(value).ok().and_then(gocompat::strconv::parse_bool).is_some();
        if find(SWITCHES).is_some() && !value.is_empty() && !is_bool {
            let value = value.escape_ascii();
            return Err(bad_request(format!("Invalid ?{name}={value}: expected true or false")));
        }
    }
    Ok(())
}

/// Returns the refusal of a parameter by an endpoint that takes the `known` ones.
pub(crate) fn unknown(name: &[u8], known: &[&str]) -> Response {
    let (name, known) = (name.escape_ascii(), known.join(", "));
    let known = if known.is_empty() { "none of its own" } else { &known };
    bad_request(format!("Unknown query parameter \"{name}\": this endpoint takes {known}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_row_is_a_route_and_each_deletion_has_a_row() {
        let listed = Vec::from_iter(ROUTES.iter().map(|it| (it.0, it.1)));
        for row in &listed {
            assert!(crate::endpoints().any(|route| route == *row), "{row:?}");
        }
        for route in crate::endpoints().filter(|(method, _)| *method == "DELETE") {
            assert!(listed.contains(&route), "{route:?}");
        }
    }
}
