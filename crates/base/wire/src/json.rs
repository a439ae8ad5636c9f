//! Describes mistakes in JSON files that people write.

use std::fmt;

use serde::de::{self, Deserialize, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Value};

use crate::hcl::Size;
use crate::typography::describe_start;

/// Describes the limit that a configuration exceeds, if it has too many values to be parsed into a tree.
pub fn excess(text: &str) -> Option<String> {
    let (mut size, mut is_quoted) = (Size::default(), false);
    let mut bytes = text.bytes();
    while let Some(byte) = bytes.next() {
        match (byte, is_quoted) {
            (b'"', _) => is_quoted = !is_quoted,
            (b'\\', true) => _ = bytes.next(),
            (b',' | b'[', false) => size.values += 1,
            (b'{', false) => size = Size { values: size.values + 1, blocks: size.blocks + 1 },
            _ => {}
        }
    }
    size.excess(Size::MAX)
}

/// Describes an error of parsing `text`, with advice if it is at a comment or a wrong kind of quote or space.
///
/// Other text of the file is never shown, since it may be a secret.
pub fn describe_error(text: &str, error: &serde_json::Error) -> String {
    let rest = rest_of_line(text, error).unwrap_or_default();
    match rest.chars().next() {
        _ if ["#", "//", "/*"].into_iter().any(|start| rest.starts_with(start)) => {
            format!("{error}: JSON has no comments")
        }
        Some('\'') => format!("{error}: found a single quote; use \" instead"),
        Some('“' | '”' | '„' | '‘' | '’' | '\u{a0}') => {
            format!("{error}: found {}", describe_start(rest.as_bytes()))
        }
        _ => error.to_string(),
    }
}

/// Returns the line from the unexpected character of a syntax error on, unless that character is escaped.
fn rest_of_line<'a>(text: &'a str, error: &serde_json::Error) -> Option<&'a str> {
    let line = text.lines().nth(error.line().checked_sub(1)?)?;
    let (before, rest) = line.split_at_checked(error.column().checked_sub(1)?)?;
    (error.is_syntax() && !before.ends_with('\\')).then_some(rest)
}

/// Describes the first part of `text` that parsing drops: one of two values of a key, or text after the end.
///
/// `text` must begin with a valid JSON value.
pub fn ignored_part(text: &str) -> Option<String> {
    let error = serde_json::from_str::<Unambiguous>(text).err()?;
    Some(if error.is_data() {
        format!(
            "{error}; merge its values, and list several services or checks in \"services\" or \"checks\""
        )
    } else {
        format!(
            "text follows the first JSON value at line {}; merge it, or move it to another file",
            error.line()
        )
    })
}

/// Any JSON value in which no object gives a key two different values.
struct Unambiguous(Value);

impl<'de> Deserialize<'de> for Unambiguous {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(UnambiguousVisitor).map(Self)
    }
}

struct UnambiguousVisitor;

impl<'de> Visitor<'de> for UnambiguousVisitor {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Value, A::Error> {
        let mut members = Map::new();
        while let Some(key) = map.next_key::<String>()? {
            let Some(earlier) = members.get(&key) else {
                members.insert(key, map.next_value::<Unambiguous>()?.0);
                continue;
            };
            if *earlier != map.next_value::<Unambiguous>()?.0 {
                return Err(de::Error::custom(format!("the key {key:?} is repeated")));
            }
        }
        Ok(Value::Object(members))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<Value, A::Error> {
        let mut elements = Vec::new();
        while let Some(Unambiguous(element)) = items.next_element()? {
            elements.push(element);
        }
        Ok(Value::Array(elements))
    }

    fn visit_unit<E: de::Error>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }

    fn visit_bool<E: de::Error>(self, value: bool) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_i64<E: de::Error>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_u64<E: de::Error>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_f64<E: de::Error>(self, value: f64) -> Result<Value, E> {
        Ok(value.into())
    }

    fn visit_str<E: de::Error>(self, value: &str) -> Result<Value, E> {
        Ok(value.into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn common_mistakes_are_named() {
        for (text, advice) in [
            ("{\r\n  \"ü\": 1 // one\r\n}", ": JSON has no comments"),
            ("# one\n{}", ": JSON has no comments"),
            ("{'a': 1}", ": found a single quote; use \" instead"),
            ("{“a”: 1}", ": found the typographic quote “; use \" instead"),
            ("[\u{a0}1]", ": found a no-break space; use a plain space instead"),
            (r#"["\'"]"#, ""),
            ("[/etc]", ""),
            ("[\"#", ""),
            ("", ""),
        ] {
            let error = serde_json::from_str::<serde_json::Value>(text).unwrap_err();
            assert_eq!(describe_error(text, &error), format!("{error}{advice}"), "{text}");
        }
    }

    #[test]
    fn repeated_keys_and_text_after_the_end_are_found() {
        assert_eq!(ignored_part(r#"{"a": [{"a": null}, {"a": true}, -1, 1, 0.5, "a"]} "#), None);
        let found = ignored_part("[{\"a\": 1,\n\"a\": 2}]").unwrap();
        assert!(found.contains("the key \"a\" is repeated at line 2"), "{found}");
        assert_eq!(ignored_part(r#"{"a": {"b": [1]}, "a": {"b": [1]}}"#), None);
        let found = ignored_part("{}\n\n{}").unwrap();
        assert!(found.starts_with("text follows the first JSON value at line 3;"), "{found}");
    }
}
