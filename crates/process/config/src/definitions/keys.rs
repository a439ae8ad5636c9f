//! The keys of service and check definitions: which are known, and which are refused.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde_json::{Map, Value};
use specs::definition::{
    CheckFields, MESH_KEYS, ServiceFields, unsupported_field, unsupported_field_error,
};

use super::{CHECKS_KEY, Definition, SERVICES_KEY, list, problem};
use crate::Document;
use crate::document::unwrapped;
use crate::location::{Problem, Step};
use crate::spelling::nearest;
use crate::unsupported::is_set;

/// The keys of a service: its fields, those that only files have, and those that are refused by name.
static SERVICE: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let mut fields = ServiceFields::default();
    let keys = fields.slots().flat_map(|(field, _)| field.keys).copied();
    let others = ["namespace", "partition"];
    ["tag"]
        .into_iter()
        .chain(keys)
        .chain(["token", "check", "checks"])
        .chain(mesh_keys())
        .chain(others)
        .collect()
});

/// The keys of a check, likewise.
static CHECK: LazyLock<Vec<&str>> = LazyLock::new(|| {
    let mut fields = CheckFields::default();
    let keys = fields.slots().flat_map(|(field, _)| field.keys).copied();
    keys.chain(["token", "os_service", "namespace", "partition"]).collect()
});

/// Returns the keys of a service that belong to the service mesh. `ai` is one of Consul 2.1.
fn mesh_keys() -> impl Iterator<Item = &'static str> {
    MESH_KEYS.into_iter().chain(["ai"])
}

/// Whether this key of a service belongs to the service mesh.
pub(crate) fn is_mesh_key(key: &str) -> bool {
    mesh_keys().any(|name| letters(name).eq(letters(key)))
}

/// The keys that an object may have.
type Known = &'static [&'static str];

/// What a definition defines, and where.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Service,
    EmbeddedCheck,
    Check,
}

/// The most unknown keys of one file that are reported.
const UNKNOWN_MAX: usize = 20;

/// Returns the keys of definitions that no release of Consul knows, each with the nearest known one.
pub(crate) fn unknown_keys(document: &Document) -> Vec<Problem> {
    let in_services = list(document, SERVICES_KEY).iter().flat_map(|service| {
        let nested = service.as_object().map(|it| Definition(it).nested_objects());
        let nested = nested.into_iter().flatten().flat_map(|(steps, object, known)| {
            unknown_in(object, known).map(move |problem| problem.below(steps.clone()))
        });
        unknown_in(service, &SERVICE)
            .chain(nested)
            .map(move |it| it.in_element(SERVICES_KEY, service))
    });
    let in_checks = list(document, CHECKS_KEY).iter().flat_map(|check| {
        unknown_in(check, &CHECK).map(move |it| it.in_element(CHECKS_KEY, check))
    });
    in_services.chain(in_checks).take(UNKNOWN_MAX).collect()
}

/// Returns the fields whose objects are invalid.
pub(crate) fn unusable_fields(document: &Document) -> Vec<Problem> {
    in_definitions(document, |it, _| it.unusable_fields().collect()).take(UNKNOWN_MAX).collect()
}

/// Returns the fields that name another namespace or partition than the only one.
pub(crate) fn scope_fields(document: &Document) -> Vec<Problem> {
    in_definitions(document, |it, _| it.scope_fields().collect()).take(UNKNOWN_MAX).collect()
}

/// Returns the fields of the service mesh, without which definitions are registered.
pub(crate) fn mesh_fields(document: &Document) -> Vec<Problem> {
    in_definitions(document, |it, _| it.mesh_fields().collect()).take(UNKNOWN_MAX).collect()
}

