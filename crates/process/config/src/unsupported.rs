//! Tells whether the value of a refused key requests a feature. Ignoring such a value would silently leave the feature off.

use serde_json::Value;

pub(super) fn is_true(value: &Value) -> bool {
    *value == Value::Bool(true)
}

/// Whether a block has `enabled: true`. HCL that was converted to JSON wraps blocks in a list.
pub(super) fn is_enabled(value: &Value) -> bool {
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

pub(super) fn is_not_default(value: &Value) -> bool {
    is_set(value) && value != "default"
}

/// Whether a list of key exchanges, separated by commas, leaves out one that [`tls::provider`] offers.
pub(super) fn excludes_a_curve(value: &Value) -> bool {
    let listed = Vec::from_iter(value.as_str().unwrap_or_default().split(',').map(str::trim));
    is_set(value) && !["X25519", "P-256", "P-384"].iter().all(|curve| listed.contains(curve))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::decode;
    use crate::key::Effect;
    use crate::keys::KEYS;

    #[test]
    fn rejects_only_values_that_enable_a_feature() {
        for (text, key) in [
            (r#"{"audit": {"enabled": true}}"#, "audit"),
            (r#"{"audit": [{"enabled": true}]}"#, "audit"),
            (r#"{"audit": {"enabled": false, "sink": "a"}}"#, ""),
            (r#"{"encrypt_verify_incoming": true}"#, ""),
            (r#"{"encrypt_verify_outgoing": false}"#, ""),
            (r#"{"partition": "default", "segment": ""}"#, ""),
            (r#"{"partition": "a"}"#, "partition"),
            (r#"{"limits": {"rpc_rate": 10}}"#, ""),
            (r#"{"limits": {"request_limits": {"mode": "enforcing"}}}"#, ""),
            (r#"{"limits": {"rpc_rate": -1, "request_limits": {"mode": "disabled"}}}"#, ""),
            (r#"{"auto_config": {"enabled": true}}"#, "auto_config"),
            (r#"{"read_replica": true}"#, "read_replica"),
            (r#"{"token_dirs": "/a", "feature_gates": {"bootstrap": {"a": false}}}"#, ""),
            (r#"{"federation_state_anti_entropy_sync_interval": "5s"}"#, ""),
            (r#"{"limits": {"grpc_max_conns_per_client": 1, "rpc_max_header_bytes": 1}}"#, ""),
            (r#"{"limits": {"http_max_request_body_size": 1}}"#, ""),
            (r#"{"tls": {"defaults": {"tls_ecdh_curves": "P-521,P-384, P-256,X25519"}}}"#, ""),
            (r#"{"tls": {"https": {"tls_ecdh_curves": "P-384"}}}"#, "tls.https.tls_ecdh_curves"),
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
    fn no_refused_key_rejects_an_empty_string() {
        for key in KEYS.iter().filter(|key| key.effect == Effect::Refused) {
            assert!(!key.requests_feature.unwrap()(&json!("")), "{}", key.path);
        }
    }
}
