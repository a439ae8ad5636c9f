//! Decoding of one configuration file, checked against the table of keys.

use std::collections::BTreeMap;

use model::GoDuration;
use serde_json::Value;

use super::keys::{self, Key, Shape};
use super::location::{self, Step};
use super::unsupported;

/// A decoded configuration: a map from key paths to values of each key's shape. Integers are JSON
/// numbers that fit an `i64`. Unset keys are absent.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Document {
    values: BTreeMap<&'static str, Value>,
}

/// An error from decoding a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The file is empty.
    #[error("EOF")]
    Empty,
    /// The file is not valid JSON.
    #[error("{0}")]
    Syntax(String),
    /// The top-level value is not an object.
    #[error("expected a map, got '{0}'")]
    NotAnObject(&'static str),
    /// Values of the wrong type, one line each.
    #[error("{} error(s) decoding:\n\n{}", .0.len(), bullets(.0))]
    Types(Vec<String>),
    /// Unknown keys and their line numbers.
    #[error("Config has invalid keys: {} ({})", .0.join(","), format_lines(.1))]
    InvalidKeys(Vec<String>, Vec<usize>),
    /// Unsupported features of later Consul releases, one message each.
    #[error("{}", .0.join("; "))]
    Unsupported(Vec<String>),
    /// An invalid duration.
    #[error("{name} invalid: {why}")]
    Duration {
        /// The key, as the original's messages name it.
        name: String,
        /// What is wrong with the value.
        why: String,
    },
}

fn bullets(lines: &[String]) -> String {
    lines.iter().map(|line| format!("* {line}")).collect::<Vec<_>>().join("\n")
}

fn format_lines(lines: &[usize]) -> String {
    let numbers: Vec<String> = lines.iter().map(ToString::to_string).collect();
    let word = if numbers.len() == 1 { "line" } else { "lines" };
    format!("{word} {}", numbers.join(", "))
}

/// Decodes one configuration file.
///
/// As in the original, text after the first JSON value is ignored.
///
/// # Errors
/// If the file is invalid. Unknown keys and wrong types have the original's messages.
pub fn decode(bytes: &[u8]) -> Result<Document, DecodeError> {
    let text = wire::text::decode(bytes).map_err(|error| DecodeError::Syntax(error.to_string()))?;
    let mut values = serde_json::Deserializer::from_str(&text).into_iter::<Value>();
    let root = match values.next() {
        None => return Err(DecodeError::Empty),
        Some(Err(error)) => return Err(DecodeError::Syntax(error.to_string())),
        Some(Ok(root)) => root,
    };
    let Value::Object(root) = root else {
        return Err(DecodeError::NotAnObject(go_type(&root)));
    };

    let mut decoder = Decoder::default();
    decoder.object("", root);
    decoder.finish(&text)
}

