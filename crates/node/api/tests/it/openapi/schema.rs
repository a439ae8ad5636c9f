//! JSON schemas from the described types, and validation against them.

use std::collections::BTreeSet;

use serde_json::{Map, Value, json};

use super::source::{blocks, split};

pub(super) fn reference(kind: &str, name: &str) -> Value {
    json!({"$ref": format!("#/components/{kind}/{name}")})
}

/// Follows the value if it is a reference.
pub(super) fn resolve<'a>(document: &'a Value, value: &'a Value) -> &'a Value {
    value["$ref"].as_str().map_or(value, |target| {
        document.pointer(&target[1..]).unwrap_or_else(|| panic!("{target} is not defined"))
    })
}

/// The schema of a type, such as `[Node] | null`.
pub(super) fn of_type(kind: &str) -> Value {
    let inner = || &kind[1..kind.len() - 1];
    match kind {
        "any" => json!({}),
        "string" | "number" | "null" => json!({"type": kind}),
        "bool" | "flag" => json!({"type": "boolean"}),
        "int" => json!({"type": "integer", "format": "int64"}),
        "uint" => json!({"type": "integer", "format": "uint64", "minimum": 0}),
        "base64" => json!({"type": "string", "format": "byte"}),
        "time" => json!({"type": "string", "format": "date-time"}),
        "duration" => json!({"type": "string", "examples": ["10s"]}),
        _ if kind.contains(" | ") => {
            json!({"anyOf": Vec::from_iter(kind.split(" | ").map(of_type))})
        }
        _ if kind.starts_with('[') => json!({"type": "array", "items": of_type(inner())}),
        _ if kind.starts_with('{') => {
            json!({"type": "object", "additionalProperties": of_type(inner())})
        }
        _ if kind.starts_with('(') => {
            json!({"type": "string", "enum": Vec::from_iter(inner().split(' '))})
        }
        name => reference("schemas", name),
    }
}

/// The schemas of all objects, by name. Inherited fields are copied, so that a client needs no `allOf`.
pub(super) fn objects() -> Map<String, Value> {
    let mut objects: Vec<(String, Vec<String>)> = Vec::new();
    for (head, own) in blocks("openapi/types.txt") {
        let (name, bases) = split(&head, " extends ");
        let find = |name: &str| objects.iter().find(|it| it.0 == name).map(|it| it.1.clone());
        assert!(find(name).is_none(), "{name} is defined twice");
        let inherited = bases
            .split_whitespace()
            .flat_map(|base| find(base).unwrap_or_else(|| panic!("define {base} before {name}")));
        let lines = inherited.chain(own).collect();
        objects.push((name.to_owned(), lines));
    }
    objects.into_iter().map(|(name, lines)| (name, object(&lines))).collect()
}

fn object(lines: &[String]) -> Value {
    let (mut schema, mut required) = (json!({"type": "object"}), BTreeSet::new());
    for line in lines {
        let (names, kind) = split(line, ": ");
        for name in names.split(' ') {
            if name == "*" {
                schema["additionalProperties"] = of_type(kind);
                continue;
            }
            schema["properties"][name.trim_end_matches('?')] = of_type(kind);
            required.extend((!name.ends_with('?')).then_some(name));
        }
    }
    if !required.is_empty() {
        schema["required"] = json!(required);
    }
    schema
}

/// Validates a value against a schema of this module, except for the formats of strings.
///
/// Unlike a JSON Schema validator, it rejects fields without a description. The document allows them, so that
/// generated clients work with later releases.
pub(super) fn validate(document: &Value, schema: &Value, value: &Value) -> Result<(), String> {
    let schema = resolve(document, schema);
    if let Some(choices) = schema["anyOf"].as_array() {
        let errors: Option<Vec<String>> =
            choices.iter().map(|choice| validate(document, choice, value).err()).collect();
        return errors.map_or(Ok(()), |errors| Err(errors.join("; ")));
    }
    let is_valid = match (schema["type"].as_str(), value) {
        (Some("object"), Value::Object(fields)) => {
            return validate_fields(document, schema, fields);
        }
        (Some("array"), Value::Array(items)) => {
            return items.iter().try_for_each(|item| validate(document, &schema["items"], item));
        }
        (Some("integer"), _) => value.is_u64() || (value.is_i64() && schema["minimum"].is_null()),
        (Some("string"), Value::String(_))
        | (Some("boolean"), Value::Bool(_))
        | (Some("number"), Value::Number(_))
        | (Some("null"), Value::Null)
        | (None, _) => schema["enum"].as_array().is_none_or(|allowed| allowed.contains(value)),
        _ => false,
    };
    if is_valid { Ok(()) } else { Err(format!("unexpected {value}")) }
}

fn validate_fields(
    document: &Value,
    schema: &Value,
    fields: &Map<String, Value>,
) -> Result<(), String> {
    let mut required =
        schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
    if let Some(name) = required.find(|name| !fields.contains_key(*name)) {
        return Err(format!("{name} is missing"));
    }
    fields.iter().try_for_each(|(name, value)| {
        let field = schema["properties"].get(name).or(schema.get("additionalProperties"));
        let field = field.ok_or_else(|| format!("{name} is not described"))?;
        validate(document, field, value).map_err(|error| format!("{name}: {error}"))
    })
}

#[test]
fn validation_names_the_mismatch() {
    let lines = ["ID: uint", "Tags?: [(a b)]", "Meta?: {int} | null"].map(String::from);
    for (value, expected) in [
        (json!({"ID": 1, "Tags": ["a"], "Meta": {"x": -1}}), None),
        (json!({"ID": 1, "Meta": null}), None),
        (json!({}), Some("ID is missing")),
        (json!({"ID": -1}), Some("ID: unexpected -1")),
        (json!({"ID": 1, "Port": 1}), Some("Port is not described")),
        (json!({"ID": 1, "Tags": ["c"]}), Some("Tags: unexpected \"c\"")),
        (json!({"ID": 1, "Meta": 2}), Some("Meta: unexpected 2; unexpected 2")),
    ] {
        assert_eq!(validate(&Value::Null, &object(&lines), &value).err().as_deref(), expected);
    }
}
