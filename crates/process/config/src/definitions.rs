//! Decoding of service and check definitions.
//!
//! As in Consul 0.7.1, keys match regardless of case and underscores.

use std::collections::BTreeSet;

use gocompat::GoDuration;
use model::{Service, Text};
use serde_json::{Map, Value};
use specs::definition::{
    CheckDefinition, CheckFields, Field, Script, ServiceDefinition, ServiceFields, Slot,
};

use super::document::{self, Document, unwrapped};
use super::keys::known;
use super::location::{Problem, Step};
use super::unsupported;

mod effect;
mod keys;
mod objects;

pub(super) use effect::fields_without_effect;
pub(super) use keys::{is_mesh_key, mesh_fields, scope_fields, unknown_keys, unusable_fields};

const SERVICES_KEY: &str = known("services");
const CHECKS_KEY: &str = known("checks");

/// Validates the services and checks that a document defines.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn validate(document: &Document) -> Result<(), Problem> {
    services(list(document, SERVICES_KEY), &mut Vec::new())?;
    checks(list(document, CHECKS_KEY)).map(drop)
}

fn list<'a>(document: &'a Document, key: &str) -> &'a [Value] {
    document.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Decodes a list of service definitions.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn services(
    list: &[Value],
    warnings: &mut Vec<String>,
) -> Result<Vec<ServiceDefinition>, Problem> {
    let mut services = decode(list, SERVICES_KEY, service)?;
    // Consul 0.7.1 ignores these ids. A repeated one would take the check from the earlier service.
    let mut ids = BTreeSet::from([Text::from(model::SERF_HEALTH).to_lowercase()]);
    for ServiceDefinition { service, checks, .. } in &mut services {
        for check in checks.iter_mut().filter(|check| !check.id.is_empty()) {
            if !ids.insert(check.id.to_lowercase()) {
                let (id, name) = (std::mem::take(&mut check.id), &service.name);
                warnings.push(format!(
                    "check id '{id}' is used more than once; service '{name}' gets a derived one"
                ));
            }
        }
    }
    Ok(services)
}

/// Decodes a list of check definitions.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn checks(list: &[Value]) -> Result<Vec<CheckDefinition>, Problem> {
    decode(list, CHECKS_KEY, |definition| {
        let check = check(definition)?;
        if check.id.is_empty() && check.name.is_empty() {
            return Err("Failed to register check '': CheckID missing".to_owned().into());
        }
        if check.kind.is_none() {
            return Err(Problem::from(format!(
                "Failed to register check '{}': Check type is not valid",
                check.name
            )));
        }
        Ok(check)
    })
}

