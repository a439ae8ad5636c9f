//! The configuration as it was written, without its secrets.

use serde_json::{Map, Value};

use super::Document;
use super::key::{Key, Shape};

const HIDDEN: &str = "<hidden>";

/// Returns a JSON object with the keys that are set.
pub(super) fn to_json(document: &Document) -> String {
    let entries = document.entries().filter_map(|(path, value)| {
        Some((path.to_owned(), redact(document.table.find(path)?, value)))
    });
    Value::from(entries.collect::<Map<_, _>>()).to_string()
}

fn redact(key: &Key, value: &Value) -> Value {
    match key.shape {
        Shape::Int
        | Shape::Uint
        | Shape::Float
        | Shape::Bool
        | Shape::Duration
        | Shape::DurationMap => value.clone(),
        Shape::Text | Shape::List if !key.is_secret => without_provider_arguments(value),
        Shape::Text
        | Shape::List
        | Shape::Map
        | Shape::Definitions
        | Shape::Definition
        | Shape::Any => hide(value),
    }
}

/// Hides all strings and numbers, and keeps the structure.
fn hide(value: &Value) -> Value {
    match value {
        Value::String(_) | Value::Number(_) => HIDDEN.into(),
        Value::Array(items) => items.iter().map(hide).collect(),
        Value::Object(fields) => fields.iter().map(|(name, it)| (name.clone(), hide(it))).collect(),
        Value::Null | Value::Bool(_) => value.clone(),
    }
}

/// Reduces provider strings, such as those of `retry_join`, to the name of the provider.
fn without_provider_arguments(value: &Value) -> Value {
    match value {
        Value::Array(items) => items.iter().map(without_provider_arguments).collect(),
        Value::String(text) if text.contains('=') => {
            let rest = text.trim_start().strip_prefix("provider=");
            let name = rest.and_then(|it| it.split(|c: char| !c.is_ascii_alphanumeric()).next());
            name.map_or(HIDDEN.into(), |it| format!("provider={it} {HIDDEN}").into())
        }
        _ => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::decode;

    #[test]
    fn secrets_are_hidden_and_settings_stay() {
        let written = json!({
            "encrypt": "s3cret", "verify_incoming": true, "cert_file": "/a.pem",
            "acl": {"tokens": {"agent": "s3cret", "dns": "s3cret"}, "enable_token_persistence": true},
            "retry_join": ["10.0.0.1", "provider=aws\nsecret_access_key=s3cret", "key=s3cret provider=aws"],
            "retry_join_ec2": {"region": "r", "access_key_id": "s3cret", "secret_access_key": "s3cret"},
            "telemetry": {
                "otlp_endpoint": "http://s3cret@c", "otlp_headers": {"A": "s3cret"},
                "dogstatsd_tags": ["a:s3cret"], "circonus_submission_url": "s3cret",
            },
            "service": {"name": "s3cret", "port": 80, "token": "s3cret"},
            "snapshot_agent": {"token": "s3cret"},
        });
        let text = to_json(&decode(written.to_string().as_bytes()).unwrap());
        assert!(!text.contains("s3cret"), "{text}");
        let shown: Value = text.parse().unwrap();
        for (key, expected) in [
            ("verify_incoming", json!(true)),
            ("cert_file", json!("/a.pem")),
            ("acl.enable_token_persistence", json!(true)),
            ("acl_agent_token", json!(HIDDEN)),
            ("retry_join", json!(["10.0.0.1", "provider=aws <hidden>", HIDDEN])),
            ("services", json!([{"name": HIDDEN, "port": HIDDEN, "token": HIDDEN}])),
        ] {
            assert_eq!(shown[key], expected, "{key}");
        }
    }
}
