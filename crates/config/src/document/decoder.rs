//! Checks each value of a parsed file against the table of keys.

use serde_json::Value;

use super::{DecodeError, Document, check_duration, go_type, integer, shape_error, type_error};
use crate::keys::{self, Effect, Key, Shape};
use crate::location::{self, Step};
use crate::review::{Finding, Verdict};
use crate::syntax::Parsed;
use crate::{spelling, unsupported};

/// The most errors of one kind that are reported. Finding the line of each reads the whole file.
const ERRORS_MAX: usize = 100;

fn push_error<T>(errors: &mut Vec<T>, error: T) {
    if errors.len() < ERRORS_MAX {
        errors.push(error);
    }
}

/// The state of decoding one file. It collects errors, so that the user sees them all at once.
#[derive(Debug, Default)]
pub(super) struct Decoder {
    document: Document,
    /// Values of aliases and singular forms such as `service`, merged into their target keys last.
    aliased: Vec<(&'static Key, Value)>,
    /// The path of the current value.
    location: Vec<Step>,
    /// The effect and the path of each valid key.
    accepted: Vec<(Effect, Vec<Step>)>,
    type_errors: Vec<LocatedError>,
    unknown: Vec<LocatedError>,
    unsupported: Vec<LocatedError>,
    duration_errors: Vec<(DecodeError, Vec<Step>)>,
}

/// An error message and the path of the invalid value.
type LocatedError = (String, Vec<Step>);

impl Decoder {
    pub(super) fn read(parsed: &Parsed) -> Result<Self, DecodeError> {
        let Value::Object(root) = &parsed.root else {
            return Err(DecodeError::NotAnObject(go_type(&parsed.root)));
        };
        let mut decoder = Self::default();
        decoder.object("", root.clone());
        Ok(decoder)
    }

    /// Reads an object whose keys all lie under `group`, which ends with a dot or is empty.
    fn object(&mut self, group: &str, object: serde_json::Map<String, Value>) {
        // An exact spelling wins over one that differs in case, whichever comes first.
        let (exact, other): (Vec<_>, Vec<_>) = object.into_iter().partition(|(name, _)| {
            let path = format!("{group}{name}");
            keys::find(&path).is_some() || keys::groups().any(|group| group == path)
        });
        let mut seen = Vec::new();
        for (name, value) in exact.into_iter().chain(other) {
            let path = format!("{group}{name}");
            let canonical = match keys::find_spelled(&path) {
                Some(key) => key.path,
                None => keys::find_group(&path).unwrap_or(""),
            };
            self.location.push(Step::Member(name));
            if canonical.is_empty() || seen.contains(&canonical) {
                push_error(&mut self.unknown, (keys::shown(&path), self.location.clone()));
            } else {
                seen.push(canonical);
                match (keys::find(canonical), value) {
                    (_, Value::Null) => {}
                    (Some(key), value) => self.value(key, value),
                    (None, value) => self.group(canonical, value),
                }
            }
            self.location.pop();
        }
    }

    fn group(&mut self, path: &str, value: Value) {
        match value {
            Value::Object(members) => self.object(&format!("{path}."), members),
            // HCL that was converted to JSON wraps blocks in a list.
            Value::Array(blocks) if blocks.iter().all(Value::is_object) => {
                for (index, block) in blocks.into_iter().enumerate() {
                    self.location.push(Step::Element(index));
                    self.group(path, block);
                    self.location.pop();
                }
            }
            other => {
                self.push_type_error(format!("'{path}' expected a map, got '{}'", go_type(&other)))
            }
        }
    }

    /// Records a type error for the current value.
    fn push_type_error(&mut self, reason: String) {
        push_error(&mut self.type_errors, (reason, self.location.clone()));
    }

    /// Records a type error for a child of the current value.
    fn push_type_error_at(&mut self, step: Step, reason: String) {
        let location = self.location.iter().cloned().chain([step]);
        push_error(&mut self.type_errors, (reason, location.collect()));
    }

    fn value(&mut self, key: &'static Key, value: Value) {
        let shown = keys::shown(key.path);
        let value = match (key.shape, value) {
            (Shape::Any, value)
            | (Shape::Text, value @ Value::String(_))
            | (Shape::Bool, value @ Value::Bool(_))
            | (Shape::Float, value @ Value::Number(_))
            | (Shape::Definition, value @ Value::Object(_)) => value,
            (Shape::Int, Value::Number(number)) => match integer(&number) {
                Some(integer) => Value::from(integer),
                None => return self.push_type_error(type_error(&shown, "int", "float64")),
            },
            (Shape::Duration, Value::String(text)) => {
                if let Err(reason) = check_duration(key.path, &text) {
                    return push_error(&mut self.duration_errors, (reason, self.location.clone()));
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
                                push_error(&mut self.duration_errors, (reason, location.collect()));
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
            return push_error(&mut self.unsupported, (reason, self.location.clone()));
        }
        self.accepted.push((key.effect, self.location.clone()));
        match key.into {
            None => self.document.insert(key.path, value),
            Some(_) => self.aliased.push((key, value)),
        }
    }

    pub(super) fn findings(&self, parsed: &Parsed) -> Vec<Finding> {
        let mut findings = Vec::new();
        let mut add = |verdict, message, steps: &[Step]| {
            let line = parsed.line(steps).unwrap_or(1);
            findings.push(Finding { key: location::format_path(steps), line, verdict, message });
        };
        for (effect, steps) in &self.accepted {
            match effect {
                // A refused key is accepted only with a value that describes this program.
                Effect::Supported | Effect::NoOp | Effect::Refused => {
                    add(Verdict::Supported, String::new(), steps)
                }
                Effect::Unimplemented | Effect::Ignored => {
                    add(Verdict::NoEffect, "accepted, but has no effect".to_owned(), steps)
                }
            }
        }
        for (name, steps) in &self.unknown {
            let suggestion = spelling::suggest_keys(std::slice::from_ref(name));
            add(Verdict::Unknown, format!("unknown key{suggestion}"), steps);
        }
        for (reason, steps) in &self.unsupported {
            add(Verdict::Refused, reason.clone(), steps);
        }
        for (reason, steps) in &self.type_errors {
            add(Verdict::Invalid, reason.clone(), steps);
        }
        for (error, steps) in &self.duration_errors {
            add(Verdict::Invalid, error.to_string(), steps);
        }
        findings
    }

    pub(super) fn finish(mut self, parsed: &Parsed) -> Result<Document, DecodeError> {
        let line = |location: &[Step]| parsed.line(location).unwrap_or(1);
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
        match self.duration_errors.first().cloned() {
            Some((DecodeError::Duration { name, why }, location)) => {
                let why = format!("{why} (line {})", line(&location));
                Err(DecodeError::Duration { name, why })
            }
            Some((why, _)) => Err(why),
            None => Ok(self.into_document()),
        }
    }

    /// Returns the valid keys, with aliases resolved.
    pub(super) fn into_document(mut self) -> Document {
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
                // As in later releases, the group `acl` wins over the flat keys.
                (_, Some(flat)) if key.path.starts_with("acl.") && value != "" => *flat = value,
                // Otherwise the canonical key wins over its alias.
                (_, Some(_)) => {}
            }
        }
        self.document
    }
}
