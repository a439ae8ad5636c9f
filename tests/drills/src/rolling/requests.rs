//! The requests that are sent to each agent, and the normalization of responses for comparison.

use std::net::SocketAddr;

use anyhow::{Context, Result};
use serde_json::Value;

use crate::bench::connection::once;

/// Method, path and body. `{me}` is the agent's name, `{id}` the last returned `ID`, and `{archive}` the last snapshot.
///
/// Requests that stop an agent or never end are left out, and so is a restore of the whole state, which would undo the
/// concurrent writes.
const REQUESTS: &[(&str, &str, &str)] = &[
    ("GET", "/v1/status/leader", ""),
    ("GET", "/v1/status/peers", ""),
    ("PUT", "/v1/kv/t/{me}?flags=7", "blue"),
    ("PUT", "/v1/kv/t/{me}?cas=1", "no"),
    ("GET", "/v1/kv/t/{me}", ""),
    ("GET", "/v1/kv/t/{me}?raw", ""),
    ("GET", "/v1/kv/t/{me}?consistent", ""),
    ("GET", "/v1/kv/t/{me}?index=1&wait=100ms", ""),
    // An agent subscribes to these once all servers allow it.
    ("GET", "/v1/kv/t/{me}?recurse&index=1&wait=100ms", ""),
    ("GET", "/v1/kv/t/{me}?keys&index=999999999&wait=100ms", ""),
    (
        "PUT",
        "/v1/txn",
        r#"[{"KV":{"Verb":"set","Key":"t/{me}/x","Value":"dg=="}},{"KV":{"Verb":"get","Key":"t/{me}"}}]"#,
    ),
    ("PUT", "/v1/txn", r#"[{"KV":{"Verb":"check-index","Key":"t/{me}","Index":1}}]"#),
    ("GET", "/v1/kv/t/{me}?recurse", ""),
    ("GET", "/v1/kv/t/{me}?keys&separator=/", ""),
    ("GET", "/v1/kv/t/none", ""),
    ("GET", "/v1/snapshot?token=root", ""),
    ("PUT", "/v1/snapshot/part?kv-prefix=t/{me}&mode=merge&token=root", "{archive}"),
    ("DELETE", "/v1/kv/t/{me}?recurse", ""),
    ("PUT", "/v1/session/create", r#"{"Name":"{me}","TTL":"60s","Behavior":"delete"}"#),
    ("GET", "/v1/session/info/{id}", ""),
    ("PUT", "/v1/kv/t/{me}/lock?acquire={id}", "held"),
    ("PUT", "/v1/session/renew/{id}", ""),
    ("GET", "/v1/session/node/{me}", ""),
    ("GET", "/v1/session/list", ""),
    ("PUT", "/v1/kv/t/{me}/lock?release={id}", "free"),
    ("PUT", "/v1/session/destroy/{id}", ""),
    ("DELETE", "/v1/kv/t/{me}?recurse", ""),
    ("GET", "/v1/catalog/datacenters", ""),
    ("GET", "/v1/catalog/nodes", ""),
    ("GET", "/v1/catalog/nodes?near=server-2", ""),
    ("GET", "/v1/catalog/services", ""),
    ("GET", "/v1/catalog/service/consul", ""),
    ("GET", "/v1/catalog/node/server-2", ""),
    (
        "PUT",
        "/v1/catalog/register",
        r#"{"Node":"out-{me}","Address":"10.0.0.9","Service":{"Service":"db","Tags":["a"],"Port":1},"Check":{"Name":"alive","Status":"passing"}}"#,
    ),
    ("GET", "/v1/catalog/node/out-{me}", ""),
    ("GET", "/v1/health/service/db?passing", ""),
    ("GET", "/v1/health/node/out-{me}", ""),
    ("GET", "/v1/health/checks/consul", ""),
    ("GET", "/v1/health/state/any", ""),
    ("POST", "/v1/query", r#"{"Name":"q-{me}","Service":{"Service":"db","OnlyPassing":true}}"#),
    ("GET", "/v1/query/{id}", ""),
    ("GET", "/v1/query/q-{me}/execute", ""),
    ("GET", "/v1/query/q-{me}/explain", ""),
    ("GET", "/v1/query?token=root", ""),
    ("PUT", "/v1/query/{id}", r#"{"Name":"q-{me}","Service":{"Service":"db","Tags":["b"]}}"#),
    ("DELETE", "/v1/query/{id}", ""),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"out-{me}"}"#),
    (
        "PUT",
        "/v1/acl/create?token=root",
        r#"{"Name":"{me}","Rules":"key \"\" { policy = \"read\" }"}"#,
    ),
    ("GET", "/v1/acl/info/{id}", ""),
    ("GET", "/v1/kv/t/none?token={id}", ""),
    ("PUT", "/v1/kv/t/none?token={id}", "no"),
    ("PUT", "/v1/acl/clone/{id}?token=root", ""),
    ("PUT", "/v1/acl/update?token=root", r#"{"ID":"{id}","Name":"{me}","Type":"client"}"#),
    ("GET", "/v1/acl/list?token=root", ""),
    ("PUT", "/v1/acl/destroy/{id}?token=root", ""),
    ("GET", "/v1/acl/replication", ""),
    ("PUT", "/v1/event/fire/deploy?node=none", "v2"),
    ("GET", "/v1/event/list?name=none", ""),
    ("GET", "/v1/coordinate/datacenters", ""),
    ("GET", "/v1/coordinate/nodes", ""),
    ("PUT", "/v1/agent/service/register", r#"{"Name":"web-{me}","Port":80,"Check":{"TTL":"60s"}}"#),
    ("PUT", "/v1/agent/check/pass/service:web-{me}?note=fine", ""),
    ("PUT", "/v1/agent/check/register", r#"{"Name":"mem","TTL":"60s"}"#),
    ("PUT", "/v1/agent/check/warn/mem?note=half", ""),
    ("PUT", "/v1/agent/check/fail/mem", ""),
    ("PUT", "/v1/agent/check/update/mem", r#"{"Status":"passing","Output":"free"}"#),
    ("GET", "/v1/agent/services", ""),
    ("GET", "/v1/agent/checks", ""),
    ("GET", "/v1/health/service/web-{me}?passing", ""),
    ("PUT", "/v1/agent/service/maintenance/web-{me}?enable=true", ""),
    ("GET", "/v1/health/checks/web-{me}", ""),
    ("PUT", "/v1/agent/service/deregister/web-{me}", ""),
    ("PUT", "/v1/agent/check/deregister/mem", ""),
    ("PUT", "/v1/agent/maintenance?enable=true&reason=x", ""),
    ("GET", "/v1/health/node/{me}", ""),
    ("PUT", "/v1/agent/maintenance?enable=false", ""),
    ("GET", "/v1/agent/self", ""),
    ("GET", "/v1/agent/metrics", ""),
    ("GET", "/v1/agent/members", ""),
    ("PUT", "/v1/agent/join/127.0.0.2", ""),
    ("PUT", "/v1/agent/reload", ""),
    ("GET", "/v1/operator/raft/configuration?token=root", ""),
    ("DELETE", "/v1/operator/raft/peer?address=10.9.9.9:1&token=root", ""),
    ("GET", "/v1/operator/keyring?token=root", ""),
    ("POST", "/v1/operator/keyring?token=root", r#"{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}"#),
    ("PUT", "/v1/operator/keyring?token=root", r#"{"Key":"pUqJrVyVRj5jsiYEkM/tFQ=="}"#),
    ("DELETE", "/v1/operator/keyring?token=root", r#"{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}"#),
];

/// Fields whose values change over time.
const CHANGING: &[&str] = &[
    "CreateIndex",
    "ModifyIndex",
    "LockIndex",
    "Index",
    "Leader",
    "TTLLeft",
    "Vec",
    "Error",
    "Adjustment",
    "Height",
    "Coord",
    "Stats",
    "Timestamp",
    "Gauges",
    "Points",
    "Counters",
    "Samples",
];

/// A request and its normalized response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Exchange {
    pub(super) request: String,
    pub(super) response: String,
}

/// Sends all requests to an agent.
///
/// A GET whose response isn't the `expected` one is repeated while `pause` returns true, because the catalog follows an
/// agent's changes with a delay.
pub(super) fn send_all(
    name: &str,
    address: SocketAddr,
    expected: &[Exchange],
    mut pause: impl FnMut() -> bool,
) -> Result<Vec<Exchange>> {
    let (mut id, mut archive) = (String::new(), Vec::new());
    let mut exchanges = Vec::with_capacity(REQUESTS.len());
    for (at, (method, path, body)) in REQUESTS.iter().enumerate() {
        let fill = |text: &str| text.replace("{me}", name).replace("{id}", &id);
        let (path, text) = (fill(path), fill(body));
        let sent = if *body == "{archive}" { &archive } else { text.as_bytes() };
        let expected = expected.get(at);
        let (status, body) = loop {
            let response = once(address, method, &path, sent)?;
            let status = response.status;
            let body = response.into_body().with_context(|| format!("{method} {path}"))?;
            let normalized = normalize_response(status, &body);
            let is_expected = expected.is_none_or(|expected| expected.response == normalized);
            if is_expected || *method != "GET" || !pause() {
                break (status, body);
            }
        };
        match serde_json::from_slice::<Value>(&body) {
            Ok(value) => {
                let found = value["ID"].as_str().or_else(|| value[0]["ID"].as_str());
                if let Some(found) = found.filter(|_| *method != "GET") {
                    found.clone_into(&mut id);
                }
            }
            Err(_) if path.starts_with("/v1/snapshot?") => archive.clone_from(&body),
            Err(_) => {}
        }
        let (_, request, _) = REQUESTS[at];
        exchanges.push(Exchange {
            request: format!("{method} {request}"),
            response: normalize_response(status, &body),
        });
    }
    Ok(exchanges)
}

/// Removes ids, changing fields and the numbers in names and addresses, and sorts and deduplicates lists.
fn normalize_response(status: u16, body: &[u8]) -> String {
    let body = match serde_json::from_slice::<Value>(body) {
        Ok(value) => normalize(value).to_string(),
        Err(_) if body.starts_with(&[0x1f, 0x8b]) => "an archive".to_owned(),
        Err(_) => normalize_text(&String::from_utf8_lossy(body)),
    };
    format!("{status} {body}")
}

fn normalize(value: Value) -> Value {
    match value {
        Value::Object(mut fields) => {
            // The WAN pool grows with each upgraded server, so what counts is whether all its members have a key.
            if fields.get("WAN") == Some(&Value::Bool(true))
                && let Some(members) = fields.remove("NumNodes")
                && let Some(Value::Object(keys)) = fields.get_mut("Keys")
            {
                keys.values_mut().for_each(|count| *count = Value::Bool(*count == members));
            }
            // Nodes send their coordinates at different times.
            let is_coordinate = fields.contains_key("Coord");
            let fields = fields.into_iter().map(|(key, value)| {
                let is_changing =
                    CHANGING.contains(&key.as_str()) || (is_coordinate && key == "Node");
                let value = if is_changing { Value::Null } else { normalize(value) };
                (normalize_text(&key), value)
            });
            Value::Object(fields.collect())
        }
        Value::Array(values) => {
            let mut values: Vec<Value> = values.into_iter().map(normalize).collect();
            values.sort_by_key(Value::to_string);
            values.dedup();
            Value::Array(values)
        }
        Value::String(text) => Value::String(normalize_text(&text)),
        other => other,
    }
}

/// Removes ids and the numbers of agents, addresses and indexes.
fn normalize_text(text: &str) -> String {
    let words = text.split_inclusive(|c: char| !c.is_ascii_hexdigit() && c != '-');
    let words = words.map(|word| {
        let hyphens = word.match_indices('-').map(|(at, _)| at);
        let is_id = word.len() >= 36 && hyphens.eq([8, 13, 18, 23]);
        if is_id { "<id>" } else { word }
    });
    // Each hop adds this prefix, and a client agent may send its request to the leader or to a follower.
    let text = words.collect::<String>();
    let mut text = text.replace("rpc error: rpc error: ", "rpc error: ");
    for before in ["server-", "client-", "127.0.0.", "modify index "] {
        let mut parts = text.split(before);
        let mut normalized = parts.next().unwrap_or_default().to_owned();
        for part in parts {
            normalized.push_str(before);
            normalized.push_str(part.trim_start_matches(|c: char| c.is_ascii_digit()));
        }
        text = normalized;
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_of_two_agents_are_equal_after_normalization() {
        let response = |id: u32, number: u32, value: &str| {
            let body = format!(
                r#"[{{"ID":"{id:08}-f2ab-4d0a-9d5b-2f7e7c8a1b02","Index":{number},"Node":"server-{number}"}},{{"Value":"{value}"}}]"#
            );
            normalize_response(200, body.as_bytes())
        };
        assert_eq!(response(1, 3, "a"), response(2, 4, "a"));
        assert_ne!(response(1, 3, "a"), response(1, 3, "b"));
        assert_eq!(normalize_text("from 127.0.0.3:8300, a-b"), "from 127.0.0.:8300, a-b");
    }
}
