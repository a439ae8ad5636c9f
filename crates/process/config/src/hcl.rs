//! Converts a configuration in HCL 1 into the JSON value of the same meaning, and keeps its positions.

use std::collections::BTreeMap;

use serde_json::Value;
use wire::hcl::{self, Item, Malformed, Offset};

use super::definitions::is_mesh_key;
use super::key::{Effect, Shape};
use super::keys::KEYS;
use super::location::{Step, names_match};
use super::snapshot_agent::{DESTINATIONS, ROOT};

/// The most names before one block. Each is a level of nesting that the parser does not count.
const NAMES_MAX: usize = 4;

/// A value and the position of its key.
#[derive(Debug)]
pub(super) struct Node {
    offset: Offset,
    content: Content,
    /// The position at which its key gets another value, which this one has no way to include.
    conflict: Option<Offset>,
}

#[derive(Debug)]
enum Content {
    Scalar(Value),
    List(Vec<Node>),
    Object(Members),
}

type Members = BTreeMap<String, Node>;

/// Parses a file into an object.
pub(super) fn parse(text: &str) -> Result<Node, Malformed> {
    let text = text.as_bytes();
    let items = hcl::Value::Object(hcl::read_configuration(text)?);
    let root = convert(text, items, Offset::default(), "")?;
    if let Some((path, offset)) = root.first_conflict("") {
        let reason = format!("the key {path:?} is repeated with another value; remove one of them");
        return Err(hcl::malformed(text, offset, reason));
    }
    Ok(root)
}

/// Whether the agent ignores everything in this member. HashiCorp's agent may read its repeated blocks as a list.
fn is_ignored(parent: &str, name: &str, path: &str) -> bool {
    if is_service(parent) {
        return is_mesh_key(name);
    }
    KEYS.find_spelled(path).is_some_and(|key| key.effect == Effect::Ignored && key.path != ROOT)
}

fn is_service(name: &str) -> bool {
    name.eq_ignore_ascii_case("service") || name.eq_ignore_ascii_case("services")
}

/// Whether each block of this name is an element of a list, although the table of keys doesn't say so.
fn is_element(parent: &str, name: &str) -> bool {
    parent.eq_ignore_ascii_case(DESTINATIONS)
        || (is_service(parent) && name.eq_ignore_ascii_case("ports"))
}

impl Node {
    fn new(offset: Offset, content: Content) -> Self {
        Self { offset, content, conflict: None }
    }

    fn into_list(self) -> Self {
        Self::new(self.offset, Content::List(vec![self]))
    }

    /// Returns the path and the position of a key below `parent` that has two values.
    fn first_conflict(&self, parent: &str) -> Option<(String, Offset)> {
        match &self.content {
            Content::Scalar(_) => None,
            Content::List(nodes) => nodes.iter().find_map(|node| node.first_conflict(parent)),
            Content::Object(members) => members.iter().find_map(|(name, node)| {
                let path =
                    if parent.is_empty() { name.clone() } else { format!("{parent}.{name}") };
                match node.conflict {
                    _ if is_ignored(parent, name, &path) => None,
                    Some(offset) => Some((path, offset)),
                    None => node.first_conflict(&path),
                }
            }),
        }
    }

    pub(super) fn to_json(&self) -> Value {
        match &self.content {
            Content::Scalar(value) => value.clone(),
            Content::List(nodes) => nodes.iter().map(Self::to_json).collect(),
            Content::Object(members) => {
                members.iter().map(|(name, node)| (name.clone(), node.to_json())).collect()
            }
        }
    }

    /// Returns the byte offset of the value at the end of `steps`.
    pub(super) fn offset_of(&self, steps: &[Step]) -> Option<usize> {
        let node = steps.iter().try_fold(self, |node, step| match (&node.content, step) {
            (Content::List(nodes), Step::Element(index)) => nodes.get(*index),
            (Content::Object(members), Step::Member(name)) => members.get(name).or_else(|| {
                members
                    .iter()
                    .find_map(|(written, node)| names_match(written, name).then_some(node))
            }),
            _ => None,
        })?;
        Some(node.offset.0)
    }

    fn is_block(&self) -> bool {
        matches!(self.content, Content::Object(_))
    }

