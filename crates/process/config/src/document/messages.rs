//! The agent's messages about invalid files. Those about unknown keys and wrong types are Consul 0.7.1's.

use serde_json::Value;

use super::decoder::{Decoder, Fault};
use crate::key::Shape;
use crate::location::Step;
use crate::review::{Finding, KeyTreatment};
use crate::syntax::Parsed;
use crate::{keys, spelling};

/// An error from decoding a configuration file.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The file is empty.
    #[error("EOF")]
    Empty,
    /// The file has a syntax error.
    #[error("{0}")]
    Syntax(String),
    /// The top-level value is not an object.
    #[error("expected a map, got '{0}'")]
    NotAnObject(&'static str),
    /// The file is a policy, with a rule under this key.
    #[error(
        "this file has ACL rules ({0}) instead of settings; move it out of the configuration, and pass it to 'consul acl policy create'"
    )]
    Rules(String),
    /// Values of the wrong type and second values of a key, one line each.
    #[error("{} error(s) decoding:\n\n{}", .0.len(), bullets(.0))]
    Types(Vec<String>),
    /// Unknown keys and their line numbers.
    #[error("Config has invalid keys: {} ({}){}", .0.join(","), format_lines(.1), spelling::suggest_keys(.0))]
    InvalidKeys(Vec<String>, Vec<usize>),
    /// Unsupported features of later Consul releases, one message each.
    #[error("{}", .0.join("; "))]
    Unsupported(Vec<String>),
    /// An invalid duration.
    #[error("{name} invalid: {why}")]
    Duration {
        /// The key, as Consul 0.7.1's messages name it.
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

/// Returns the error of a file: all its faults of the most basic class.
pub(super) fn error(decoder: &Decoder, parsed: &Parsed) -> Option<DecodeError> {
    let line = |steps: &[Step]| parsed.line(steps).unwrap_or(1);
    let sorted = |is_of_class: fn(&Fault) -> bool| {
        let faults = decoder.faults.iter().filter(|(fault, _)| is_of_class(fault));
        let mut all: Vec<_> =
            faults.map(|(it, steps)| (describe(it, steps), line(steps))).collect();
        all.sort_by(|one, other| one.0.cmp(&other.0));
        (!all.is_empty()).then_some(all)
    };
    let with_lines = |all: Vec<(String, usize)>| {
        all.into_iter().map(|(why, line)| format!("{why} (line {line})")).collect()
    };
    if let Some(all) = sorted(|it| matches!(it, Fault::Type { .. } | Fault::Repeated(_))) {
        return Some(DecodeError::Types(with_lines(all)));
    }
    if let Some(all) = sorted(|it| matches!(it, Fault::Unknown { .. })) {
        let (names, lines) = all.into_iter().unzip();
        return Some(DecodeError::InvalidKeys(names, lines));
    }
    if let Some(all) = sorted(|it| matches!(it, Fault::Refused(_))) {
        return Some(DecodeError::Unsupported(with_lines(all)));
    }
    let (Fault::Duration(key, why), steps) = decoder.faults.first()? else { return None };
    let why = format!("{why} (line {})", line(steps));
    Some(DecodeError::Duration { name: keys::shown_duration(key.path), why })
}

/// Returns a finding for every fault of a file.
pub(super) fn findings(decoder: &Decoder, parsed: &Parsed) -> Vec<Finding> {
    let finding = |verdict, message, steps: &[Step]| Finding::at(parsed, steps, verdict, message);
    let mut faults = Vec::from_iter(&decoder.faults);
    faults.sort_by_key(|(fault, _)| match fault {
        Fault::Unknown { .. } => 0,
        Fault::Refused(_) => 1,
        Fault::Type { .. } | Fault::Repeated(_) => 2,
        Fault::Duration(..) => 3,
    });
    let faults = faults.into_iter().map(|(fault, steps)| match (fault, describe(fault, steps)) {
        (Fault::Unknown { .. }, name) => {
            let message = format!("unknown key{}", spelling::suggest_keys(&[name]));
            finding(KeyTreatment::Unknown, message, steps)
        }
        (Fault::Refused(_), message) => finding(KeyTreatment::Refused, message, steps),
        (Fault::Type { .. } | Fault::Repeated(_) | Fault::Duration(..), message) => {
            finding(KeyTreatment::Invalid, message, steps)
        }
    });
    faults.collect()
}

/// Returns the message of a fault; for an unknown key, only its name.
fn describe(fault: &Fault, steps: &[Step]) -> String {
    match fault {
        Fault::Unknown { path, .. } => keys::shown(path),
        Fault::Repeated(key) => {
            format!("'{}' is repeated with another value; remove one of them", key.path)
        }
        Fault::Refused(key) => {
            format!("{} belongs to later releases and isn't supported: {}", key.path, key.text)
        }
        Fault::Type { path, is_element, expected, found } => {
            let element = match steps.last().filter(|_| *is_element) {
                Some(Step::Element(index)) => format!("[{index}]"),
                Some(Step::Member(name)) => format!("[{name}]"),
                None => String::new(),
            };
            type_error(&(keys::shown(path) + &element), *expected, go_type(found))
        }
        Fault::Duration(key, why) => format!("{} invalid: {why}", keys::shown_duration(key.path)),
    }
}

pub(super) fn type_error(shown: &str, expected: Shape, found: &str) -> String {
    let expected = match expected {
        Shape::Bool => "bool",
        Shape::Int | Shape::Uint => "int",
        Shape::Float => "float64",
        Shape::Text | Shape::Duration | Shape::Any => "string",
        Shape::List | Shape::Definitions => {
            return format!("'{shown}': source data must be an array or slice, got {found}");
        }
        Shape::Map | Shape::DurationMap | Shape::Definition => {
            return format!("'{shown}' expected a map, got '{found}'");
        }
    };
    format!("'{shown}' expected type '{expected}', got unconvertible type '{found}'")
}

/// The Go type name of a JSON value.
pub(super) fn go_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "nil",
        Value::Bool(_) => "bool",
        Value::Number(_) => "float64",
        Value::String(_) => "string",
        Value::Array(_) => "slice",
        Value::Object(_) => "map",
    }
}