fn decode<T>(
    list: &[Value],
    key: &'static str,
    mut each: impl FnMut(Definition<'_>) -> Result<T, Problem>,
) -> Result<Vec<T>, Problem> {
    let definitions = list.iter().filter_map(|value| Some((value, value.as_object()?)));
    definitions
        .map(|(value, fields)| {
            each(Definition(fields)).map_err(|problem| problem.in_element(key, value))
        })
        .collect()
}

fn service(definition: Definition<'_>) -> Result<ServiceDefinition, Problem> {
    let mut fields = ServiceFields::default();
    definition.read(fields.slots())?;
    // Only files have the legacy field `tag`.
    let tag = definition.text("tag")?;
    fields.tags = fields.tags.or_else(|| (!tag.is_empty()).then(|| vec![tag.to_owned()]));
    let service = Service::from(fields);
    let failed = |reason: &str| {
        Problem::from(format!("Failed to register service '{}': {reason}", service.id))
    };
    if service.name.is_empty() {
        return Err(failed("Service name missing"));
    }
    let mut checks = Vec::new();
    for (steps, embedded) in definition.embedded_checks()? {
        match embedded {
            Value::Object(fields) => {
                let check =
                    check(Definition(fields)).map_err(|problem| problem.below(steps.clone()))?;
                if check.kind.is_some() {
                    checks.push(check);
                } else if fields.values().any(unsupported::is_set) {
                    // Without this check, the service would count as healthy.
                    let reason =
                        "a service's check needs a ttl, or an interval and a target such as http";
                    return Err(Problem::from(reason.to_owned()).below(steps));
                }
            }
            Value::Null => {}
            _ => return Err(failed("a check must be an object").below(steps)),
        }
    }
    Ok(ServiceDefinition { service, checks, token: definition.text("token")?.into() })
}

/// Returns a problem for each check that runs a script, for a configuration that doesn't permit those.
pub(super) fn script_checks(document: &Document) -> impl Iterator<Item = Problem> {
    const REASON: &str = "this check stays critical unless enable_local_script_checks is true";
    keys::in_definitions(document, |definition, _| {
        let kind = check(definition).ok().and_then(|check| check.kind);
        Vec::from_iter(kind.is_some_and(|it| it.runs_scripts()).then(|| REASON.to_owned().into()))
    })
}

fn check(definition: Definition<'_>) -> Result<CheckDefinition, Problem> {
    definition.refuse_unsupported()?;
    let mut fields = CheckFields::default();
    // Beside an `id`, a `check_id` of any type is ignored.
    let has_id = !definition.text("id")?.is_empty();
    definition.read(fields.slots().filter(|(field, _)| !(has_id && field.has_key(b"check_id"))))?;
    if !fields.has_valid_status() {
        let (name, status) = (&fields.common.name, &fields.common.status);
        let reason = format!(
            "Failed to register check '{name}': status must be 'passing', 'warning' or 'critical', not '{status}'"
        );
        return Err(problem("status", reason));
    }
    fields.kind.validate().map_err(|error| error.to_string())?;
    Ok(fields.into_definition(definition.text("token")?.into()))
}

/// The fields of one definition. Missing and null fields decode to their zero value.
#[derive(Clone, Copy)]
struct Definition<'a>(&'a Map<String, Value>);

