//! Recognizes a file of ACL rules, which operators keep beside the agent's configuration.

use model::{Access, Resource};
use serde_json::{Map, Value};

use super::unwrapped;

/// Returns the first key of a file whose value is an ACL rule.
pub(super) fn first_rule(root: &Map<String, Value>) -> Option<&str> {
    let is_rule = |key: &str, value: &Value| {
        // HCL's repeated blocks `service` are a list under this key.
        let key = if key == "services" { "service" } else { key };
        match (Resource::parse(key.strip_suffix("_prefix").unwrap_or(key)), value) {
            (None, _) => false,
            (Some(resource), _) if !resource.is_named() => is_access(value),
            (Some(_), Value::Array(blocks)) => {
                blocks.iter().all(has_only_rules) && !blocks.is_empty()
            }
            (Some(_), block) => has_only_rules(block),
        }
    };
    root.iter().find(|(key, value)| is_rule(key, value)).map(|(key, _)| key.as_str())
}

/// Whether it maps names to policies. A service with a `policy` in its `meta` has other members too.
fn has_only_rules(block: &Value) -> bool {
    let names = block.as_object().filter(|names| !names.is_empty());
    names.is_some_and(|names| names.values().all(|rule| is_access(&unwrapped(rule)["policy"])))
}

fn is_access(value: &Value) -> bool {
    value.as_str().is_some_and(|text| Access::parse(text.as_bytes()).is_some())
}

#[cfg(test)]
mod tests {
    use crate::{DecodeError, Format, decode_as};

    #[test]
    fn a_policy_is_named_as_such() {
        for (text, is_policy) in [
            (r#"key_prefix "a/" { policy = "read" }"#, true),
            (r#"service "a" { policy = "write" }"#, true),
            (r#"service "a" { policy = "write" } service "b" { policy = "read" }"#, true),
            (r#"acl = "write""#, true),
            (r#"{"node": {"": {"policy": "read"}}}"#, true),
            (r#"service { name = "a" meta { policy = "read" } }"#, false),
            ("acl { enabled = true }", false),
            ("acls { enabled = true }", false),
        ] {
            let decoded = decode_as(text.as_bytes(), Format::Hcl);
            assert_eq!(matches!(decoded, Err(DecodeError::Rules(_))), is_policy, "{text}");
        }
    }
}
