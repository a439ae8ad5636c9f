//! Checks each value of a parsed file against a table of keys.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};

use serde_json::{Map, Value};

use super::{Document, InvalidDuration, check_duration, integer, unwrapped};
use crate::key::{Effect, Key, Shape, Table};
use crate::location::Step;
use crate::merge;

/// The most faults of one class that are reported. Finding the line of each reads the whole file.
const FAULTS_MAX: usize = 100;

/// What is wrong with a key or its value. Each program has its own messages for these.
#[derive(Debug)]
pub(crate) enum Fault {
    /// The key is not in the table, or the object has it already in another case.
    Unknown { path: String, is_repeated: bool },
    /// Two blocks of a list give the key different values.
    Repeated(&'static Key),
    /// The value requests a feature that is missing here.
    Refused(&'static Key),
    /// The value of a key or group, or one of its elements, has the wrong type.
    Type { path: &'static str, is_element: bool, expected: Shape, found: Value },
    /// A string is not a valid duration.
    Duration(&'static Key, InvalidDuration),
}

/// A valid key in a file.
#[derive(Debug)]
pub(crate) struct Accepted {
    pub(crate) key: &'static Key,
    /// Its path in the file.
    pub(crate) location: Vec<Step>,
    /// Its value, if another would replace it instead of adding to it.
    pub(crate) value: Option<Value>,
}

/// The state of decoding one file. It collects faults, so that the user sees them all at once.
#[derive(Debug)]
pub(crate) struct Decoder {
    document: Document,
    /// Values of aliases and singular forms such as `service`, merged into their target keys last.
    aliased: Vec<(&'static Key, Value)>,
    /// The path of the current value.
    location: Vec<Step>,
    /// The number of recorded faults of each class.
    counts: HashMap<Discriminant<Fault>, usize>,
    /// The valid keys.
    pub(crate) accepted: Vec<Accepted>,
    /// The faults, each with the path of its value in the file.
    pub(crate) faults: Vec<(Fault, Vec<Step>)>,
}

impl Decoder {
    /// Reads an object whose keys all lie under `group`, which ends with a dot or is empty.
    pub(crate) fn read(table: &'static Table, group: &str, object: Map<String, Value>) -> Self {
        let mut decoder = Self {
            document: Document::of(table),
            aliased: Vec::new(),
            location: Vec::new(),
            counts: HashMap::new(),
            accepted: Vec::new(),
            faults: Vec::new(),
        };
        decoder.object(group, object);
        decoder
    }

    fn object(&mut self, group: &str, object: Map<String, Value>) {
        let table = self.document.table;
        // An exact spelling wins over one that differs in case, whichever comes first.
        let (exact, other): (Vec<_>, Vec<_>) = object.into_iter().partition(|(name, _)| {
            let path = format!("{group}{name}");
            table.find(&path).is_some() || table.groups().any(|group| group == path)
        });
        let mut seen = Vec::new();
        for (name, value) in exact.into_iter().chain(other) {
            let path = format!("{group}{name}");
            let key = table.find_spelled(&path);
            self.location.push(Step::Member(name));
            match key.map(|key| key.path).or_else(|| table.find_group(&path)) {
                Some(canonical) if !seen.contains(&canonical) => {
                    seen.push(canonical);
                    match (key, value) {
                        (_, Value::Null) => {}
                        (Some(key), value) => self.value(key, value),
                        (None, value) => self.group(canonical, value),
                    }
                }
                known => self.fault(Fault::Unknown { path, is_repeated: known.is_some() }, None),
            }
            self.location.pop();
        }
    }

    fn group(&mut self, path: &'static str, value: Value) {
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
            found => self.wrong_type(path, None, Shape::Definition, found),
        }
    }

    /// Records a fault of the current value, or of one of its elements.
    fn fault(&mut self, fault: Fault, element: Option<Step>) {
        let count = self.counts.entry(discriminant(&fault)).or_default();
        if *count < FAULTS_MAX {
            *count += 1;
            self.faults.push((fault, self.location.iter().cloned().chain(element).collect()));
        }
    }

    fn wrong_type(
        &mut self,
        path: &'static str,
        step: Option<Step>,
        expected: Shape,
        found: Value,
    ) {
        self.fault(Fault::Type { path, is_element: step.is_some(), expected, found }, step);
    }

    fn value(&mut self, key: &'static Key, mut value: Value) {
        let is_list = matches!(key.shape, Shape::List | Shape::Definitions | Shape::Any);
        if !is_list && value.is_array() {
            value = unwrapped(&value).clone();
        }
        empty_null_elements(&mut value, key.shape);
        match (key.shape, &value) {
            (_, Value::Null) => return,
            (Shape::Any, _)
            | (Shape::Text, Value::String(_))
            | (Shape::Bool, Value::Bool(_))
            | (Shape::Float, Value::Number(_))
            | (Shape::Definition, Value::Object(_)) => {}
            (Shape::Uint, Value::Number(number)) if number.is_u64() => {}
            (Shape::Int, Value::Number(number)) if integer(number).is_some() => {
                value = integer(number).into();
            }
            (Shape::Duration, Value::String(text)) => {
                if let Err(why) = check_duration(text) {
                    return self.fault(Fault::Duration(key, why), None);
                }
            }
            (Shape::List | Shape::Definitions | Shape::Definition, Value::Array(items)) => {
                for (index, item) in items.iter().enumerate() {
                    self.element(key, Step::Element(index), item);
                }
            }
            (Shape::Map | Shape::DurationMap, Value::Object(members)) => {
                for (name, member) in members {
                    self.element(key, Step::Member(name.clone()), member);
                }
            }
            (expected, _) => return self.wrong_type(key.path, None, expected, value),
        }
        if key.requests_feature.is_some_and(|requests| requests(&value)) {
            return self.fault(Fault::Refused(key), None);
        }
        let replaceable = merge::replaces(key.into.unwrap_or(key.path)).then(|| value.clone());
        let differs =
            |earlier: &Accepted| earlier.key.path == key.path && earlier.value != replaceable;
        if key.effect != Effect::Ignored && self.accepted.iter().any(differs) {
            return self.fault(Fault::Repeated(key), None);
        }
        self.accepted.push(Accepted { key, location: self.location.clone(), value: replaceable });
        match key.into {
            None if merge::replaces(key.path) => self.document.insert(key.path, value),
            None => self.document.add(key.path, value),
            Some(_) => self.aliased.push((key, value)),
        }
    }

    /// Checks an element of a list or a member of an object.
    fn element(&mut self, key: &'static Key, step: Step, element: &Value) {
        let has_objects = matches!(key.shape, Shape::Definitions | Shape::Definition);
        let expected = if has_objects { Shape::Definition } else { Shape::Text };
        match (expected, element) {
            (Shape::Text, Value::String(text)) if key.shape == Shape::DurationMap => {
                if let Err(why) = check_duration(text) {
                    self.fault(Fault::Duration(key, why), Some(step));
                }
            }
            (Shape::Text, Value::String(_)) | (Shape::Definition, Value::Object(_)) => {}
            _ => self.wrong_type(key.path, Some(step), expected, element.clone()),
        }
    }

    /// Returns the valid keys, with aliases resolved.
    pub(crate) fn into_document(mut self) -> Document {
        for (key, value) in self.aliased {
            let Some(path) = key.into else { continue };
            let shape = self.document.table.find(path).map(|target| target.shape);
            match (shape, self.document.get_mut(path)) {
                (Some(Shape::Definitions | Shape::List), Some(Value::Array(list))) => match value {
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

/// Replaces null by the empty string in a list or map of strings, as Go's decoder does.
fn empty_null_elements(value: &mut Value, shape: Shape) {
    let elements: Vec<&mut Value> = match (shape, value) {
        (Shape::List, Value::Array(items)) => items.iter_mut().collect(),
        (Shape::Map | Shape::DurationMap, Value::Object(members)) => members.values_mut().collect(),
        _ => return,
    };
    elements.into_iter().filter(|it| it.is_null()).for_each(|it| *it = "".into());
}
