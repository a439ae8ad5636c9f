//! Merges configuration documents, with one rule for each value type unless a key is declared to replace.

use gocompat::GoDuration;
use serde_json::Value;

use super::document::Document;
use super::key::Shape;
use super::keys::KEYS;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Rule {
    /// The later value wins unless it is empty, zero or false, so `0` or `""` never resets a key.
    ReplaceUnlessEmpty,
    /// The later value always wins.
    Replace,
    /// The later list is appended to the earlier one.
    Append,
    /// The maps are merged; the later value wins for a shared name.
    MergeByName,
}

fn rule(path: &str) -> Rule {
    let key = KEYS.find(path);
    match key.map(|key| key.shape) {
        _ if key.is_some_and(|key| key.always_replaces) => Rule::Replace,
        // Zero is a meaningful value.
        Some(Shape::Float | Shape::Uint) => Rule::Replace,
        Some(Shape::List | Shape::Definitions | Shape::Definition) => Rule::Append,
        Some(Shape::Map | Shape::DurationMap) => Rule::MergeByName,
        Some(Shape::Text | Shape::Int | Shape::Bool | Shape::Duration | Shape::Any) | None => {
            Rule::ReplaceUnlessEmpty
        }
    }
}

/// Whether a later value of a key replaces an earlier one, instead of adding to it.
pub(super) fn replaces(path: &str) -> bool {
    matches!(rule(path), Rule::Replace | Rule::ReplaceUnlessEmpty)
}

/// Merges `later` over `earlier`.
pub(super) fn merge(earlier: &mut Document, later: Document) {
    for (path, new) in later.into_entries() {
        match (rule(path), earlier.get_mut(path), new) {
            // It overrides nothing, but differs from an unset key.
            (Rule::ReplaceUnlessEmpty, None, new @ Value::Bool(false)) => earlier.insert(path, new),
            (Rule::ReplaceUnlessEmpty, _, new) if is_zero_value(path, &new) => {}
            (Rule::Replace, _, Value::String(new)) if new.is_empty() => {}
            (Rule::Append | Rule::MergeByName, _, new) => earlier.add(path, new),
            (_, _, new) => earlier.insert(path, new),
        }
    }
}

/// Like [`merge`], but `false`, zero and empty strings override too, as in the releases that read HCL.
pub(super) fn overwrite(earlier: &mut Document, later: Document) {
    for (path, value) in later.entries() {
        if replaces(path) {
            earlier.insert(path, value.clone());
        }
    }
    merge(earlier, later);
}

/// Whether the value is equivalent to leaving the key unset.
pub(super) fn is_silent(path: &str, value: &Value) -> bool {
    match value {
        Value::String(text) if text.is_empty() => true,
        value => rule(path) != Rule::Replace && is_zero_value(path, value),
    }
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
            // strings and numbers: empty and zero never reset
            (r#"{"datacenter":"a"}"#, r#"{"datacenter":"b"}"#, r#"{"datacenter":"b"}"#),
            (r#"{"datacenter":"a"}"#, r#"{"datacenter":""}"#, r#"{"datacenter":"a"}"#),
            (r#"{"ports":{"http":1}}"#, r#"{"ports":{"http":0}}"#, r#"{"ports":{"http":1}}"#),
            (r#"{"ports":{"http":1}}"#, r#"{"ports":{"http":-1}}"#, r#"{"ports":{"http":-1}}"#),
            (
                r#"{"retry_interval":"5s"}"#,
                r#"{"retry_interval":"0s"}"#,
                r#"{"retry_interval":"5s"}"#,
            ),
            // booleans: false never resets true
            (r#"{"server":true}"#, r#"{"server":false}"#, r#"{"server":true}"#),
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
            // the exceptions
            (r#"{"ui":true}"#, r#"{"ui":false}"#, r#"{"ui":false}"#),
            (
                r#"{"enable_script_checks":true}"#,
                r#"{"enable_script_checks":false,"server":false}"#,
                r#"{"enable_script_checks":false,"server":false}"#,
            ),
            (
                r#"{"leave_on_terminate":true}"#,
                r#"{"leave_on_terminate":false}"#,
                r#"{"leave_on_terminate":false}"#,
            ),
            (
                r#"{"session_ttl_min":"5s"}"#,
                r#"{"session_ttl_min":"0s"}"#,
                r#"{"session_ttl_min":"0s"}"#,
            ),
            (
                r#"{"session_ttl_min":"5s","acl_ttl":"1s"}"#,
                r#"{"session_ttl_min":"","acl_ttl":""}"#,
                r#"{"session_ttl_min":"5s","acl_ttl":"1s"}"#,
            ),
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
