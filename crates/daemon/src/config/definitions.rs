//! Decoding of service and check definitions.
//!
//! As in the original, keys match regardless of case and underscores, and unknown keys are ignored.
//! Check types of later Consul releases are rejected.

use agent::definition::{
    CheckDefinition, CheckFields, Script, ServiceDefinition, Status, unsupported_field,
    unsupported_field_error,
};
use model::{GoDuration, Service, Text};
use serde_json::{Map, Value};

use super::document::{self, Document};
use super::location::{Problem, Step};
use super::unsupported;

/// Validates the services and checks that a document defines.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn validate(document: &Document) -> Result<(), Problem> {
    let list = |key| match document.get(key) {
        Some(Value::Array(list)) => list.as_slice(),
        _ => &[],
    };
    let mut warnings = Vec::new();
    services(list("services"), &mut warnings)?;
    checks(list("checks"), &mut warnings).map(drop)
}

/// Decodes a list of service definitions.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn services(
    list: &[Value],
    warnings: &mut Vec<String>,
) -> Result<Vec<ServiceDefinition>, Problem> {
    decode(list, "services", |definition| service(definition, warnings))
}

/// Decodes a list of check definitions.
///
/// # Errors
/// For the first invalid definition.
pub(super) fn checks(
    list: &[Value],
    warnings: &mut Vec<String>,
) -> Result<Vec<CheckDefinition>, Problem> {
    decode(list, "checks", |definition| {
        let check = check(definition, warnings)?;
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
    let service = Service {
        id: definition.text("id")?.into(),
        name: definition.text("name")?.into(),
        tags: tags(definition)?,
        address: definition.text("address")?.into(),
        port: definition.int("port")?,
        enable_tag_override: definition.boolean("enabletagoverride")?,
        ..Service::default()
    };
    let failed = |reason: &str| {
        Problem::from(format!("Failed to register service '{}': {reason}", service.id))
    };
    if service.name.is_empty() {
        return Err(failed("Service name missing"));
    }
    // The original numbers the elements of `checks` first, and `check` last.
    let list = definition.list("checks")?.iter().enumerate();
    let list = list.map(|(index, check)| {
        let steps = vec![Step::Member("checks".to_owned()), Step::Element(index)];
        (steps, check)
    });
    let single = definition.member("check");
    let single = single.map(|check| (vec![Step::Member("check".to_owned())], check));
    let mut checks = Vec::new();
    for (steps, embedded) in list.chain(single) {
        match embedded {
            Value::Object(fields) => {
                let check =
                    check(Definition(fields), warnings).map_err(|problem| problem.below(steps))?;
                // The original drops a check without a valid type and still registers the service.
                if check.kind.is_some() {
                    checks.push(check);
                } else if fields.values().any(unsupported::is_set) {
                    warnings.push(format!(
                        "service '{}' is registered without one of its checks, which lacks a ttl, or an interval and one \
                         of http, tcp and script",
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

/// Decodes `tags`, or else the legacy field `tag`.
fn tags(definition: Definition<'_>) -> Result<Option<Vec<Text>>, Problem> {
    let single = definition.text("tag")?;
    let tags = definition.strings("tags")?;
    let tags = tags.or_else(|| (!single.is_empty()).then(|| vec![single.to_owned()]));
    Ok(tags.map(|tags| tags.into_iter().map(Text::from).collect()))
}

fn check(
    definition: Definition<'_>,
    warnings: &mut Vec<String>,
) -> Result<CheckDefinition, Problem> {
    let name = definition.text("name")?;
    definition.check_unsupported_fields(warnings)?;
    let status = match definition.text("status")? {
        "" => None,
        status => Some(Status::from_name(status.as_bytes()).ok_or_else(|| {
            let reason = format!(
                "Failed to register check '{name}': status must be 'passing', 'warning' or 'critical', not '{status}'"
            );
            problem("status", reason)
        })?),
    };
    let fields = CheckFields {
        ttl: definition.duration("ttl")?,
        interval: definition.duration("interval")?,
        timeout: definition.duration("timeout")?,
        script: script(definition)?,
        http: definition.text("http")?.to_owned(),
        tls_skip_verify: definition.boolean("tlsskipverify")?,
        tcp: definition.text("tcp")?.to_owned(),
        docker_container: definition.text("dockercontainerid")?.to_owned(),
        shell: definition.text("shell")?.to_owned(),
    };
    let deregister_after = definition.duration("deregistercriticalserviceafter")?;
    Ok(CheckDefinition {
        id: definition.text("id")?.into(),
        name: name.into(),
        notes: definition.text("notes")?.into(),
        service_id: definition.text("serviceid")?.into(),
        status,
        token: definition.text("token")?.into(),
        kind: fields.kind(),
        deregister_after: deregister_after.to_std(),
        success_before_passing: definition.count("successbeforepassing")?,
        failures_before_critical: definition.count("failuresbeforecritical")?,
    })
}

/// Decodes a check's command. `args`, from later releases, takes precedence over `script`, which
/// may be a command line or a list.
fn script(definition: Definition<'_>) -> Result<Option<Script>, Problem> {
    let args = definition.strings("args")?.filter(|args| !args.is_empty());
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
        let found = self.0.iter().find(|(key, _)| is_named(key, name));
        found.map(|(_, value)| value).filter(|value| !value.is_null())
    }

    /// Rejects check types of later releases. Their HTTP request options only cause a warning,
    /// because a working configuration may already contain them.
    fn check_unsupported_fields(self, warnings: &mut Vec<String>) -> Result<(), Problem> {
        const REQUEST_FIELDS: &[&str] =
            &["Body", "DisableRedirects", "Header", "Method", "TLSServerName"];
        for (name, value) in self.0 {
            match unsupported_field(name.as_bytes()) {
                Some(field) if !unsupported::is_set(value) || value == "GET" && field == "Method" => {}
                Some(field) if REQUEST_FIELDS.contains(&field) => warnings.push(format!(
                    "{name} of a check has no effect: it belongs to later releases, and an HTTP check sends a plain GET"
                )),
                Some(field) => return Err(problem(name, unsupported_field_error(field))),
                None => {}
            }
        }
        Ok(())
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

    /// Decodes a non-negative integer.
    fn count(self, name: &str) -> Result<u32, Problem> {
        let number = self.int(name)?;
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

/// Whether `key` equals `name`, ignoring case and underscores.
fn is_named(key: &str, name: &str) -> bool {
    let letters = key.chars().filter(|c| *c != '_');
    letters.map(|c| c.to_ascii_lowercase()).eq(name.chars())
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
mod tests {
    use std::time::Duration;

    use agent::definition::{CheckKind, Timing};
    use serde_json::json;

    use super::*;

    #[test]
    fn validates_definitions() {
        type Validator = fn(&[Value]) -> Result<(), String>;
        let check_services: Validator = |list| {
            let read = services(list, &mut Vec::new());
            read.map(drop).map_err(|problem| problem.why)
        };
        let check_checks: Validator = |list| {
            let read = checks(list, &mut Vec::new());
            read.map(drop).map_err(|problem| problem.why)
        };
        let cases: &[(Validator, Value, &str)] = &[
            (check_services, json!({"Name": "web", "Port": 80, "nonsense": {}}), ""),
            (
                check_services,
                json!({"name": "web", "enable_tag_override": true, "checks": [{"ttl": "5s"}]}),
                "",
            ),
            (
                check_services,
                json!({"id": "w"}),
                "Failed to register service 'w': Service name missing",
            ),
            (
                check_services,
                json!({"name": "w", "port": "80"}),
                "a definition's 'port' has a value of the wrong type: \"80\"",
            ),
            (
                check_services,
                json!({"name": "w", "check": {"interval": "5"}}),
                "invalid interval in a definition: time: missing unit in duration 5",
            ),
            (check_checks, json!({"name": "c", "TTL": "5s"}), ""),
            (check_checks, json!({"ttl": "5s"}), "Failed to register check '': CheckID missing"),
            (
                check_checks,
                json!({"name": "c", "script": "x"}),
                "Failed to register check 'c': Check type is not valid",
            ),
            (
                check_services,
                json!({"name": "w", "check": 5}),
                "Failed to register service '': a check must be an object",
            ),
            (
                check_services,
                json!({"name": "w", "checks": {"token": "secret"}}),
                "a definition's 'checks' has a value of the wrong type: an object",
            ),
            (
                check_services,
                json!({"name": "w", "tags": [1]}),
                "a definition's 'tags' has a value of the wrong type: a list",
            ),
            (
                check_services,
                json!({"name": "w", "check": {"status": "fine"}}),
                "Failed to register check '': status must be 'passing', 'warning' or 'critical', not 'fine'",
            ),
            (
                check_checks,
                json!({"name": "c", "ttl": "5s", "failures_before_critical": -1}),
                "a definition's 'failuresbeforecritical' can't be -1",
            ),
            (
                check_checks,
                json!({"name": "c", "interval": "5s", "args": []}),
                "Failed to register check 'c': Check type is not valid",
            ),
        ];
        for (validator, definition, problem) in cases {
            let expected = if problem.is_empty() { Ok(()) } else { Err((*problem).to_owned()) };
            assert_eq!(validator(std::slice::from_ref(definition)), expected, "{definition}");
        }
    }

    /// Ignoring an unsupported check would make its service appear healthy.
    #[test]
    fn checks_of_later_releases_are_refused_or_warned_of() {
        for (check, named) in [
            (json!({"grpc": "a:1", "interval": "1s"}), "GRPC"),
            (json!({"alias_service": "db"}), "AliasService"),
            (json!({"alias_node": "n"}), "AliasNode"),
            (json!({"tcp": "a:1", "tcp_use_tls": true, "interval": "1s"}), "TCPUseTLS"),
            (json!({"udp": "a:1", "interval": "1s"}), "UDP"),
            (json!({"h2ping": "a:1", "interval": "1s"}), "H2PING"),
            (json!({"os_service": "web", "interval": "1s"}), "OSService"),
        ] {
            let why = unsupported_field_error(named);
            let mut alone = check.clone();
            alone["name"] = json!("c");
            let refused = checks(&[alone], &mut Vec::new()).unwrap_err();
            assert_eq!(refused.why, why);
            for service in [
                json!({"name": "web", "check": check}),
                json!({"name": "web", "checks": [{"ttl": "1s"}, check]}),
            ] {
                let refused = services(&[service], &mut Vec::new()).unwrap_err();
                assert_eq!(refused.why, why);
            }
        }
        // These stay valid, with a warning where a field has no effect.
        for (check, warning) in [
            (json!({}), ""),
            (
                json!({"http": "http://a", "interval": "1s", "method": "GET", "header": {}, "grpc": ""}),
                "",
            ),
            (
                json!({"http": "http://a", "interval": "1s", "method": "POST"}),
                "method of a check has no effect",
            ),
            (
                json!({"http": "http://a", "interval": "1s", "header": {"A": ["b"]}}),
                "header of a check has no effect",
            ),
            (json!({"script": "true"}), "service 'web' is registered without one of its checks"),
        ] {
            let mut warnings = Vec::new();
            services(&[json!({"name": "web", "check": check})], &mut warnings).unwrap();
            assert_eq!(warnings.len(), usize::from(!warning.is_empty()), "{check}");
            assert!(warnings.iter().all(|message| message.starts_with(warning)), "{warnings:?}");
        }
    }

    #[test]
    fn decodes_services() {
        let second = Duration::from_secs(1);
        let check = |kind| CheckDefinition { kind: Some(kind), ..CheckDefinition::default() };
        let cases = [
            (json!({"name": "web"}), ServiceDefinition::default()),
            (
                json!({"ID": "w1", "Name": "web", "Tags": ["b", "a"], "tag": "c", "Address": "10.0.0.1", "PORT": 80.0,
                       "Token": "t", "Enable_Tag_Override": true, "unknown": {}, "check": null}),
                ServiceDefinition {
                    service: Service {
                        id: "w1".into(),
                        tags: Some(vec!["b".into(), "a".into()]),
                        address: "10.0.0.1".into(),
                        port: 80,
                        enable_tag_override: true,
                        ..Service::default()
                    },
                    token: "t".into(),
                    ..ServiceDefinition::default()
                },
            ),
            (
                json!({"name": "web", "tag": "c"}),
                ServiceDefinition {
                    service: Service { tags: Some(vec!["c".into()]), ..Service::default() },
                    ..ServiceDefinition::default()
                },
            ),
            (
                json!({"name": "web", "tags": [], "check": {"ttl": "1s"},
                       "checks": [{"tcp": "a:1", "interval": 1_000_000_000}, {"script": "never run"}]}),
                ServiceDefinition {
                    service: Service { tags: Some(Vec::new()), ..Service::default() },
                    checks: vec![
                        check(CheckKind::Tcp {
                            address: "a:1".to_owned(),
                            timing: Timing { interval: second, timeout: Duration::ZERO },
                        }),
                        check(CheckKind::Ttl(second)),
                    ],
                    ..ServiceDefinition::default()
                },
            ),
        ];
        for (input, mut expected) in cases {
            expected.service.name = "web".into();
            assert!(
                services(std::slice::from_ref(&input), &mut Vec::new()) == Ok(vec![expected]),
                "{input}"
            );
        }
    }

    #[test]
    fn decodes_checks() {
        let timing =
            Timing { interval: Duration::from_secs(10), timeout: Duration::from_millis(300) };
        let line = Script::Shell("true".to_owned());
        let words = Script::Args(vec!["/bin/true".to_owned(), "-x".to_owned()]);
        let cases = [
            (json!({"script": "true"}), CheckKind::Script { script: line.clone(), timing }),
            (
                json!({"script": ["/bin/true", "-x"]}),
                CheckKind::Script { script: words.clone(), timing },
            ),
            (
                json!({"args": ["/bin/true", "-x"], "script": "true"}),
                CheckKind::Script { script: words, timing },
            ),
            (
                json!({"docker_container_id": "box", "Script": "true", "args": [], "shell": "/bin/ash"}),
                CheckKind::Docker {
                    container: "box".to_owned(),
                    shell: "/bin/ash".to_owned(),
                    script: line,
                    timing,
                },
            ),
            (
                json!({"HTTP": "https://localhost", "TLSSkipVerify": true, "script": "never run"}),
                CheckKind::Http {
                    url: "https://localhost".to_owned(),
                    tls_skip_verify: true,
                    timing,
                },
            ),
        ];
        for (input, kind) in cases {
            let mut definition = json!({"id": "c1", "name": "c", "notes": "for people", "ServiceID": "w", "status": "warning",
                "token": "t", "interval": "10s", "timeout": "300ms", "deregister_critical_service_after": "90m",
                "success_before_passing": 2, "FailuresBeforeCritical": 3});
            let fields = definition.as_object_mut().unwrap();
            fields.extend(input.as_object().unwrap().clone());
            let expected = CheckDefinition {
                id: "c1".into(),
                name: "c".into(),
                notes: "for people".into(),
                service_id: "w".into(),
                status: Some(Status::Warning),
                token: "t".into(),
                kind: Some(kind),
                deregister_after: Duration::from_secs(90 * 60),
                success_before_passing: 2,
                failures_before_critical: 3,
            };
            assert!(checks(&[definition], &mut Vec::new()) == Ok(vec![expected]), "{input}");
        }
    }
}
