//! `?filter` on sessions, tokens, policies, roles, prepared queries and events.

use serde_json::Value;

use crate::fixtures;

/// Each list with the response of the cluster, and a secret or opaque field that is no selector.
const LISTS: [(&str, &str, &str); 8] = [
    ("session/list", "sessions plain bound", ""),
    ("session/node/n1", "node-sessions plain bound", ""),
    ("acl/list", "acls ops dev", "ID"),
    ("acl/tokens", "current-acl tokens", "SecretID"),
    ("acl/policies", "current-acl policies", ""),
    ("acl/roles", "current-acl roles", ""),
    ("query", "queries plain full", "Token"),
    ("event/list", "", "Payload"),
];

fn list(path: &str, expression: &str) -> Result<Vec<Value>, String> {
    let (_, given, _) = LISTS.into_iter().find(|list| list.0 == path).unwrap();
    let response = (!given.is_empty()).then(|| fixtures::response(given, &rpc::Meta::default()));
    super::get(path, response, expression).0
}

/// Returns a true condition for each value at or below a selector.
fn conditions(selector: &str, value: &Value) -> Vec<String> {
    let of_element = |element: &Value| match element {
        Value::String(_) => vec![format!("{element} in {selector}")],
        _ => conditions(selector, element),
    };
    match value {
        Value::Object(fields) => fields
            .iter()
            .flat_map(|(name, it)| conditions(&format!("{selector}.{name}"), it))
            .collect(),
        Value::Array(list) if !list.is_empty() => list.iter().flat_map(of_element).collect(),
        Value::Array(_) | Value::Null => vec![format!("{selector} is empty")],
        _ => vec![format!("{selector} == {value}")],
    }
}

#[test]
fn every_field_but_the_secrets_selects_its_row() {
    for (path, _, excluded) in LISTS {
        let rows = list(path, "").unwrap();
        assert!(!rows.is_empty(), "{path}");
        for row in &rows {
            for (name, value) in row.as_object().unwrap() {
                if [excluded, "Hash", "CreateIndex", "ModifyIndex"].contains(&name.as_str()) {
                    let error = list(path, &format!("{name} == 1")).unwrap_err();
                    assert!(error.starts_with("400 ") && error.contains("is not valid"), "{error}");
                    continue;
                }
                let selects = |expression: &str| list(path, expression).unwrap().contains(row);
                for condition in conditions(name, value) {
                    assert!(selects(&condition), "{path}: {condition}");
                    assert!(!selects(&format!("not {condition}")), "{path}: not {condition}");
                }
            }
        }
    }
}

#[test]
fn omitted_and_derived_fields_select_rows() {
    for (path, expression, count) in [
        ("acl/tokens", "ExpirationTime is empty", 2),
        ("acl/tokens", "Policies is not empty", 1),
        ("acl/tokens", "Policies.Name != ops", 0),
        ("acl/tokens", "Legacy == false", 2),
        ("session/list", "`service:web-1` in Checks", 1),
        ("session/list", "`service:web-1` in NodeChecks", 0),
    ] {
        assert_eq!(list(path, expression).map(|rows| rows.len()), Ok(count), "{expression}");
    }
}
