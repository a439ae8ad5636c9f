//! Decoding of one configuration file, checked against the table of keys.

pub(crate) mod decoder;
mod messages;
mod rules;

use std::collections::BTreeMap;
use std::fmt;

use gocompat::GoDuration;
use serde_json::{Value, json};

use self::decoder::{Accepted, Decoder};
pub use self::messages::DecodeError;
use super::key::{Shape, Table};
use super::keys::{self, KEYS};
use super::redact;
use super::review::Finding;
use super::syntax::{Format, Parsed};

/// A decoded configuration: a map from key paths to values of each key's shape. Integers are JSON
/// numbers that fit an `i64`. Unset keys are absent.
#[derive(Clone)]
pub struct Document {
    pub(crate) table: &'static Table,
    values: BTreeMap<&'static str, Value>,
}

impl Default for Document {
    fn default() -> Self {
        Self::of(&KEYS)
    }
}

impl PartialEq for Document {
    fn eq(&self, other: &Self) -> bool {
        self.values == other.values
    }
}

impl fmt::Debug for Document {
    /// Omits the secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&redact::to_json(self))
    }
}

/// Why a string is not the value of a duration.
#[derive(Debug, thiserror::Error)]
pub(crate) enum InvalidDuration {
    #[error("time: negative duration {0}")]
    Negative(String),
    #[error(transparent)]
    Syntax(#[from] gocompat::DurationError),
}

/// Decodes one configuration file in JSON.
///
/// # Errors
/// If the file is invalid. Unknown keys and wrong types have Consul 0.7.1's messages.
pub fn decode(bytes: &[u8]) -> Result<Document, DecodeError> {
    decode_as(bytes, Format::Json)
}

/// Decodes one configuration file in this format.
///
/// # Errors
/// As for [`decode`].
pub fn decode_as(bytes: &[u8], format: Format) -> Result<Document, DecodeError> {
    check(&Parsed::new(bytes, format)?)
}

/// Checks the keys and value types of a parsed file.
pub(super) fn check(parsed: &Parsed) -> Result<Document, DecodeError> {
    let decoder = read(parsed)?;
    messages::error(&decoder, parsed).map_or_else(|| Ok(decoder.into_document()), Err)
}

/// Returns the document of the valid keys of a parsed file, those keys, and a finding for every other key.
pub(super) fn inspect(
    parsed: &Parsed,
) -> Result<(Document, Vec<Accepted>, Vec<Finding>), DecodeError> {
    let mut decoder = read(parsed)?;
    let findings = messages::findings(&decoder, parsed);
    let accepted = std::mem::take(&mut decoder.accepted);
    Ok((decoder.into_document(), accepted, findings))
}

fn read(parsed: &Parsed) -> Result<Decoder, DecodeError> {
    match &parsed.root {
        Value::Object(root) => match rules::first_rule(root) {
            Some(name) => Err(DecodeError::Rules(name.to_owned())),
            None => Ok(Decoder::read(&KEYS, "", root.clone())),
        },
        other => Err(DecodeError::NotAnObject(messages::go_type(other))),
    }
}

impl Document {
    /// Creates an empty document of the agent.
    pub fn new() -> Self {
        Self::default()
    }

    /// Creates an empty document for the keys of `table`.
    pub fn of(table: &'static Table) -> Self {
        Self { table, values: BTreeMap::new() }
    }

    /// Sets `path` from the value of a flag, parsed according to the key's shape.
    ///
    /// # Errors
    /// If `text` is invalid for that shape.
    ///
    /// # Panics
    /// If `path` is not in the table of keys.
    pub fn set_text(&mut self, path: &'static str, text: &str) -> Result<(), DecodeError> {
        let key = self.table.find(path).expect("every flag maps to a known key");
        let value = match key.shape {
            Shape::Int | Shape::Uint => {
                let number = gocompat::strconv::parse_int(text).ok();
                let number = number.filter(|number| key.shape == Shape::Int || *number >= 0);
                let why = || messages::type_error(&keys::shown(path), key.shape, "string");
                number.ok_or_else(|| DecodeError::Types(vec![why()]))?.into()
            }
            Shape::Bool => Value::Bool(gocompat::strconv::parse_bool(text).unwrap_or(false)),
            Shape::List => json!([text]),
            Shape::Map => {
                let (name, value) = text.split_once(':').unwrap_or((text, ""));
                json!({name: value})
            }
            Shape::Duration => {
                check_duration(text).map_err(|why| DecodeError::Duration {
                    name: keys::shown_duration(path),
                    why: why.to_string(),
                })?;
                Value::from(text)
            }
            // These keys are ignored. As a string, "false" would be reported as if it enabled a
            // feature.
            Shape::Any if text == "false" => Value::Bool(false),
            Shape::Text
            | Shape::DurationMap
            | Shape::Definitions
            | Shape::Definition
            | Shape::Float
            | Shape::Any => Value::from(text),
        };
        self.add(path, value);
        Ok(())
    }