    fn is_list_of_blocks(&self) -> bool {
        matches!(&self.content, Content::List(nodes) if nodes.iter().any(Self::is_block))
    }
}

/// Converts the value of the key `name`.
fn convert(text: &[u8], value: hcl::Value, offset: Offset, name: &str) -> Result<Node, Malformed> {
    let content = match value {
        hcl::Value::Null => Content::Scalar(Value::Null),
        hcl::Value::Literal(bytes) => Content::Scalar(utf8(text, bytes, offset)?.into()),
        hcl::Value::Bare(word) => Content::Scalar(scalar(&word).ok_or_else(|| {
            hcl::malformed(text, offset, "the value is not a number or boolean; put it in quotes")
        })?),
        hcl::Value::List(values) => {
            let nodes = values.into_iter().map(|value| {
                let first_key = match &value {
                    hcl::Value::Object(items) => items.first().map(|item| item.offset),
                    _ => None,
                };
                convert(text, value, first_key.unwrap_or(offset), name)
            });
            Content::List(nodes.collect::<Result<_, _>>()?)
        }
        hcl::Value::Object(items) => Content::Object(members(text, items, name)?),
    };
    Ok(Node::new(offset, content))
}

fn members(text: &[u8], items: Vec<Item>, parent: &str) -> Result<Members, Malformed> {
    let mut members = Members::new();
    for Item { mut names, mut value, offset } in items {
        if names.len() > NAMES_MAX {
            return Err(hcl::malformed(text, offset, "too many labels before a block"));
        }
        let name = utf8(text, names.remove(0), offset)?;
        // `a "b" { … }` means `a { b { … } }`.
        if !names.is_empty() {
            value = hcl::Value::Object(vec![Item { names, value, offset }]);
        }
        let mut node = convert(text, value, offset, &name)?;
        if is_element(parent, &name) && node.is_block() {
            node = node.into_list();
        }
        add(&mut members, name, node);
    }
    Ok(members)
}

/// Adds a member. Blocks of definitions, such as `service` and `watches`, add up to a list.
fn add(members: &mut Members, name: String, node: Node) {
    match KEYS.find_spelled(&name).map(|key| (key.shape, key.into)) {
        Some((Shape::Definitions, _)) if node.is_block() => merge(members, name, node.into_list()),
        // The singular key counts as the last element of the plural one, so this keeps the order.
        Some((Shape::Definition, Some(plural))) if node.is_block() => {
            if let Some(earlier) = members.insert(name, node) {
                add(members, plural.to_owned(), earlier);
            }
        }
        Some((Shape::Definition, Some(plural))) if node.is_list_of_blocks() => {
            merge(members, plural.to_owned(), node);
        }
        _ => merge(members, name, node),
    }
}

/// Combines a repeated key: lists are appended, and blocks merged. Any other value conflicts unless it is the same.
fn merge(members: &mut Members, name: String, later: Node) {
    let Some(earlier) = members.get_mut(&name) else {
        members.insert(name, later);
        return;
    };
    earlier.conflict = earlier.conflict.or(later.conflict);
    match (&mut earlier.content, later.content) {
        (Content::List(elements), Content::List(more)) => elements.extend(more),
        (Content::Object(block), Content::Object(more)) => {
            for (name, node) in more {
                add(block, name, node);
            }
        }
        (Content::Scalar(value), Content::Scalar(other)) if *value == other => {}
        _ => earlier.conflict = earlier.conflict.or(Some(later.offset)),
    }
}

fn scalar(word: &[u8]) -> Option<Value> {
    let word = std::str::from_utf8(word).ok()?;
    let integer = gocompat::strconv::parse_int(word).ok().map(Value::from);
    let float = || serde_json::Number::from_f64(word.parse().ok()?).map(Value::Number);
    integer.or_else(float).or_else(|| word.parse().ok().map(Value::Bool))
}

