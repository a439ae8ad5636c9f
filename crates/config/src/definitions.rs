//! Decoding of service and check definitions.
//!
//! As in the original, keys match regardless of case and underscores.

use std::collections::BTreeSet;

use agent::definition::{
    Alias, CheckDefinition, CheckFields, HttpRequest, Script, ServiceDefinition, Status,
};
use gocompat::GoDuration;
use model::{Service, Text};
use serde_json::{Map, Value};

use super::document::{self, Document};
use super::location::{Problem, Step};
use super::unsupported;

mod keys;
mod objects;

pub(super) use keys::{mesh_fields, unknown_keys};

/// Validates the services and checks that a document defines.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn validate(document: &Document) -> Result<(), Problem> {
    services(list(document, "services"), &mut Vec::new())?;
    checks(list(document, "checks")).map(drop)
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
    let mut services = decode(list, "services", |definition| service(definition, warnings))?;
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
    decode(list, "checks", |definition| {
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

fn service(
    definition: Definition<'_>,
    warnings: &mut Vec<String>,
) -> Result<ServiceDefinition, Problem> {
    // `unknown_keys` reports the fields that are left out here.
    let mut service = Service {
        id: definition.text("id")?.into(),
        name: definition.text("name")?.into(),
        tags: tags(definition)?,
        address: definition.text("address")?.into(),
        port: definition.int("port")?,
        enable_tag_override: definition.boolean("enabletagoverride")?,
        meta: definition.meta().unwrap_or_default(),
        ..Service::default()
    };
    service.set_weights(definition.weights().unwrap_or_default());
    service.set_tagged_addresses(definition.tagged_addresses().unwrap_or_default());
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
                let check = check(Definition(fields)).map_err(|problem| problem.below(steps))?;
                // The original drops a check without a valid type and still registers the service.
                if check.kind.is_some() {
                    checks.push(check);
                } else if fields.values().any(unsupported::is_set) {
                    warnings.push(format!(
                        "service '{}' is registered without one of its checks, which lacks a ttl, or an interval and \
                         a target such as http",
                        service.name
                    ));
                }
            }
            Value::Null => {}
            _ => return Err(failed("a check must be an object").below(steps)),
        }
    }
    Ok(ServiceDefinition { service, checks, token: definition.text("token")?.into() })
}

/// Returns a problem for each service from which [`services`] drops a check with a warning.
pub(super) fn incomplete_checks(document: &Document) -> impl Iterator<Item = Problem> {
    const REASON: &str = "a service's check needs a ttl, or an interval and a target such as http";
    let is_incomplete = |fields: &Map<String, Value>| {
        fields.values().any(unsupported::is_set)
            && check(Definition(fields)).is_ok_and(|check| check.kind.is_none())
    };
    list(document, "services").iter().filter_map(move |service| {
        let mut checks = Definition(service.as_object()?).embedded_checks().ok()?.into_iter();
        let (steps, _) = checks.find(|(_, check)| check.as_object().is_some_and(is_incomplete))?;
        Some(Problem::from(REASON.to_owned()).below(steps).in_element("services", service))
    })
}

/// Decodes `tags`, or else the legacy field `tag`.
fn tags(definition: Definition<'_>) -> Result<Option<Vec<Text>>, Problem> {
    let single = definition.text("tag")?;
    let tags = definition.strings("tags")?;
    let tags = tags.or_else(|| (!single.is_empty()).then(|| vec![single.to_owned()]));
    Ok(tags.map(|tags| tags.into_iter().map(Text::from).collect()))
}

