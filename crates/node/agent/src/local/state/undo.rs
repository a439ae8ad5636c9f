//! Takes back a registration that the catalog has refused while its client was waiting.

use std::collections::BTreeMap;

use model::{Service, Text};
use tokio::time::Instant;

use super::{
    Item, LocalCheck, LocalService, NODE_MAINTENANCE, Origin, PreviousResult, SERVICE_MAINTENANCE,
    State, is_maintenance,
};
use crate::definition::{CheckDefinition, ServiceDefinition, Status};
use crate::local::sync::Push;
use crate::local::{Change, Maintenance};

/// What a registration has replaced.
pub(in crate::local) struct Undo {
    /// The service or check that was registered.
    subject: Item,
    /// The earlier service, if the subject is one.
    service: Option<LocalService>,
    /// Whether the catalog had the earlier subject as it was.
    was_synced: bool,
    /// The checks that it may have changed, by key; `None` for a new one.
    checks: BTreeMap<Text, Option<LocalCheck>>,
    /// The last queue position before it.
    pub(in crate::local) since: u64,
}

impl Undo {
    /// Whether this command has sent a part of the registration.
    pub(in crate::local) fn is_sent_by(&self, push: &Push) -> bool {
        push.covers.iter().any(|(_, item)| match item {
            Item::Check(key) => self.checks.contains_key(key),
            Item::Node | Item::Service(_) => *item == self.subject,
        })
    }
}

impl State {
    /// Returns what this change is about to replace, if it is a registration.
    pub(in crate::local) fn undo_of(&self, change: &Change) -> Option<Undo> {
        let check_id = match change {
            Change::RegisterService(definition) => {
                return Some(self.undo_of_service(definition, false));
            }
            Change::RegisterServiceWith(definition, options) => {
                return Some(self.undo_of_service(definition, options.replaces_checks));
            }
            Change::RegisterCheck(check) if check.id.is_empty() => check.name.clone(),
            Change::RegisterCheck(check) => check.id.clone(),
            Change::NodeMaintenance(Maintenance::Begin { .. }) => Text::from(NODE_MAINTENANCE),
            Change::ServiceMaintenance { id, maintenance: Maintenance::Begin { .. } } => {
                Text::from([SERVICE_MAINTENANCE.as_bytes(), id].concat())
            }
            Change::NodeMaintenance(Maintenance::End)
            | Change::ServiceMaintenance { maintenance: Maintenance::End, .. }
            | Change::DeregisterService(_)
            | Change::DeregisterCheck(_)
            | Change::UpdateTtl { .. }
            | Change::Reload { .. }
            | Change::AwaitSync => return None,
        };
        let key = check_id.to_lowercase();
        Some(self.undo_with(Item::Check(key.clone()), None, vec![key]))
    }

    fn undo_of_service(&self, definition: &ServiceDefinition, replaces_checks: bool) -> Undo {
        let Service { id, name, .. } = &definition.service;
        let id = if id.is_empty() { name } else { id };
        let key = id.to_lowercase();
        let ids = Self::ids_of_checks(id, &definition.checks);
        let mut checks = Vec::from_iter(ids.iter().map(Text::to_lowercase));
        if replaces_checks {
            checks.extend(self.keys_of_checks(&key).into_iter().filter(|key| !is_maintenance(key)));
        }
        let service = self.services.get(&key).cloned();
        self.undo_with(Item::Service(key), service, checks)
    }

    fn undo_with(&self, subject: Item, service: Option<LocalService>, keys: Vec<Text>) -> Undo {
        let is_pending = self.queue.contains(&subject)
            || self.sending.contains(&subject)
            || self.backlog.contains(&subject)
            || self.rejections.contains_key(&subject);
        let checks = keys.iter().map(|key| (key.clone(), self.checks.get(key).cloned())).collect();
        let since = self.queue.last_position();
        Undo { subject, service, was_synced: !is_pending, checks, since }
    }

    /// Restores what a registration has replaced, after the servers have refused this command of it.
    pub(in crate::local) fn undo(&mut self, undo: Undo, refused: &Push, now: Instant) {
        let Undo { subject, service, was_synced, checks, since: _ } = undo;
        let origin = match &subject {
            Item::Service(key) => self.services.get(key).map(|service| service.origin),
            Item::Check(key) => self.checks.get(key).map(|check| check.origin),
            Item::Node => None,
        };
        // A deregistration or a reload in the meantime stays in force.
        if origin != Some(Origin::Api) {
            return;
        }
        for (key, before) in checks {
            let item = Item::Check(key.clone());
            self.forget_refusal(&item);
            match before.filter(|before| self.has_service_of(before)) {
                Some(before) => self.reinstate_check(&key, before, now),
                None => {
                    self.remove_check(&key);
                    self.cancel_needless_removal(&item);
                }
            }
        }
        let Item::Service(key) = &subject else { return };
        let Some(before) = service else {
            self.remove_service(key);
            self.forget_refusal(&subject);
            return self.cancel_needless_removal(&subject);
        };
        let LocalService { token, origin, defined_checks, .. } = before.clone();
        self.insert_service(
            key.clone(),
            Service::clone(&before.service),
            token,
            origin,
            defined_checks,
        );
        self.store_service(key.clone(), before);
        if was_synced && refused.covers.iter().any(|(_, item)| *item == subject) {
            // Another update would overwrite tags that were changed in the catalog.
            self.queue.remove(&subject);
            self.forget_refusal(&subject);
        }
    }

    fn has_service_of(&self, local_check: &LocalCheck) -> bool {
        let service = local_check.check.service_id.to_lowercase();
        service.is_empty() || self.services.contains_key(&service)
    }

    /// Registers a check again as it was. If it has run on meanwhile, its newer status stays.
    fn reinstate_check(&mut self, key: &Text, before: LocalCheck, now: Instant) {
        let has_run_on = self.checks.get(key).is_some_and(|check| check.kind == before.kind);
        let (status, output) = (Status::of(&before.check), before.check.output.clone());
        let definition = CheckDefinition {
            id: before.check.check_id.clone(),
            name: before.check.name.clone(),
            notes: before.check.notes.clone(),
            service_id: before.check.service_id.clone(),
            status: Some(status),
            token: before.token,
            kind: before.kind,
            deregister_after: before.deregister_after.unwrap_or_default(),
            success_before_passing: before.success_before_passing,
            failures_before_critical: before.failures_before_critical,
            failures_before_warning: before.failures_before_warning,
            output_max_size: u32::try_from(before.output_max).unwrap_or(0),
        };
        let previous = if has_run_on { PreviousResult::Kept } else { PreviousResult::Discarded };
        self.insert_check(definition, before.origin, previous, now);
        if !has_run_on && before.has_result {
            self.update(key, status, output, now);
        }
    }

    /// Sends no removal of an item that has never reached the catalog.
    fn cancel_needless_removal(&mut self, item: &Item) {
        if !self.may_be_in_catalog(item) {
            self.removals.remove(item);
            self.queue.remove(item);
            self.queue.requesters.remove(item);
        }
    }
}