impl Document {
    /// Creates an empty document.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets `path` from the value of a flag, parsed according to the key's shape.
    ///
    /// # Errors
    /// If `text` is invalid for that shape.
    ///
    /// # Panics
    /// If `path` is not in the table of keys.
    pub fn set_text(&mut self, path: &'static str, text: &str) -> Result<(), DecodeError> {
        let key = keys::find(path).expect("every flag maps to a known key");
        let value = match key.shape {
            Shape::Int => model::strconv::parse_int(text).map(Value::from).map_err(|_| {
                DecodeError::Types(vec![type_error(&keys::shown(path), "int", "string")])
            })?,
            Shape::Bool => Value::Bool(model::strconv::parse_bool(text).unwrap_or(false)),
            Shape::List => {
                let mut list = match self.values.remove(path) {
                    Some(Value::Array(list)) => list,
                    _ => Vec::new(),
                };
                list.push(Value::from(text));
                Value::Array(list)
            }
            Shape::Map => {
                let mut map = match self.values.remove(path) {
                    Some(Value::Object(map)) => map,
                    _ => serde_json::Map::new(),
                };
                let (name, value) = text.split_once(':').unwrap_or((text, ""));
                map.insert(name.to_owned(), Value::from(value));
                Value::Object(map)
            }
            Shape::Duration => {
                check_duration(path, text)?;
                Value::from(text)
            }
            // These keys are ignored. As a string, "false" would be reported as if it enabled a
            // feature.
            Shape::Any if text == "false" => Value::Bool(false),
            Shape::Text
            | Shape::DurationMap
            | Shape::Definitions
            | Shape::Definition
            | Shape::Any => Value::from(text),
        };
        self.values.insert(path, value);
        Ok(())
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

    pub(super) fn get_mut(&mut self, path: &str) -> Option<&mut Value> {
        self.values.get_mut(path)
    }

    pub(super) fn into_entries(self) -> impl Iterator<Item = (&'static str, Value)> {
        self.values.into_iter()
    }
}

/// The state of decoding one file. It collects errors, so that the user sees them all at once.
#[derive(Debug, Default)]
struct Decoder {
    document: Document,
    /// Values of aliases and singular forms such as `service`, merged into their target keys last.
    aliased: Vec<(&'static Key, Value)>,
    /// The path of the current value.
    location: Vec<Step>,
    type_errors: Vec<LocatedError>,
    unknown: Vec<LocatedError>,
    unsupported: Vec<LocatedError>,
    duration_errors: Vec<(DecodeError, Vec<Step>)>,
}

/// An error message and the path of the invalid value.
type LocatedError = (String, Vec<Step>);

impl Decoder {
    /// Reads an object whose keys all lie under `group`, which ends with a dot or is empty.
    fn object(&mut self, group: &str, object: serde_json::Map<String, Value>) {
        // An exact spelling wins over one that differs in case, whichever comes first.
        let (exact, other): (Vec<_>, Vec<_>) = object.into_iter().partition(|(name, _)| {
            keys::find(&format!("{group}{name}")).is_some()
                || (group.is_empty() && keys::find_group(name) == Some(name))
        });
        let mut seen = Vec::new();
        for (name, value) in exact.into_iter().chain(other) {
            let path = format!("{group}{name}");
            let canonical = match keys::find_spelled(&path) {
                Some(key) => key.path,
                None if group.is_empty() => keys::find_group(&name).unwrap_or(""),
                None => "",
            };
            self.location.push(Step::Member(name));
            if canonical.is_empty() || seen.contains(&canonical) {
                self.unknown.push((keys::shown(&path), self.location.clone()));
            } else {
                seen.push(canonical);
                match (keys::find(canonical), value) {
                    (_, Value::Null) => {}
                    (Some(key), value) => self.value(key, value),
                    (None, Value::Object(members)) => {
                        self.object(&format!("{canonical}."), members)
                    }
                    (None, value) => {
                        let found = go_type(&value);
                        self.push_type_error(format!(
                            "'{canonical}' expected a map, got '{found}'"
                        ));
                    }
                }
            }
            self.location.pop();
        }
    }

    /// Records a type error for the current value.
    fn push_type_error(&mut self, reason: String) {
        self.type_errors.push((reason, self.location.clone()));
    }

    /// Records a type error for a child of the current value.
    fn push_type_error_at(&mut self, step: Step, reason: String) {
        let location = self.location.iter().cloned().chain([step]);
        self.type_errors.push((reason, location.collect()));
    }

    fn value(&mut self, key: &'static Key, value: Value) {
        let shown = keys::shown(key.path);
        let value = match (key.shape, value) {
            (Shape::Any, value)
            | (Shape::Text, value @ Value::String(_))
            | (Shape::Bool, value @ Value::Bool(_))
            | (Shape::Definition, value @ Value::Object(_)) => value,
            (Shape::Int, Value::Number(number)) => match integer(&number) {
                Some(integer) => Value::from(integer),
                None => return self.push_type_error(type_error(&shown, "int", "float64")),
            },
            (Shape::Duration, Value::String(text)) => {
                if let Err(reason) = check_duration(key.path, &text) {
                    return self.duration_errors.push((reason, self.location.clone()));
                }
                Value::String(text)
            }
            (Shape::List, Value::Array(items)) => {
                for (position, item) in items.iter().enumerate() {
                    if !item.is_string() {
                        let item_name = format!("{shown}[{position}]");
                        let reason = type_error(&item_name, "string", go_type(item));
                        self.push_type_error_at(Step::Element(position), reason);
                    }
                }
                Value::Array(items)
            }
            (Shape::Map | Shape::DurationMap, Value::Object(members)) => {
                for (name, member) in &members {
                    let step = Step::Member(name.clone());
                    match member {
                        Value::String(text) if key.shape == Shape::DurationMap => {
                            if let Err(reason) = check_duration(key.path, text) {
                                let location = self.location.iter().cloned().chain([step]);
                                self.duration_errors.push((reason, location.collect()));
                            }
                        }
                        Value::String(_) => {}
                        other => {
                            let member_name = format!("{shown}[{name}]");
                            let reason = type_error(&member_name, "string", go_type(other));
                            self.push_type_error_at(step, reason);
                        }
                    }
                }
                Value::Object(members)
            }
            (Shape::Definitions, Value::Array(items)) => {
                for (position, item) in items.iter().enumerate() {
                    if !item.is_object() {
                        let found = go_type(item);
                        let reason = format!("'{shown}[{position}]' expected a map, got '{found}'");
                        self.push_type_error_at(Step::Element(position), reason);
                    }
                }
                Value::Array(items)
            }
            (shape, value) => return self.push_type_error(shape_error(&shown, shape, &value)),
        };
        if let Some(reason) = unsupported::error_for(key.path, &value) {
            self.unsupported.push((reason, self.location.clone()));
        }
        match key.into {
            None => self.document.insert(key.path, value),
            Some(_) => self.aliased.push((key, value)),
        }
    }

