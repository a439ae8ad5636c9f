//! Keys of later Consul releases that are rejected, because ignoring them would silently leave a
//! requested feature off.
//!
//! Keys that are safe to ignore are marked as such in [`super::keys`].

use serde_json::Value;

/// A rule that rejects a key if `applies` is true for its value.
struct Rule {
    key: &'static str,
    applies: fn(&Value) -> bool,
    /// This program's behaviour, or the key to set instead.
    hint: &'static str,
}

const fn rule(key: &'static str, applies: fn(&Value) -> bool, hint: &'static str) -> Rule {
    Rule { key, applies, hint }
}

const RULES: &[Rule] = &[
    rule("audit", is_enabled, "requests are not audited"),
    rule("auto_config", is_enabled, "use local configuration files"),
    rule(
        "auto_encrypt",
        is_set,
        "give each agent its certificate with ca_file, cert_file and key_file",
    ),
    rule("enable_agent_tls_for_checks", is_true, "checks present no certificate"),
    rule("encrypt_verify_incoming", is_false, GOSSIP),
    rule("encrypt_verify_outgoing", is_false, GOSSIP),
    rule("non_voting_server", is_true, "every server votes"),
    rule("partition", is_not_default, "there is only the default partition"),
    rule("read_replica", is_true, "every server votes"),
    rule("segment", is_set, "there are no network segments"),
    rule("segments", is_set, "there are no network segments"),
    rule("tls_cipher_suites", is_set, "cipher suites are not configurable"),
    rule("acl.tokens.managed_service_provider", is_set, "create a token with a policy"),
    rule("tls.defaults.tls_cipher_suites", is_set, "cipher suites are not configurable"),
    rule("tls.internal_rpc.tls_cipher_suites", is_set, "cipher suites are not configurable"),
    rule("tls.https.tls_cipher_suites", is_set, "cipher suites are not configurable"),
    rule("serf_lan_allowed_cidrs", is_set, "restrict gossip with a firewall and a gossip key"),
    rule("serf_wan_allowed_cidrs", is_set, "restrict gossip with a firewall and a gossip key"),
];

const GOSSIP: &str = "with a key, gossip is always encrypted and verified";

/// Returns an error message if this value of the key requests an unsupported feature.
pub(super) fn error_for(path: &str, value: &Value) -> Option<String> {
    let found = RULES.iter().find(|rule| rule.key == path)?;
    (found.applies)(value)
        .then(|| format!("{path} belongs to later releases and isn't supported: {}", found.hint))
}

fn is_true(value: &Value) -> bool {
    *value == Value::Bool(true)
}

fn is_false(value: &Value) -> bool {
    *value == Value::Bool(false)
}

/// Whether a block has `enabled: true`. HCL that was converted to JSON wraps blocks in a list.
fn is_enabled(value: &Value) -> bool {
    match value {
        Value::Array(groups) => groups.iter().any(is_enabled),
        group => group.get("enabled").is_some_and(is_true),
    }
}

/// Whether the value contains anything other than null, false, zero or blank strings.
pub(super) fn is_set(value: &Value) -> bool {
    match value {
        Value::Null => false,
        Value::Bool(on) => *on,
        Value::Number(number) => number.as_f64() != Some(0.0),
        Value::String(text) => !text.trim().is_empty(),
        Value::Array(items) => items.iter().any(is_set),
        Value::Object(members) => members.values().any(is_set),
    }
}

fn is_not_default(value: &Value) -> bool {
    is_set(value) && value != "default"
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::decode;
    use super::super::keys::{Effect, KEYS};
    use super::*;

    #[test]
    fn rejects_only_values_that_enable_a_feature() {
        for (text, key) in [
            (r#"{"audit": {"enabled": true}}"#, "audit"),
            (r#"{"audit": [{"enabled": true}]}"#, "audit"),
            (r#"{"audit": {"enabled": false, "sink": "a"}}"#, ""),
            (r#"{"encrypt_verify_incoming": true}"#, ""),
            (r#"{"encrypt_verify_outgoing": false}"#, "encrypt_verify_outgoing"),
            (r#"{"partition": "default", "segment": ""}"#, ""),
            (r#"{"partition": "a"}"#, "partition"),
            (r#"{"limits": {"rpc_rate": 10}}"#, ""),
            (r#"{"limits": {"request_limits": {"mode": "enforcing"}}}"#, ""),
            (r#"{"limits": {"rpc_rate": -1, "request_limits": {"mode": "disabled"}}}"#, ""),
            (r#"{"auto_encrypt": {"tls": true}}"#, "auto_encrypt"),
            (r#"{"read_replica": true}"#, "read_replica"),
        ] {
            let refused = decode(text.as_bytes()).map(drop).map_err(|error| error.to_string());
            match (refused, key) {
                (refused, "") => assert_eq!(refused, Ok(()), "{text}"),
                (refused, key) => {
                    let error = refused.unwrap_err();
                    let prefix = format!("{key} belongs to later releases and isn't supported: ");
                    assert!(error.starts_with(&prefix) && error.ends_with("(line 1)"), "{error}");
                }
            }
        }
    }

    #[test]
    fn rules_match_the_key_table() {
        let listed = KEYS.iter().filter(|key| key.effect == Effect::Refused);
        let mut listed: Vec<&str> = listed.map(|key| key.path).collect();
        listed.sort_unstable();
        let mut known: Vec<&str> = RULES.iter().map(|rule| rule.key).collect();
        known.sort_unstable();
        assert_eq!(listed, known);
        for rule in RULES {
            assert!(!(rule.applies)(&json!("")), "{}", rule.key);
        }
    }
}