    /// Extends the list or map of a key, or replaces any other value.
    pub(super) fn add(&mut self, path: &'static str, value: Value) {
        match (self.values.get_mut(path), value) {
            (Some(Value::Array(old)), Value::Array(new)) => old.extend(new),
            (Some(Value::Object(old)), Value::Object(new)) => old.extend(new),
            (_, value) => self.insert(path, value),
        }
    }

    /// Adds all values of a later document.
    pub(super) fn extend(&mut self, later: Self) {
        later.into_entries().for_each(|(path, value)| self.add(path, value));
    }

    /// The value of a key, if it has one.
    pub fn get(&self, path: &str) -> Option<&Value> {
        self.values.get(path)
    }

    /// Every key that has a value, in alphabetical order.
    pub fn entries(&self) -> impl Iterator<Item = (&'static str, &Value)> {
        self.values.iter().map(|(path, value)| (*path, value))
    }

    /// Sets a key. The value must have the key's shape.
    pub(super) fn insert(&mut self, path: &'static str, value: Value) {
        self.values.insert(path, value);
    }

    pub(super) fn remove(&mut self, path: &str) -> Option<Value> {
        self.values.remove(path)
    }

    pub(super) fn get_mut(&mut self, path: &str) -> Option<&mut Value> {
        self.values.get_mut(path)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (&'static str, Value)> {
        self.values.into_iter()
    }
}

/// Converts a JSON number to an integer. Accepts `8.5e3` and drops a fraction, as Consul 0.7.1 does.
pub(super) fn integer(number: &serde_json::Number) -> Option<i64> {
    number.as_i64().or_else(|| format!("{:.0}", number.as_f64()?.trunc()).parse().ok())
}

/// Returns the element of a list that has only one, null for an empty list, and any other value as it is.
///
/// A current Consul reads every value that should be no list in this way, since HCL turns each block into a list.
pub(super) fn unwrapped(value: &Value) -> &Value {
    match value.as_array().map(Vec::as_slice) {
        Some([]) => &Value::Null,
        Some([only]) => only,
        _ => value,
    }
}

fn check_duration(text: &str) -> Result<(), InvalidDuration> {
    // An empty string means unset, as for every key.
    if text.is_empty() || GoDuration::parse(text)?.0 >= 0 {
        Ok(())
    } else {
        Err(InvalidDuration::Negative(text.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decoded(text: &str) -> Vec<(&'static str, Value)> {
        decode(text.as_bytes()).unwrap().into_entries().collect()
    }

    #[test]
    fn reads_keys_in_any_case() {
        assert_eq!(
            decoded(r#"{"SERVER": true, "Ports": {"HTTP": 81.0}, "encrypt": null}"#),
            [("ports.http", json!(81)), ("server", json!(true))]
        );
        assert_eq!(
            decoded(
                r#"{"service": {"Name": "a"}, "services": [{"name": "b"}], "recursor": "1.2.3.4"}"#
            ),
            [
                ("recursors", json!(["1.2.3.4"])),
                ("services", json!([{"name": "b"}, {"Name": "a"}]))
            ]
        );
        assert_eq!(
            decoded(
                r#"{"statsd_addr": "a", "dogstatsd_tags": ["x"], "snapshot_agent": {"any": [1]}}"#
            ),
            [
                ("snapshot_agent", json!({"any": [1]})),
                ("telemetry.dogstatsd_tags", json!(["x"])),
                ("telemetry.statsd_address", json!("a"))
            ]
        );
    }

    #[test]
    fn errors_have_the_original_messages() {
        let cases = [
            ("", "EOF"),
            ("  \n", "EOF"),
            ("[]", "expected a map, got 'slice'"),
            (
                r#"{"server": "true"}"#,
                "1 error(s) decoding:\n\n* 'server' expected type 'bool', got unconvertible type 'string' (line 1)",
            ),
            (
                r#"{"ports": {"http": "8500"}, "bootstrap": 1}"#,
                "2 error(s) decoding:\n\n* 'Ports.http' expected type 'int', got unconvertible type 'string' (line 1)\n* 'bootstrap' expected type 'bool', got unconvertible type 'float64' (line 1)",
            ),
            (
                r#"{"ports": {"http": 1e99}}"#,
                "1 error(s) decoding:\n\n* 'Ports.http' expected type 'int', got unconvertible type 'float64' (line 1)",
            ),
            (
                r#"{"ports": 1}"#,
                "1 error(s) decoding:\n\n* 'ports' expected a map, got 'float64' (line 1)",
            ),
            (
                r#"{"start_join": "a"}"#,
                "1 error(s) decoding:\n\n* 'start_join': source data must be an array or slice, got string (line 1)",
            ),
            (
                r#"{"start_join": ["a", 1]}"#,
                "1 error(s) decoding:\n\n* 'start_join[1]' expected type 'string', got unconvertible type 'float64' (line 1)",
            ),
            (
                r#"{"services": [1]}"#,
                "1 error(s) decoding:\n\n* 'services[0]' expected a map, got 'float64' (line 1)",
            ),
            (
                "{\"b\": 1,\n \"a\": 2,\n \"ports\": {\n\"x\": 3}}",
                "Config has invalid keys: Ports.x,a,b (lines 4, 2, 1)",
            ),
            (
                r#"{"ports": [{"http": 1}, {"http": 1}, {"http": 2}]}"#,
                "1 error(s) decoding:\n\n* 'ports.http' is repeated with another value; remove one of them (line 1)",
            ),
            (r#"{"server": true, "SERVER": true}"#, "Config has invalid keys: SERVER (line 1)"),
            (
                "{\n\"retry_interval\": \"5\"}",
                "RetryInterval invalid: time: missing unit in duration 5 (line 2)",
            ),
            (
                r#"{"dns_config": {"service_ttl": {"*": "1d"}}}"#,
                "ServiceTTL invalid: time: unknown unit d in duration 1d (line 1)",
            ),
            (
                r#"{"node_meta": {"a": 1}}"#,
                "1 error(s) decoding:\n\n* 'node_meta[a]' expected type 'string', got unconvertible type 'float64' (line 1)",
            ),
        ];
        for (text, message) in cases {
            assert_eq!(decode(text.as_bytes()).unwrap_err().to_string(), message, "{text}");
        }
        for broken in ["{", "{\"a\"", "nul", "{]", &"[".repeat(100_000)] {
            decode(broken.as_bytes()).unwrap_err();
        }
        decode(&[0xff, 0xfe, 0]).unwrap_err();
    }

    /// Windows editors and shells write these encodings.
    #[test]
    fn byte_order_marks_and_utf16_are_read() {
        let text = r#"{"node_name": "zürich"}"#;
        let marked = format!("\u{feff}{text}");
        let wide: Vec<u8> = marked.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [marked.as_bytes(), &wide] {
            assert_eq!(decode(bytes), decode(text.as_bytes()));
        }
        let reason = decode(b"{\n\"node_name\": \"z\xfcrich\"}").unwrap_err();
        assert!(
            reason.to_string().starts_with("not UTF-8 text: line 2 may be in Windows-1252"),
            "{reason}"
        );
    }

    #[test]
    fn flags_decode_like_files() {
        let mut document = Document::new();
        document.set_text("start_join", "a").unwrap();
        document.set_text("start_join", "b").unwrap();
        document.set_text("ports.http", "-1").unwrap();
        document.set_text("server", "true").unwrap();
        document.set_text("node_meta", "rack:a:1").unwrap();
        let entries: Vec<_> = document.clone().into_entries().collect();
        assert_eq!(
            entries,
            [
                ("node_meta", json!({"rack": "a:1"})),
                ("ports.http", json!(-1)),
                ("server", json!(true)),
                ("start_join", json!(["a", "b"])),
            ]
        );
        let reason = document.set_text("retry_interval", "x").unwrap_err();
        assert_eq!(reason.to_string(), "RetryInterval invalid: time: invalid duration x");
    }
}