    fn finish(mut self, text: &str) -> Result<Document, DecodeError> {
        let line = |location: &[Step]| location::line(text, location).unwrap_or(1);
        let with_lines = |mut errors: Vec<LocatedError>| -> Vec<String> {
            errors.sort_by(|one, other| one.0.cmp(&other.0));
            let errors = errors.iter();
            errors.map(|(why, location)| format!("{why} (line {})", line(location))).collect()
        };
        if !self.type_errors.is_empty() {
            return Err(DecodeError::Types(with_lines(self.type_errors)));
        }
        if !self.unknown.is_empty() {
            self.unknown.sort_by(|one, other| one.0.cmp(&other.0));
            let lines = self.unknown.iter().map(|(_, location)| line(location)).collect();
            let names = self.unknown.into_iter().map(|(name, _)| name).collect();
            return Err(DecodeError::InvalidKeys(names, lines));
        }
        if !self.unsupported.is_empty() {
            return Err(DecodeError::Unsupported(with_lines(self.unsupported)));
        }
        match self.duration_errors.into_iter().next() {
            Some((DecodeError::Duration { name, why }, location)) => {
                let why = format!("{why} (line {})", line(&location));
                return Err(DecodeError::Duration { name, why });
            }
            Some((why, _)) => return Err(why),
            None => {}
        }
        for (key, value) in self.aliased {
            let Some(path) = key.into else { continue };
            match (keys::find(path).map(|target| target.shape), self.document.get_mut(path)) {
                (Some(Shape::Definitions), Some(Value::Array(list))) => list.push(value),
                (Some(Shape::List), Some(Value::Array(list))) => match value {
                    Value::Array(more) => list.extend(more),
                    single => list.push(single),
                },
                (Some(Shape::Definitions | Shape::List), None) if !value.is_array() => {
                    self.document.insert(path, Value::Array(vec![value]));
                }
                (_, None) => self.document.insert(path, value),
                // The canonical key wins over its alias.
                (_, Some(_)) => {}
            }
        }
        Ok(self.document)
    }
}

/// Converts a JSON number to an integer. Accepts `8500.0` and `8.5e3`, as the original does.
pub(super) fn integer(number: &serde_json::Number) -> Option<i64> {
    number.as_i64().or_else(|| {
        let float = number.as_f64().filter(|float| float.fract() == 0.0)?;
        format!("{float:.0}").parse().ok()
    })
}

fn check_duration(path: &str, text: &str) -> Result<(), DecodeError> {
    // An empty string means unset, as for every key.
    if text.is_empty() {
        return Ok(());
    }
    let why = match GoDuration::parse(text) {
        Ok(GoDuration(0..)) => return Ok(()),
        Ok(_) => format!("time: negative duration {text}"),
        Err(why) => why.to_string(),
    };
    Err(DecodeError::Duration { name: keys::shown_duration(path), why })
}

fn shape_error(shown: &str, shape: Shape, found: &Value) -> String {
    let found = go_type(found);
    match shape {
        Shape::Bool => type_error(shown, "bool", found),
        Shape::Int => type_error(shown, "int", found),
        Shape::Text | Shape::Duration | Shape::Any => type_error(shown, "string", found),
        Shape::List | Shape::Definitions => {
            format!("'{shown}': source data must be an array or slice, got {found}")
        }
        Shape::Map | Shape::DurationMap | Shape::Definition => {
            format!("'{shown}' expected a map, got '{found}'")
        }
    }
}

fn type_error(shown: &str, expected: &str, found: &str) -> String {
    format!("'{shown}' expected type '{expected}', got unconvertible type '{found}'")
}

/// The Go type name of a JSON value, as in the original's messages.
fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn decoded(text: &str) -> Vec<(&'static str, Value)> {
        decode(text.as_bytes()).unwrap().into_entries().collect()
    }

    #[test]
    fn reads_keys_in_any_case_and_ignores_what_follows() {
        assert_eq!(
            decoded(
                r#"{"SERVER": true, "Ports": {"HTTP": 81.0}, "encrypt": null} {"server": 7} x"#
            ),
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
                r#"{"ports": {"http": 1.5}}"#,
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
            reason.to_string().starts_with("not UTF-8 text: byte 0xfc at offset 17, line 2"),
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
