//! Merges configuration documents: lists and maps grow, and any other later value replaces the earlier one.

use gocompat::GoDuration;
use serde_json::Value;

use super::document::Document;
use super::key::{Effect, Shape};
use super::keys::KEYS;

/// Whether a later value of a key replaces an earlier one, instead of adding to it.
pub(super) fn replaces(path: &str) -> bool {
    KEYS.find(path).is_none_or(|key| match key.shape {
        Shape::List => key.replaces_list,
        Shape::Definitions | Shape::Definition | Shape::Map | Shape::DurationMap => false,
        Shape::Text
        | Shape::Int
        | Shape::Uint
        | Shape::Float
        | Shape::Bool
        | Shape::Duration
        | Shape::Any => true,
    })
}

/// Merges `later` over `earlier`. `false`, zero and empty strings override too.
pub(super) fn merge(earlier: &mut Document, later: Document) {
    for (path, new) in later.into_entries() {
        if replaces(path) {
            earlier.insert(path, new);
        } else {
            earlier.add(path, new);
        }
    }
}

/// Whether the value is equivalent to leaving the key unset.
pub(super) fn is_silent(path: &str, value: &Value) -> bool {
    let takes_zero = KEYS.find(path).is_some_and(|key| {
        let is_switch = key.shape == Shape::Bool && key.effect == Effect::Supported;
        let is_number = matches!(key.shape, Shape::Float | Shape::Uint);
        is_switch || is_number || key.takes_zero || key.replaces_list
    });
    value == "" || (!takes_zero && is_zero_value(path, value))
}

/// Whether a list element is a blank string, typically from an unset template variable.
fn is_blank(item: &Value) -> bool {
    item.as_str().is_some_and(|text| text.trim().is_empty())
}

fn is_zero_value(path: &str, value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(on) => !on,
        Value::Number(number) => number.as_i64() == Some(0),
        Value::String(text) => {
            let is_duration = KEYS.find(path).is_some_and(|key| key.shape == Shape::Duration);
            text.is_empty() || (is_duration && GoDuration::parse(text) == Ok(GoDuration(0)))
        }
        Value::Array(items) => items.iter().all(is_blank),
        Value::Object(members) => members.is_empty(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::document::decode;

    #[test]
    fn later_over_earlier() {
        let cases = [
            // any later value overrides, also an empty one
            (r#"{"datacenter":"a"}"#, r#"{"datacenter":"b"}"#, r#"{"datacenter":"b"}"#),
            (r#"{"datacenter":"a"}"#, r#"{"datacenter":""}"#, r#"{"datacenter":""}"#),
            (r#"{"ports":{"http":1}}"#, r#"{"ports":{"http":0}}"#, r#"{"ports":{"http":0}}"#),
            (r#"{"acl_ttl":"5s"}"#, r#"{"acl_ttl":"0s"}"#, r#"{"acl_ttl":"0s"}"#),
            (r#"{"server":true}"#, r#"{"server":false}"#, r#"{"server":false}"#),
            (r#"{"server":false}"#, r#"{"server":true}"#, r#"{"server":true}"#),
            // lists and maps grow
            (
                r#"{"start_join":["a"]}"#,
                r#"{"start_join":["b","a"]}"#,
                r#"{"start_join":["a","b","a"]}"#,
            ),
            (
                r#"{"service":{"name":"a"}}"#,
                r#"{"services":[{"name":"b"}]}"#,
                r#"{"services":[{"name":"a"},{"name":"b"}]}"#,
            ),
            (
                r#"{"http_api_response_headers":{"A":"1","B":"1"}}"#,
                r#"{"http_api_response_headers":{"B":"2"}}"#,
                r#"{"http_api_response_headers":{"A":"1","B":"2"}}"#,
            ),
            // the exception
            (
                r#"{"dogstatsd_tags":["a"]}"#,
                r#"{"telemetry":{"dogstatsd_tags":["b"]}}"#,
                r#"{"dogstatsd_tags":["b"]}"#,
            ),
            // keys that the later document omits are kept
            (
                r#"{"node_name":"n"}"#,
                r#"{"node_name":null,"server":true}"#,
                r#"{"node_name":"n","server":true}"#,
            ),
        ];
        for (earlier, later, expected) in cases {
            let mut merged = decode(earlier.as_bytes()).unwrap();
            merge(&mut merged, decode(later.as_bytes()).unwrap());
            assert_eq!(merged, decode(expected.as_bytes()).unwrap(), "{earlier} + {later}");
        }
    }
}