fn check(definition: Definition<'_>) -> Result<CheckDefinition, Problem> {
    let name = definition.text("name")?;
    definition.refuse_unsupported()?;
    let status = match definition.text("status")? {
        "" => None,
        status => Some(Status::from_name(status.as_bytes()).ok_or_else(|| {
            let reason = format!(
                "Failed to register check '{name}': status must be 'passing', 'warning' or 'critical', not '{status}'"
            );
            problem("status", reason)
        })?),
    };
    let fields = check_fields(definition)?;
    fields.validate()?;
    let id = match definition.text("id")? {
        "" => definition.text("checkid")?,
        id => id,
    };
    let deregister_after = definition.duration("deregistercriticalserviceafter")?;
    Ok(CheckDefinition {
        id: id.into(),
        name: name.into(),
        notes: definition.text("notes")?.into(),
        service_id: definition.text("serviceid")?.into(),
        status,
        token: definition.text("token")?.into(),
        kind: fields.kind(),
        deregister_after: deregister_after.to_std(),
        success_before_passing: definition.count("successbeforepassing")?,
        failures_before_critical: definition.count("failuresbeforecritical")?,
        failures_before_warning: definition.count("failuresbeforewarning")?,
        output_max_size: definition.count("outputmaxsize")?,
    })
}

fn check_fields(definition: Definition<'_>) -> Result<CheckFields, Problem> {
    Ok(CheckFields {
        ttl: definition.duration("ttl")?,
        interval: definition.duration("interval")?,
        timeout: definition.duration("timeout")?,
        script: script(definition)?,
        http: definition.text("http")?.to_owned(),
        tls_skip_verify: definition.boolean("tlsskipverify")?,
        tcp: definition.text("tcp")?.to_owned(),
        docker_container: definition.text("dockercontainerid")?.to_owned(),
        shell: definition.text("shell")?.to_owned(),
        request: HttpRequest {
            method: definition.text("method")?.to_owned(),
            body: definition.text("body")?.to_owned(),
            header: definition.header()?,
            disable_redirects: definition.boolean("disableredirects")?,
        },
        tls_server_name: definition.text("tlsservername")?.to_owned(),
        udp: definition.text("udp")?.to_owned(),
        grpc: definition.text("grpc")?.to_owned(),
        h2ping: definition.text("h2ping")?.to_owned(),
        tcp_use_tls: definition.boolean("tcpusetls")?,
        grpc_use_tls: definition.boolean("grpcusetls")?,
        h2ping_use_tls: definition
            .member("h2pingusetls")
            .and(Some(definition.boolean("h2pingusetls")?)),
        alias: Alias {
            node: definition.text("aliasnode")?.into(),
            service: definition.text("aliasservice")?.into(),
        },
    })
}

/// Decodes a check's command. `args`, from later releases, takes precedence over `script`, which
/// may be a command line or a list.
fn script(definition: Definition<'_>) -> Result<Option<Script>, Problem> {
    let args = definition.strings("args")?.or(definition.strings("scriptargs")?);
    let args = args.filter(|args| !args.is_empty());
    let script = match definition.member("script") {
        Some(Value::Array(_)) => definition.strings("script")?.map(Script::Args),
        _ => Some(Script::Shell(definition.text("script")?.to_owned())),
    };
    Ok(args.map(Script::Args).or(script))
}

/// The fields of one definition. Missing and null fields decode to their zero value.
#[derive(Clone, Copy)]
struct Definition<'a>(&'a Map<String, Value>);

impl<'a> Definition<'a> {
    fn member(self, name: &str) -> Option<&'a Value> {
        let found = self.0.iter().find(|(key, _)| keys::letters(key).eq(name.chars()));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    }

    fn text(self, name: &str) -> Result<&'a str, Problem> {
        match self.member(name) {
            None => Ok(""),
            Some(Value::String(text)) => Ok(text),
            Some(other) => Err(type_error(name, other)),
        }
    }

    fn boolean(self, name: &str) -> Result<bool, Problem> {
        match self.member(name) {
            None => Ok(false),
            Some(Value::Bool(boolean)) => Ok(*boolean),
            Some(other) => Err(type_error(name, other)),
        }
    }

    fn int(self, name: &str) -> Result<i64, Problem> {
        match self.member(name) {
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
        match self.member(name) {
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
        let text = |item: &Value| item.as_str().map(str::to_owned);
        let strings: Option<Vec<String>> = self.list(name)?.iter().map(text).collect();
        strings.map(Some).ok_or_else(|| type_error(name, list))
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
