//! The checks of a service: their ids, their replacement, and which ones decide its health.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{Check, CheckRole, DERIVED_CHECK, Service, Text};
use tokio::time::Instant;

use super::validate::validate_check;
use super::{LocalCheck, NODE_MAINTENANCE, Origin, SERVICE_MAINTENANCE, State};
use crate::definition::{CheckDefinition, CheckKind, ServiceDefinition};
use crate::local::{LocalError, RegisterOptions};

impl State {
    /// Like [`register_service`](Self::register_service), with options for the checks that exist.
    pub(in crate::local) fn register_service_with(
        &mut self,
        definition: ServiceDefinition,
        options: RegisterOptions,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let (key, kept) = self.put_service_with(definition, Origin::Api, options, now)?;
        if !options.replaces_checks {
            return Ok(self.last_position(&key));
        }
        let kept = BTreeSet::from_iter(kept);
        for check in self.keys_of_checks(&key) {
            if !kept.contains(&check) && !is_maintenance(&check) {
                self.remove_check(&check);
            }
        }
        Ok(self.queue.last_position())
    }

    /// The ids of the complete checks in a service definition.
    pub(in crate::local) fn ids_of_checks(
        service_id: &Text,
        checks: &[CheckDefinition],
    ) -> Vec<Text> {
        let complete = || checks.iter().filter(|check| check.kind.is_some());
        let ids = complete().zip(derived_ids(service_id, complete().count()));
        ids.map(|(check, derived)| given_or(&check.id, &[&derived])).collect()
    }

    /// Returns the check that `service:ID` or `service:ID:N` stands for if its definition gives it another id.
    ///
    /// Consul 0.7 ignores that id, so its clients send the derived one.
    pub(in crate::local) fn renamed_check(&self, derived_id: &Text) -> Option<Text> {
        let Some(CheckRole::Derived(services)) = CheckRole::of(derived_id) else { return None };
        let key = derived_id.to_lowercase();
        if self.checks.contains_key(&key) {
            return None;
        }
        services.iter().find_map(|service| {
            let defined = &self.services.get(service)?.defined_checks;
            let position = derived_ids(service, defined.len()).position(|id| id == key)?;
            let check = &self.checks.get(&defined[position])?.check;
            (check.service_id.to_lowercase() == *service).then(|| check.check_id.clone())
        })
    }

    /// Binds the complete checks of a service definition to their service, and validates them.
    pub(super) fn bind_checks(
        service: &Service,
        checks: &mut [CheckDefinition],
        token: &Text,
    ) -> Result<(), LocalError> {
        let mut kinds = BTreeMap::new();
        for (id, check) in Self::ids_of_checks(&service.id, checks).into_iter().zip(checks) {
            check.id = id;
            check.name = given_or(&check.name, &[b"Service '", &service.name, b"' check"]);
            check.service_id = service.id.clone();
            check.token = token.clone();
            validate_check(check)?;
            let earlier = kinds.insert(check.id.to_lowercase(), &check.kind);
            if earlier.is_some_and(|earlier| *earlier != check.kind) {
                let text = format!("two different checks have the CheckID \"{}\"", check.id);
                return Err(LocalError::Refused(text));
            }
        }
        Ok(())
    }

    /// Returns a check with the tags of its service, for a response.
    pub(super) fn with_service_tags(&self, local_check: &LocalCheck) -> Arc<Check> {
        let mut check = Arc::clone(&local_check.check);
        let service = self.services.get(&check.service_id.to_lowercase());
        if let Some(tags @ [_, ..]) = service.and_then(|it| it.service.tags.as_deref()) {
            Arc::make_mut(&mut check).set_service_tags(tags);
        }
        check
    }

    /// The checks of the node and of this service.
    pub(in crate::local) fn checks_affecting(&self, service_key: &Text) -> Vec<Arc<Check>> {
        let keys = [self.keys_of_checks(&Text::default()), self.keys_of_checks(service_key)];
        let checks = keys.iter().flatten().filter_map(|key| self.checks.get(key));
        checks.map(|check| self.with_service_tags(check)).collect()
    }

    /// The checks that an alias of this service follows. Local aliases among them are replaced by
    /// their targets, because aliases in a cycle would keep each other critical.
    ///
    /// # Errors
    /// The id of a service that is not registered.
    pub(in crate::local) fn aliased_checks(&self, id: &Text) -> Result<Vec<Arc<Check>>, Text> {
        let own_name = self.node.name.to_lowercase();
        let is_local = |node: &Text| node.is_empty() || node.to_lowercase() == own_name;
        let (mut visited, mut found) = (BTreeSet::new(), Vec::new());
        let mut pending = vec![Text::default(), id.clone()];
        while let Some(id) = pending.pop() {
            let key = id.to_lowercase();
            if !key.is_empty() && !self.services.contains_key(&key) {
                return Err(id);
            }
            if !visited.insert(key.clone()) {
                continue;
            }
            for check in self.keys_of_checks(&key).iter().filter_map(|key| self.checks.get(key)) {
                match &check.kind {
                    Some(CheckKind::Alias(alias)) if is_local(&alias.node) => {
                        // An alias that is a check of the node says nothing about other services.
                        pending.extend((!key.is_empty()).then(|| alias.service.clone()));
                    }
                    Some(_) | None => found.push(Arc::clone(&check.check)),
                }
            }
        }
        Ok(found)
    }
}

fn given_or(given: &Text, derived: &[&[u8]]) -> Text {
    if given.is_empty() { derived.concat().into() } else { given.clone() }
}

/// Returns the ids of a service's checks if its definition names none: `service:ID`, or `service:ID:1` and so on.
fn derived_ids(service_id: &Text, count: usize) -> impl Iterator<Item = Text> {
    (1..=count).map(move |number| {
        let suffix = if count == 1 { String::new() } else { format!(":{number}") };
        Text::from([DERIVED_CHECK.as_bytes(), service_id, suffix.as_bytes()].concat())
    })
}

/// Returns the keys of a service's checks if one of them has an id of its own, and else none.
pub(super) fn keys_if_named(service_key: &Text, checks: &[CheckDefinition]) -> Vec<Text> {
    let keys = || checks.iter().map(|check| check.id.to_lowercase());
    if keys().eq(derived_ids(service_key, checks.len())) { Vec::new() } else { keys().collect() }
}

/// Whether this is the id of a check that maintenance mode adds.
pub(in crate::local) fn is_maintenance(id: &Text) -> bool {
    *id == NODE_MAINTENANCE || id.starts_with(SERVICE_MAINTENANCE.as_bytes())
}