impl<'a> Definition<'a> {
    /// Decodes these fields. A key takes precedence over its aliases.
    fn read<'s>(
        self,
        slots: impl Iterator<Item = (&'static Field, Slot<'s>)>,
    ) -> Result<(), Problem> {
        for (field, mut slot) in slots {
            for key in field.keys.iter().rev() {
                let name: String = keys::letters(key).collect();
                if self.member(&name).is_some() {
                    self.read_value(&name, &mut slot)?;
                }
            }
        }
        Ok(())
    }

    fn read_value(self, name: &str, slot: &mut Slot<'_>) -> Result<(), Problem> {
        match slot {
            Slot::Text(text) => self.text(name)?.clone_into(text),
            Slot::Flag(flag) => **flag = self.boolean(name)?,
            Slot::OptionalFlag(flag) => **flag = Some(self.boolean(name)?),
            Slot::Count(count) => **count = self.count(name)?,
            Slot::Integer(number) => **number = self.int(name)?,
            Slot::Duration(duration) => **duration = self.duration(name)?,
            Slot::List(list) => **list = self.strings(name)?,
            Slot::Script(script) if self.member(name).is_some_and(Value::is_array) => {
                **script = self.strings(name)?.map(Script::Args);
            }
            Slot::Script(script) => **script = Some(Script::Shell(self.text(name)?.to_owned())),
            Slot::Header(header) => **header = self.header(name)?,
            Slot::Statuses(statuses) => statuses.0 = self.statuses(name)?,
            // `unknown_keys` reports invalid values of these.
            Slot::Meta(meta) => **meta = self.meta(name).unwrap_or_default(),
            Slot::Weights(weights) => **weights = self.weights(name).unwrap_or_default(),
            Slot::Addresses(addresses) => **addresses = self.addresses(name).unwrap_or_default(),
            Slot::Ports(ports) => **ports = self.ports(name).unwrap_or_default(),
            Slot::Locality(locality) => **locality = self.locality(name).unwrap_or_default(),
        }
        Ok(())
    }

    fn member(self, name: &str) -> Option<&'a Value> {
        let found = self.0.iter().find(|(key, _)| keys::letters(key).eq(name.chars()));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    }

    /// Returns a member that should be no list.
    fn single(self, name: &str) -> Option<&'a Value> {
        self.member(name).map(unwrapped).filter(|value| !value.is_null())
    }

    fn text(self, name: &str) -> Result<&'a str, Problem> {
        match self.single(name) {
            None => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(type_error(name, other)),
        }
    }

    fn boolean(self, name: &str) -> Result<bool, Problem> {
        match self.single(name) {
            None => Ok(false),
            Some(Value::Bool(boolean)) => Ok(*boolean),
            Some(other) => Err(type_error(name, other)),
        }
    }

    fn int(self, name: &str) -> Result<i64, Problem> {
        match self.single(name) {
            None => Ok(0),
            Some(value) => integer(value).ok_or_else(|| type_error(name, value)),
        }
    }

    /// Decodes an integer that may be quoted, as in a current Consul.
    fn lenient_int(self, name: &str) -> Result<i64, Problem> {
        let quoted = self.member(name).and_then(|value| value.as_str()?.parse().ok());
        quoted.map_or_else(|| self.int(name), Ok)
    }

    /// Decodes a non-negative integer.
    fn count(self, name: &str) -> Result<u32, Problem> {
        let number = self.lenient_int(name)?;
        u32::try_from(number)
            .map_err(|_| problem(name, format!("a definition's '{name}' can't be {number}")))
    }

    /// Decodes a Go duration string or a number of nanoseconds.
    fn duration(self, name: &str) -> Result<GoDuration, Problem> {
        match self.single(name) {
            None => Ok(GoDuration(0)),
            Some(Value::String(text)) if text.is_empty() => Ok(GoDuration(0)),
            Some(Value::String(text)) => GoDuration::parse(text)
                .map_err(|error| problem(name, format!("invalid {name} in a definition: {error}"))),
            Some(value) => integer(value).map(GoDuration).ok_or_else(|| type_error(name, value)),
        }
    }

    fn list(self, name: &str) -> Result<&'a [Value], Problem> {
        match self.member(name) {
            None => Ok(&[]),
            Some(Value::Array(items)) => Ok(items),
            Some(other) => Err(type_error(name, other)),
        }
    }

    fn strings(self, name: &str) -> Result<Option<Vec<String>>, Problem> {
        let Some(list) = self.member(name) else {
            return Ok(None);
        };
        let text = |item: &Value| item.as_str().or(item.is_null().then_some("")).map(str::to_owned);
        let strings: Option<Vec<String>> = self.list(name)?.iter().map(text).collect();
        strings.map(Some).ok_or_else(|| type_error(name, list))
    }

    /// Decodes a list of HTTP statuses, which may be numbers.
    fn statuses(self, name: &str) -> Result<Vec<String>, Problem> {
        let text = |item: &Value| match item {
            Value::String(text) => Ok(text.clone()),
            Value::Number(number) => Ok(number.to_string()),
            other => Err(type_error(name, other)),
        };
        self.list(name)?.iter().map(text).collect()
    }
}

fn integer(value: &Value) -> Option<i64> {
    match value {
        Value::Number(number) => document::integer(number),
        _ => None,
    }
}

/// Creates a type error. Lists and objects are not quoted, because they may contain a token.
fn type_error(name: &str, value: &Value) -> Problem {
    let what = match value {
        Value::Array(_) => "a list",
        Value::Object(_) => "an object",
        scalar => &scalar.to_string(),
    };
    problem(name, format!("a definition's '{name}' has a value of the wrong type: {what}"))
}

/// Creates an error for the field `name`.
fn problem(name: &str, reason: String) -> Problem {
    Problem::from(reason).below([Step::Member(name.to_owned())])
}

#[cfg(test)]
mod later_tests;
#[cfg(test)]
mod tests;
