//! Finds the fields of checks that are valid but change nothing, such as the `method` of a TCP check.

use gocompat::GoDuration;
use serde_json::{Map, Value};
use specs::definition::CheckFields;

use super::keys::{Place, in_definitions, letters};
use super::{Definition, check, problem};
use crate::Document;
use crate::location::Problem;
use crate::unsupported::is_set;

/// The most such fields of one file that are reported. Finding the line of each reads the whole file.
const REPORTED_MAX: usize = 200;

/// Returns the fields of definitions that have no effect.
pub(crate) fn fields_without_effect(document: &Document) -> Vec<Problem> {
    in_definitions(document, without_effect).take(REPORTED_MAX).collect()
}

fn without_effect(definition: Definition<'_>, place: Place) -> Vec<Problem> {
    let reason = |key: &str, value: &Value| match (place, letters(key).collect::<String>().as_str())
    {
        (_, "namespace" | "partition") if value == "default" => Some("there is no other"),
        (Place::Service, "tag") if definition.member("tags").is_some() => Some("tags is set"),
        (Place::EmbeddedCheck, "serviceid" | "token") => Some("that of the service applies"),
        (Place::EmbeddedCheck | Place::Check, name) if is_field(name) => {
            is_unused(definition.0, key, value).then_some("this kind of check doesn't use it")
        }
        _ => None,
    };
    let set = definition.0.iter().filter(|(_, value)| is_set(value));
    set.filter_map(|(key, value)| {
        Some(problem(key, format!("has no effect: {}", reason(key, value)?)))
    })
    .collect()
}

fn is_field(name: &str) -> bool {
    let mut fields = CheckFields::default();
    let mut keys = fields.slots().flat_map(|(field, _)| field.keys);
    keys.any(|key| letters(key).eq(name.chars()))
}

/// Whether a check is the same without a field, and with another value of it, since the written one may be the default.
fn is_unused(fields: &Map<String, Value>, key: &str, value: &Value) -> bool {
    let Some(written) = check(Definition(fields)).ok().filter(|it| it.kind.is_some()) else {
        return false;
    };
    let other = match value {
        Value::Bool(is_on) => Value::Bool(!is_on),
        Value::Number(_) => Value::from(4321),
        Value::String(text) if GoDuration::parse(text).is_ok() => Value::from("4321s"),
        Value::String(text) => Value::from(format!("{text}X")),
        Value::Null | Value::Array(_) | Value::Object(_) => Value::Null,
    };
    [Value::Null, other].into_iter().all(|value| {
        let mut changed = fields.clone();
        changed.insert(key.to_owned(), value);
        check(Definition(&changed)).is_ok_and(|changed| changed == written)
    })
}