fn utf8(text: &[u8], bytes: Vec<u8>, offset: Offset) -> Result<String, Malformed> {
    String::from_utf8(bytes)
        .map_err(|_| hcl::malformed(text, offset, "an escape sequence yields invalid UTF-8"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn means_the_same_as_json() {
        for (text, expected) in [
            ("# a\n// b\n/* c */", json!({})),
            (
                r#"a = [true, "true", -1, 0x10, 1.5, "1",]"#,
                json!({"a": [true, "true", -1, 16, 1.5, "1"]}),
            ),
            ("a { b = 1 }\na = { c = 2, b = 1 }", json!({"a": {"b": 1, "c": 2}})),
            (
                "service { ports { port = 1 } ports { port = 2 } }",
                json!({"service": {"ports": [{"port": 1}, {"port": 2}]}}),
            ),
            (r#"tls "https" { a = 1 }"#, json!({"tls": {"https": {"a": 1}}})),
            ("a = [1]\r\na = [2]", json!({"a": [1, 2]})),
            ("a = <<-END\n   x\n  y\n  END\n", json!({"a": " x\ny\n"})),
            ("a = <<END\n  x\n  END", json!({"a": "  x\n  "})),
            ("a = <<-END\n  x\n\n  END\n", json!({"a": "  x\n\n"})),
            ("a = [.5, 1., 01.5, 1e3, 010, -0x1f]", json!({"a": [0.5, 1.0, 1.5, 1000.0, 8, -31]})),
            ("a = [, 1,, [2] [3] 4]", json!({"a": [1, [2], [3], 4]})),
            (r#"a = "\x41\101\u00e4${b("\n")}$$""#, json!({"a": "AAä${b(\"\\n\")}$$"})),
            (r#"watches { service = "a" } watches {}"#, json!({"watches": [{"service": "a"}, {}]})),
            (
                "service { a = 1 } service { a = 2 } service { a = 3 }",
                json!({"services": [{"a": 1}, {"a": 2}], "service": {"a": 3}}),
            ),
            (
                r#"services { check { a = 1 } check { a = 2 } meta { check = "x" } }"#,
                json!({"services": [{"checks": [{"a": 1}], "check": {"a": 2}, "meta": {"check": "x"}}]}),
            ),
            ("check = [{ a = 1 }]", json!({"checks": [{"a": 1}]})),
        ] {
            assert_eq!(parse(text).unwrap().to_json(), expected, "{text}");
        }
    }

    #[test]
    fn a_key_has_one_value() {
        for (text, position, path) in [
            ("server = true\nserver = false", "2:1", "server"),
            ("acl { enabled = true }\nacl { enabled = false }", "2:7", "acl.enabled"),
            ("acl {}\nacl { a = 1 a = 2 }", "2:13", "acl.a"),
            ("a = 1\na = 2\na = 1", "2:1", "a"),
            ("a = [1]\na = 1", "2:1", "a"),
            ("a {}\na = 1", "2:1", "a"),
            ("service { port = 1\nport = 2 }\nservice {}", "2:1", "services.port"),
            ("snapshot_agent { a = 1\na = 2 }", "2:1", "snapshot_agent.a"),
        ] {
            let error = parse(text).unwrap_err().to_string();
            let expected = format!("At {position}: the key {path:?} is repeated");
            assert!(error.starts_with(&expected), "{text}: {error}");
        }
    }

    #[test]
    fn blocks_of_ignored_features_may_differ() {
        for text in [
            r#"config_entries { bootstrap { kind = "a" } bootstrap { kind = "b" } }"#,
            "service { proxy { upstreams { port = 1 } upstreams { port = 2 } } }",
        ] {
            parse(text).unwrap();
        }
    }

    #[test]
    fn errors_have_a_position() {
        for (text, expected) in [
            ("\n ttl = 5s", "At 2:2: the value is not a number or boolean; put it in quotes"),
            ("a {", "At 1:4: expected a name, found the end"),
            ("a = “b”", "At 1:5: expected a value, found the typographic quote “; use \" instead"),
            ("key “a/” {}", "At 1:1: a name is in typographic quotes; use \" instead"),
            (
                "a =\u{a0}1",
                "At 1:4: expected a value, found a no-break space; use a plain space instead",
            ),
            ("a = ü", "At 1:5: expected a value, found 'ü'"),
            ("a b c d e {}", "At 1:1: too many labels before a block"),
            (r#"a = "\xff""#, "At 1:1: an escape sequence yields invalid UTF-8"),
        ] {
            assert_eq!(parse(text).unwrap_err().to_string(), expected);
        }
    }
}
