//! Decodes the object `snapshot_agent` of one file.

use serde_json::{Map, Value};

use super::{Block, DESTINATIONS, Files, KEYS, ROOT, StorageKind};
use crate::document::decoder::{Decoder, Fault};
use crate::key::Shape;
use crate::location::{Step, format_path};
use crate::spelling::nearest;
use crate::syntax::Parsed;
use crate::{DecodeError, Document, Format};

/// The maximum number of elements in a list.
pub(super) const LIST_MAX: usize = 64;

/// The group of the retention rules, and the beginning of their names. A destination can override them.
const RETENTION: (&str, &str) = ("snapshot.", "retain");

/// An error in one file.
#[derive(Debug, thiserror::Error)]
pub enum SectionError {
    /// The file is not valid JSON or HCL.
    #[error(transparent)]
    Syntax(#[from] DecodeError),
    /// The top-level value is not an object.
    #[error("expected an object, found {0}")]
    NotAnObject(&'static str),
    /// A key is unknown, or its value is invalid.
    #[error("{key}: {why}")]
    Key {
        /// The path of the key in the file.
        key: String,
        /// What is wrong.
        why: String,
    },
}

/// Decodes the snapshot agent's settings in a file; `None` if it has none.
///
/// # Errors
/// The first problem.
pub fn decode(bytes: &[u8], format: Format) -> Result<Option<Files>, SectionError> {
    let parsed = Parsed::new(bytes, format)?;
    let root = parsed.root.as_object().ok_or(SectionError::NotAnObject(json_type(&parsed.root)))?;
    let section = match root.get(ROOT) {
        Some(Value::Object(section)) => section,
        Some(other) => return Err(wrong_type(ROOT, "an object", other)),
        None => return Ok(None),
    };
    let mut files = Files::default();
    for (name, value) in section.clone() {
        if name.eq_ignore_ascii_case(DESTINATIONS) {
            destinations(value, &mut files.destinations)?;
        } else {
            // One at a time, because a group may appear in several spellings.
            let values = members(ROOT, "", Map::from_iter([(name, value)]))?;
            values.into_entries().for_each(|(path, value)| files.values.insert(path, value));
        }
    }
    Ok(Some(files))
}

fn destinations(value: Value, into: &mut Vec<Block>) -> Result<(), SectionError> {
    let scope = format!("{ROOT}.{DESTINATIONS}");
    for (name, list) in object(&scope, value)? {
        let (key, groups) = (format!("{scope}.{name}"), StorageKind::ALL.map(StorageKind::group));
        let kind = StorageKind::ALL.into_iter().find(|it| it.group().eq_ignore_ascii_case(&name));
        let (kind, blocks) = match (kind, list) {
            (None, _) => return Err(invalid(&key, unknown(&name, groups.into_iter()))),
            (Some(kind), Value::Array(blocks)) => (kind, blocks),
            (Some(_), Value::Null) => continue,
            (Some(_), other) => return Err(wrong_type(&key, "an array of objects", &other)),
        };
        for (position, block) in blocks.into_iter().enumerate() {
            let path = format!("{DESTINATIONS}.{}[{position}]", kind.group());
            let scope = format!("{ROOT}.{path}");
            let (retention, own) = object(&scope, block)?
                .into_iter()
                .partition(|(name, _)| name.to_ascii_lowercase().starts_with(RETENTION.1));
            let mut values = members(&scope, &format!("{}.", kind.group()), own)?;
            values.extend(members(&scope, RETENTION.0, retention)?);
            into.push(Block { kind, values, path });
        }
    }
    Ok(())
}

fn object(scope: &str, value: Value) -> Result<Map<String, Value>, SectionError> {
    match value {
        Value::Object(members) => Ok(members),
        Value::Null => Ok(Map::new()),
        other => Err(wrong_type(scope, "an object", &other)),
    }
}

/// Decodes the object at `scope` in the file as keys of `group`. Empty values count as unset.
fn members(scope: &str, group: &str, object: Map<String, Value>) -> Result<Document, SectionError> {
    let decoder = Decoder::read(&KEYS, group, object);
    if let Some((fault, steps)) = decoder.faults.first() {
        return Err(describe(scope, group, fault, steps));
    }
    let mut document = Document::of(&KEYS);
    for (path, value) in decoder.into_document().into_entries() {
        let why = match &value {
            Value::Array(items) if items.len() > LIST_MAX => {
                format!("more than {LIST_MAX} strings")
            }
            Value::Array(items) if items.contains(&"".into()) => {
                "expected strings, found an empty string".to_owned()
            }
            Value::String(text) if text.is_empty() => continue,
            Value::Array(items) if items.is_empty() => continue,
            Value::Object(members) if members.is_empty() => continue,
            _ => {
                document.insert(path, value);
                continue;
            }
        };
        return Err(invalid(&format!("{scope}.{path}"), why));
    }
    Ok(document)
}

fn describe(scope: &str, group: &str, fault: &Fault, steps: &[Step]) -> SectionError {
    let key = |steps| format!("{scope}.{}", format_path(steps));
    match fault {
        Fault::Unknown { is_repeated: true, .. } | Fault::Repeated(_) => {
            invalid(&key(steps).to_ascii_lowercase(), "duplicate key")
        }
        Fault::Unknown { path, .. } => {
            let (parent, name) = path.split_at(path.rfind('.').map_or(0, |dot| dot + 1));
            let names = |parent| KEYS.iter().filter_map(move |key| key.path.strip_prefix(parent));
            let retention =
                names(RETENTION.0).filter(|it| !group.is_empty() && it.starts_with(RETENTION.1));
            let known = names(parent).filter(|it| !it.contains('.')).chain(retention);
            invalid(&key(steps), unknown(name, known))
        }
        Fault::Refused(refused) => invalid(&key(steps), refused.text),
        Fault::Duration(_, why) => invalid(&key(steps), why),
        Fault::Type { is_element: true, found, .. } => match steps {
            [steps @ .., Step::Member(name)] => {
                wrong_type(&format!("{}: {name:?}", key(steps)), "a string", found)
            }
            _ => wrong_type(&key(&steps[..steps.len() - 1]), "strings", found),
        },
        Fault::Type { expected: Shape::Uint, found: Value::Number(number), .. } => {
            invalid(&key(steps), format!("{number} is not a non-negative integer"))
        }
        Fault::Type { expected, found, .. } => wrong_type(&key(steps), shape(*expected), found),
    }
}

fn invalid(key: &str, why: impl ToString) -> SectionError {
    SectionError::Key { key: key.to_owned(), why: why.to_string() }
}

fn wrong_type(key: &str, expected: &str, found: &Value) -> SectionError {
    invalid(key, format!("expected {expected}, found {}", json_type(found)))
}

fn unknown<'a>(name: &str, known: impl Iterator<Item = &'a str>) -> String {
    let suggestion = nearest(name, known).map(|it| format!("; did you mean {it}?"));
    format!("unknown key{}", suggestion.unwrap_or_default())
}

fn shape(shape: Shape) -> &'static str {
    match shape {
        Shape::Text => "a string",
        Shape::Bool => "a boolean",
        Shape::Int | Shape::Uint => "an integer",
        Shape::Float => "a number",
        Shape::Duration => "a duration such as \"1h\"",
        Shape::List => "an array of strings",
        Shape::Map | Shape::DurationMap => "an object of strings",
        Shape::Definitions => "an array of objects",
        Shape::Definition | Shape::Any => "an object",
    }
}

fn json_type(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "a boolean",
        Value::Number(_) => "a number",
        Value::String(text) if text.is_empty() => "an empty string",
        Value::String(_) => "a string",
        Value::Array(_) => "an array",
        Value::Object(_) => "an object",
    }
}