/// Returns the located problems of all services and checks, including the checks inside services.
pub(super) fn in_definitions(
    document: &Document,
    find: fn(Definition<'_>, Place) -> Vec<Problem>,
) -> impl Iterator<Item = Problem> {
    [SERVICES_KEY, CHECKS_KEY].into_iter().flat_map(move |key| {
        list(document, key).iter().flat_map(move |value| {
            let mut problems = Vec::new();
            match value.as_object().map(Definition) {
                Some(service) if key == SERVICES_KEY => {
                    problems = find(service, Place::Service);
                    for (steps, check) in service.embedded_checks().unwrap_or_default() {
                        let found =
                            check.as_object().map(|it| find(Definition(it), Place::EmbeddedCheck));
                        problems
                            .extend(found.into_iter().flatten().map(|it| it.below(steps.clone())));
                    }
                }
                Some(check) => problems = find(check, Place::Check),
                None => {}
            }
            problems.into_iter().map(move |it| it.in_element(key, value))
        })
    })
}

/// Returns a problem for each key of the object that is unknown, or that is another spelling of a key with another value.
fn unknown_in(object: &Value, known: Known) -> impl Iterator<Item = Problem> {
    let mut seen = BTreeMap::new();
    let keys = unwrapped(object).as_object().into_iter().flat_map(Map::iter);
    keys.filter_map(move |(key, value)| {
        let written = String::from_iter(letters(key));
        if known.iter().any(|name| letters(name).eq(written.chars())) {
            let reason = || format!("the key '{key}' is repeated in a definition; remove one");
            let differs = seen.insert(written, value).is_some_and(|earlier| earlier != value);
            return differs.then(|| problem(key, reason()));
        }
        // As in `healthcheck` or `service_name`.
        let ending = known.iter().filter(|name| written.ends_with(**name));
        let remedy = nearest(&key.to_ascii_lowercase(), known.iter().copied())
            .or(ending.max_by_key(|name| name.len()).copied())
            .map_or_else(|| "remove it".to_owned(), |name| format!("did you mean {name}?"));
        Some(problem(key, format!("unknown key '{key}' in a definition; {remedy}")))
    })
}

fn member(name: &str) -> Step {
    Step::Member(name.to_owned())
}

impl<'a> Definition<'a> {
    /// The objects with fixed keys inside a service: location, value and known keys.
    fn nested_objects(self) -> Vec<(Vec<Step>, &'a Value, Known)> {
        let checks = self.embedded_checks().into_iter().flatten();
        let checks = checks.map(|(steps, check)| (steps, check, CHECK.as_slice()));
        let weights = self
            .single("weights")
            .map(|it| (vec![member("weights")], it, &["passing", "warning"][..]));
        let addresses = self.single("taggedaddresses").and_then(Value::as_object).into_iter();
        let addresses = addresses.flatten().map(|(tag, it)| {
            (vec![member("tagged_addresses"), member(tag)], it, &["address", "port"][..])
        });
        let ports = self.list("ports").unwrap_or_default().iter().enumerate().map(|(index, it)| {
            (vec![member("ports"), Step::Element(index)], it, &["name", "port", "default"][..])
        });
        let locality = self
            .member("locality")
            .map(|it| (vec![member("locality")], it, &["region", "zone"][..]));
        checks.chain(weights).chain(addresses).chain(ports).chain(locality).collect()
    }

    /// Refuses a kind of check that a current Consul would run.
    pub(super) fn refuse_unsupported(self) -> Result<(), Problem> {
        let mut set = self.0.iter().filter(|(_, value)| is_set(value));
        match set.find_map(|(key, _)| Some((key, unsupported_field(key.as_bytes())?))) {
            Some((key, field)) => Err(problem(key, unsupported_field_error(field))),
            None => Ok(()),
        }
    }

    fn mesh_fields(self) -> impl Iterator<Item = Problem> {
        self.0.iter().filter_map(|(key, value)| {
            // Even an empty block asks for a sidecar.
            let sidecar =
                unwrapped(value).as_object().and_then(|it| Definition(it).member("sidecarservice"));
            (is_mesh_key(key) && value != "typical" && (is_set(value) || sidecar.is_some())).then(
                || {
                    problem(
                        key,
                        format!("a definition's '{key}', since the service mesh is not supported"),
                    )
                },
            )
        })
    }

    fn scope_fields(self) -> impl Iterator<Item = Problem> {
        let is_scope =
            |key| matches!(&*letters(key).collect::<String>(), "namespace" | "partition");
        let set = self.0.iter().filter(|(_, value)| is_set(value) && *value != "default");
        set.filter(move |(key, _)| is_scope(key))
            .map(|(key, _)| problem(key, format!("a definition's '{key}' can only be \"default\"")))
    }

    fn unusable_fields(self) -> impl Iterator<Item = Problem> {
        let invalid = [
            self.meta("meta").err(),
            self.weights("weights").err(),
            self.addresses("taggedaddresses").err(),
            self.ports("ports").err(),
            self.locality("locality").err(),
        ];
        invalid.into_iter().flatten()
    }

    /// The checks of a service with their locations, in Consul 0.7.1's order: `checks`, then `check`.
    pub(super) fn embedded_checks(self) -> Result<Vec<(Vec<Step>, &'a Value)>, Problem> {
        let listed = |name: &str| {
            let checks = self.list(name)?.iter().enumerate();
            Ok(checks
                .map(|(index, check)| (vec![member(name), Step::Element(index)], check))
                .collect())
        };
        let single: Result<Vec<_>, Problem> = match self.member("check") {
            Some(check) if !check.is_array() => Ok(vec![(vec![member("check")], check)]),
            _ => listed("check"),
        };
        Ok([listed("checks")?, single?].concat())
    }
}

/// A key in lower case without underscores.
pub(super) fn letters(key: &str) -> impl Iterator<Item = char> {
    key.chars().filter(|c| *c != '_').map(|c| c.to_ascii_lowercase())
}
