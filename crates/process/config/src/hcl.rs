//! Converts a configuration in HCL 1 into the JSON value of the same meaning, and keeps its positions.

use std::collections::BTreeMap;

use serde_json::Value;
use wire::hcl::{self, Item, Malformed, Offset};

use super::key::Shape;
use super::keys::KEYS;
use super::location::{Step, names_match};
use super::snapshot_agent::DESTINATIONS;

/// The most names before one block. Each is a level of nesting that the parser does not count.
const NAMES_MAX: usize = 4;

/// A value and the position of its key.
#[derive(Debug)]
pub(super) struct Node {
    offset: Offset,
    content: Content,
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
    convert(text, hcl::Value::Object(hcl::read_configuration(text)?), Offset::default(), false)
}

impl Node {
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

/// Converts a value. With `has_lists`, each block in it is an element of a list.
fn convert(
    text: &[u8],
    value: hcl::Value,
    offset: Offset,
    has_lists: bool,
) -> Result<Node, Malformed> {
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
                convert(text, value, first_key.unwrap_or(offset), false)
            });
            Content::List(nodes.collect::<Result<_, _>>()?)
        }
        hcl::Value::Object(items) => Content::Object(members(text, items, has_lists)?),
    };
    Ok(Node { offset, content })
}

fn members(text: &[u8], items: Vec<Item>, has_lists: bool) -> Result<Members, Malformed> {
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
        let mut node = convert(text, value, offset, name.eq_ignore_ascii_case(DESTINATIONS))?;
        if has_lists && node.is_block() {
            node = Node { offset, content: Content::List(vec![node]) };
        }
        add(&mut members, name, node);
    }
    Ok(members)
}

/// Adds a member. Blocks of definitions, such as `service` and `watches`, add up to a list.
fn add(members: &mut Members, name: String, node: Node) {
    match KEYS.find_spelled(&name).map(|key| (key.shape, key.into)) {
        Some((Shape::Definitions, _)) if node.is_block() => {
            merge(members, name, Node { offset: node.offset, content: Content::List(vec![node]) });
        }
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

/// Combines a repeated key: lists are appended, blocks merged, and other values replaced.
fn merge(members: &mut Members, name: String, Node { offset, content }: Node) {
    match (members.get_mut(&name).map(|earlier| &mut earlier.content), content) {
        (Some(Content::List(earlier)), Content::List(later)) => earlier.extend(later),
        (Some(Content::Object(earlier)), Content::Object(later)) => {
            for (name, node) in later {
                add(earlier, name, node);
            }
        }
        (_, content) => {
            members.insert(name, Node { offset, content });
        }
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
            ("a { b = 1 }\na = { c = 2, b = 3 }", json!({"a": {"b": 3, "c": 2}})),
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
