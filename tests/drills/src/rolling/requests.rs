//! The sweep of endpoints through an agent, and the normalization of its responses for comparison.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Agent, TIMEOUT, retry};
use serde_json::Value;

/// How long a GET with an unexpected response is repeated, because the catalog follows an agent's changes with a delay.
const SETTLING: Duration = Duration::from_secs(20);

/// Method, path and body. `{me}` is the agent's name, `{id}` the last returned id, and `{archive}` the last snapshot.
/// In place of a body, a GET has a text for which it waits.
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
    ("GET", "/v1/snapshot", ""),
    ("PUT", "/v1/snapshot/part?kv-prefix=t/{me}&mode=merge", "{archive}"),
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
    ("GET", "/v1/catalog/nodes?near=s0", ""),
    ("GET", "/v1/catalog/services", ""),
    ("GET", "/v1/catalog/service/consul", ""),
    ("GET", "/v1/catalog/node/s0", ""),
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
    ("GET", "/v1/query", ""),
    ("PUT", "/v1/query/{id}", r#"{"Name":"q-{me}","Service":{"Service":"db","Tags":["b"]}}"#),
    ("DELETE", "/v1/query/{id}", ""),
    ("PUT", "/v1/catalog/deregister", r#"{"Node":"out-{me}"}"#),
    ("PUT", "/v1/acl/policy", r#"{"Name":"{me}","Rules":"key_prefix \"\" { policy = \"read\" }"}"#),
    ("GET", "/v1/acl/policies", ""),
    ("DELETE", "/v1/acl/policy/{id}", ""),
    ("PUT", "/v1/acl/token", r#"{"Description":"{me}","Policies":[{"Name":"keys"}]}"#),
    ("GET", "/v1/acl/token/{id}", ""),
    ("PUT", "/v1/acl/token/{id}", r#"{"Description":"{me}"}"#),
    ("DELETE", "/v1/acl/token/{id}", ""),
    ("GET", "/v1/acl/replication", ""),
    ("PUT", "/v1/event/fire/deploy?node=none", "v2"),
    ("GET", "/v1/event/list?name=none", ""),
    ("GET", "/v1/coordinate/datacenters", ""),
    ("GET", "/v1/coordinate/nodes", "Coord"),
    ("PUT", "/v1/agent/service/register", r#"{"Name":"web-{me}","Port":80,"Check":{"TTL":"60s"}}"#),
    ("PUT", "/v1/agent/check/pass/service:web-{me}?note=fine", ""),
    ("PUT", "/v1/agent/check/register", r#"{"Name":"mem","TTL":"60s"}"#),
    ("PUT", "/v1/agent/check/warn/mem?note=half", ""),
    ("PUT", "/v1/agent/check/fail/mem", ""),
    ("PUT", "/v1/agent/check/update/mem", r#"{"Status":"passing","Output":"free"}"#),
    ("GET", "/v1/agent/services", ""),
    ("GET", "/v1/agent/checks", ""),
    ("GET", "/v1/health/service/web-{me}?passing", "fine"),
    ("PUT", "/v1/agent/service/maintenance/web-{me}?enable=true", ""),
    ("GET", "/v1/health/checks/web-{me}", "_service_maintenance"),
    ("PUT", "/v1/agent/service/deregister/web-{me}", ""),
    ("PUT", "/v1/agent/check/deregister/mem", ""),
    ("PUT", "/v1/agent/maintenance?enable=true&reason=x", ""),
    ("GET", "/v1/health/node/{me}", "_node_maintenance"),
    ("PUT", "/v1/agent/maintenance?enable=false", ""),
    ("GET", "/v1/agent/self", ""),
    ("GET", "/v1/agent/metrics", ""),
    ("GET", "/v1/agent/members", ""),
    ("PUT", "/v1/agent/join/127.0.0.1", ""),
    ("PUT", "/v1/agent/reload", ""),
    ("GET", "/v1/operator/raft/configuration", ""),
    ("DELETE", "/v1/operator/raft/peer?address=10.9.9.9:1", ""),
    ("GET", "/v1/operator/keyring", ""),
    ("POST", "/v1/operator/keyring", r#"{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}"#),
    ("DELETE", "/v1/operator/keyring", r#"{"Key":"AAAAAAAAAAAAAAAAAAAAAA=="}"#),
];

/// Fields whose values change over time.
const CHANGING: &[&str] = &[
    "CreateIndex",
    "ModifyIndex",
    "LockIndex",
    "LastIndex",
    "Index",
    "CreateTime",
    "Hash",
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
    "Coordinates",
];

/// The service that moves with the leadership.
const BACKUP: &str = "consul-backup";

/// The normalized responses of one agent to [`REQUESTS`].
pub(super) type Responses = Vec<String>;

/// Sends all requests to an agent. A GET is repeated for a while if there are `known` responses, and it gets another.
pub(super) fn sweep(agent: &Agent, known: &[Responses]) -> Result<Responses> {
    let (mut id, mut archive, mut responses) = (String::new(), Vec::new(), Vec::new());
    for (at, (method, path, body)) in REQUESTS.iter().enumerate() {
        let fill = |text: &str| text.replace("{me}", &agent.spec.name).replace("{id}", &id);
        let (path, text) = (fill(path), fill(body));
        let sent = match (*method, *body) {
            ("GET", _) => &[],
            (_, "{archive}") => &archive[..],
            _ => text.as_bytes(),
        };
        let send = || agent.connect()?.request(method, &path, sent, TIMEOUT);
        let send_until_known = || {
            let response = send()?;
            let normalized = normalize_response(response.status, &response.body);
            let is_known = known.is_empty() || known.iter().any(|it| it[at] == normalized);
            ensure!(is_known && normalized.contains(&text), "it differs");
            Ok(response)
        };
        let may_lag = *method == "GET";
        let settled = may_lag.then(|| retry(SETTLING, &path, send_until_known).ok()).flatten();
        let response = settled.map_or_else(send, Ok);
        let response =
            response.with_context(|| format!("{method} {path} at {}", agent.spec.name))?;
        responses.push(normalize_response(response.status, &response.body));
        let json = response.json();
        let found = json["AccessorID"].as_str().or(json["ID"].as_str()).or(json[0]["ID"].as_str());
        if let Some(found) = found.filter(|_| *method != "GET") {
            found.clone_into(&mut id);
        } else if path == "/v1/snapshot" {
            archive = response.body;
        }
    }
    Ok(responses)
}

/// Checks that each response is one of the `known` ones, and has the status of the first of them.
pub(super) fn compare(responses: &Responses, known: &[Responses]) -> Result<()> {
    let mut differences = Vec::new();
    for (at, ((method, path, _), response)) in REQUESTS.iter().zip(responses).enumerate() {
        let expected = Vec::from_iter(known.iter().map(|it| it[at].as_str()));
        if !expected.contains(&response.as_str()) || response[..3] != expected[0][..3] {
            let expected = expected.join("\n  or: ");
            differences.push(format!("{method} {path}: {response}\n  expected: {expected}"));
        }
    }
    ensure!(differences.is_empty(), "{}", differences.join("\n"));
    Ok(())
}

/// Removes ids, changing fields and the numbers in addresses, and sorts and deduplicates lists.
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
        Value::Object(fields) => {
            // Nodes send their coordinates at different times, and the tags of a member name its release.
            let (is_coordinate, is_member) =
                (fields.contains_key("Coord"), fields.contains_key("DelegateCur"));
            // Only after the last step does a restore say what it has changed.
            let is_restore = fields.contains_key("Skipped");
            let is_new = |key: &str| is_restore && ["Index", "Changes", "CanUndo"].contains(&key);
            let fields = fields.into_iter().filter(|(key, _)| key != BACKUP && !is_new(key));
            let fields = fields.map(|(key, value)| {
                let is_changing = CHANGING.contains(&key.as_str())
                    || (is_coordinate && key == "Node")
                    || (is_member && key == "Tags");
                let value = if is_changing { Value::Null } else { normalize(value) };
                (normalize_text(&key), value)
            });
            Value::Object(fields.collect())
        }
        Value::Array(values) => {
            // An agent forgets failed members when it restarts.
            let is_failed = |it: &Value| it["DelegateCur"].is_number() && it["Status"] == 4;
            let values =
                values.into_iter().filter(|it| it["ServiceID"] != BACKUP && !is_failed(it));
            let mut values: Vec<Value> = values.map(normalize).collect();
            values.sort_by_key(Value::to_string);
            values.dedup();
            Value::Array(values)
        }
        Value::String(text) => Value::String(normalize_text(&text)),
        other => other,
    }
}

/// Removes ids, gossip keys, and the numbers of addresses and indexes.
fn normalize_text(text: &str) -> String {
    if text.len() == 44 && text.ends_with('=') {
        return "<gossip key>".to_owned();
    }
    let words = text.split_inclusive(|c: char| !c.is_ascii_hexdigit() && c != '-');
    let words = words.map(|word| {
        let hyphens = word.match_indices('-').map(|(at, _)| at);
        let is_id = word.len() >= 36 && hyphens.eq([8, 13, 18, 23]);
        if is_id { "<id>" } else { word }
    });
    // Each hop adds this prefix, and the hops depend on which server leads.
    let text = words.collect::<String>();
    let mut text = text.replace("rpc error: ", "");
    for before in ["127.0.0.", "modify index "] {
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
    fn two_responses_are_equal_after_normalization() {
        let response = |id: u32, number: u32, value: &str| {
            let body = format!(
                r#"[{{"ID":"{id:08}-f2ab-4d0a-9d5b-2f7e7c8a1b02","Index":{number},"Address":"127.0.0.{number}"}},{{"Value":"{value}"}}]"#
            );
            normalize_response(200, body.as_bytes())
        };
        assert_eq!(response(1, 3, "a"), response(2, 4, "a"));
        assert_ne!(response(1, 3, "a"), response(1, 3, "b"));
        assert_eq!(normalize_text("from 127.0.0.3:8300, a-b"), "from 127.0.0.:8300, a-b");
    }
}
