//! Registers and removes checks.

use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use model::{Check, CheckType, SERF_HEALTH, Text};
use tokio::time::Instant;

use super::memory::SMALL_BYTES_MAX;
use super::validate::{deregister_after, invalid_check_type, too_many, validate_check};
use super::{
    Effect, ITEMS_MAX, Item, LocalCheck, Origin, PreviousResult, State, good_result, is_maintenance,
};
use crate::definition::{CheckDefinition, CheckKind, Status};
use crate::local::LocalError;
use crate::local::files::FileChange;

impl State {
    /// Registers a check on behalf of an API client, and returns its position in the queue.
    ///
    /// # Errors
    /// If it cannot be registered. Nothing has changed in that case.
    pub(in crate::local) fn register_check(
        &mut self,
        definition: CheckDefinition,
        now: Instant,
    ) -> Result<u64, LocalError> {
        if definition.kind.is_none() {
            return Err(invalid_check_type());
        }
        let key = self.put_check(definition, Origin::Api, PreviousResult::Kept, now)?;
        Ok(self.queue.enqueue(Item::Check(key)))
    }

    /// Deregisters a check. An unknown id is also removed from the catalog.
    ///
    /// # Errors
    /// If the id is empty.
    pub(in crate::local) fn deregister_check(&mut self, id: &Text) -> Result<u64, LocalError> {
        if id.is_empty() {
            return Err(LocalError::Refused("CheckID missing".to_owned()));
        }
        let key = id.to_lowercase();
        if self.checks.contains_key(&key) {
            self.remove_check(&key);
        } else if key != Text::from(SERF_HEALTH).to_lowercase() {
            self.queue_removal(Item::Check(key), id.clone(), Text::default(), Origin::Own);
        }
        Ok(self.queue.last_position())
    }

    /// The keys of a service's checks.
    pub(in crate::local) fn keys_of_checks(&self, service_key: &Text) -> Vec<Text> {
        let from = Bound::Included((service_key.clone(), Text::default()));
        self.checks_of
            .range((from, Bound::Unbounded))
            .take_while(|(service, _)| service == service_key)
            .map(|(_, check)| check.clone())
            .collect()
    }

    /// Validates a check, registers or updates it, and returns its key.
    pub(super) fn put_check(
        &mut self,
        mut definition: CheckDefinition,
        origin: Origin,
        previous: PreviousResult,
        now: Instant,
    ) -> Result<Text, LocalError> {
        if definition.id.is_empty() {
            definition.id = definition.name.clone();
        }
        if definition.id.is_empty() {
            return Err(LocalError::Refused("CheckID missing".to_owned()));
        }
        let key = definition.id.to_lowercase();
        validate_check(&definition)?;
        let service = definition.service_id.to_lowercase();
        if !service.is_empty() && !self.services.contains_key(&service) {
            return Err(LocalError::UnknownServiceOfCheck(definition.service_id));
        }
        if !self.checks.contains_key(&key) && self.checks.len() >= ITEMS_MAX {
            return Err(too_many("checks"));
        }
        let growth = self.check_bytes(&definition).saturating_sub(self.held_by_check(&key));
        // Maintenance mode must always be able to begin, and each service has only one such check.
        let is_exempt = definition.kind.is_none() && growth <= SMALL_BYTES_MAX;
        if origin == Origin::Api && !is_exempt {
            self.require_memory(growth)?;
        }
        Ok(self.insert_check(definition, origin, previous, now))
    }

    /// Registers or updates a valid check and returns its key. Its service must exist.
    pub(super) fn insert_check(
        &mut self,
        mut definition: CheckDefinition,
        origin: Origin,
        previous: PreviousResult,
        now: Instant,
    ) -> Text {
        if origin == Origin::File && self.disables_file_scripts && definition.runs_scripts() {
            const REASON: &str = "scripts are disabled; set enable_local_script_checks = true";
            tracing::warn!("check '{}' is not run: {REASON}", definition.id);
            // Without the check, its service would look healthy. So the check remains, and cannot pass.
            (definition.kind, definition.status) = (None, None);
            definition.deregister_after = Duration::ZERO;
            let key = self.insert_check(definition, origin, previous, now);
            self.update(&key, Status::Critical, Text::from(REASON), now);
            return key;
        }
        let key = definition.id.to_lowercase();
        let old = self.take_check(&key);
        // The status of a check that was not run is no result.
        let was_not_run =
            definition.kind.is_some() && old.as_ref().is_some_and(|it| it.kind.is_none());
        let previous = if was_not_run { PreviousResult::Discarded } else { previous };
        let check = Arc::new(self.initial_check(&definition, old.as_ref(), previous));
        self.persist_check(&check, &definition, origin, old.as_ref());
        let is_same = old.as_ref().is_some_and(|old| {
            // A definition repeated by a reload is no change.
            origin == Origin::File && old.token == definition.token && old.check == check
        });
        let output_max = self.output_max_of(&definition);
        let unchanged = old
            .as_ref()
            .filter(|old| previous == PreviousResult::Kept && old.kind == definition.kind)
            .filter(|old| old.output_max == output_max);
        let (generation, passed, failed) = match unchanged {
            Some(old) => (old.generation, old.successes, old.failures),
            None => (self.start_check(&key, &definition), u32::MAX, u32::MAX),
        };
        let is_bound = !check.service_id.is_empty();
        let local_check = LocalCheck {
            bytes: self.check_bytes(&definition),
            token: definition.token,
            origin,
            deregister_after: deregister_after(&definition.id, definition.deregister_after)
                .filter(|_| is_bound),
            success_before_passing: definition.success_before_passing,
            failures_before_critical: definition.failures_before_critical,
            failures_before_warning: definition.failures_before_warning,
            output_max,
            generation,
            successes: passed,
            failures: failed,
            has_result: previous == PreviousResult::Kept
                && old.as_ref().is_some_and(|it| it.has_result),
            last_output: match (self.ttl_states.get(&key), unchanged) {
                (Some(saved), _) => saved.output.clone(),
                (None, Some(old)) => old.last_output.clone(),
                (None, None) => Text::default(),
            },
            critical_since: None,
            output_due: old.as_ref().and_then(|old| old.output_due).filter(|_| is_same),
            expires: None,
            good_result: match unchanged {
                Some(old) => old.good_result,
                None => good_result(definition.kind.as_ref(), now)
                    .filter(|_| definition.status.is_some_and(|given| given != Status::Critical)),
            },
            kind: definition.kind,
            check,
        };
        self.index_check(key.clone(), local_check, now);
        self.renew_ttl_state(&key);
        if previous == PreviousResult::Kept && old.is_some_and(|it| it.critical_since.is_some()) {
            self.start_reap_timer(&key, now);
        }
        self.removals.remove(&Item::Check(key.clone()));
        if !is_same {
            self.backlog.remove(&Item::Check(key.clone()));
            self.queue.enqueue(Item::Check(key.clone()));
        }
        key
    }

    /// Writes a check from the API, and removes the files of the one that it replaces.
    fn persist_check(
        &mut self,
        check: &Arc<Check>,
        definition: &CheckDefinition,
        origin: Origin,
        old: Option<&LocalCheck>,
    ) {
        if let Some(old) = old
            && old.origin == Origin::Api
            && self.is_persistent
            && (origin != Origin::Api || old.check.check_id != check.check_id)
        {
            let id = old.check.check_id.clone();
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
        }
        if let Some(old) = old
            && old.check.check_id != check.check_id
            && self.ttl_states.contains_key(&check.check_id.to_lowercase())
        {
            // The next update writes a file of another name. This one would be restored at a start.
            let id = old.check.check_id.clone();
            self.effects.push(Effect::Persist(FileChange::RemoveState(id)));
        }
        if origin == Origin::Api && self.is_persistent {
            self.effects.push(Effect::Persist(FileChange::Check {
                check: Arc::clone(check),
                definition: Box::new(definition.clone()),
            }));
        }
    }

    pub(super) fn output_max_of(&self, definition: &CheckDefinition) -> usize {
        match definition.output_max_size {
            0 => self.output_max,
            size => self.output_max.min(size as usize),
        }
    }

    /// Adds a check to all indexes, and sets its deadlines.
    fn index_check(&mut self, key: Text, mut local_check: LocalCheck, now: Instant) {
        if let Some(ttl) = local_check.ttl() {
            let expires = now + ttl;
            local_check.expires = Some(expires);
            self.ttl_deadlines.insert((expires, key.clone()));
        }
        if let Some(due) = local_check.output_due {
            self.output_deadlines.insert((due, key.clone()));
        }
        let service = local_check.check.service_id.to_lowercase();
        self.checks_of.insert((service, key.clone()));
        self.bytes += local_check.bytes;
        self.checks.insert(key, local_check);
    }

    /// Returns the catalog entry of a newly registered check.
    fn initial_check(
        &self,
        definition: &CheckDefinition,
        old: Option<&LocalCheck>,
        previous: PreviousResult,
    ) -> Check {
        let service = self.services.get(&definition.service_id.to_lowercase());
        let service = service.map(|local_service| &local_service.service);
        let mut check = Check {
            node: self.node.name.clone(),
            check_id: definition.id.clone(),
            name: definition.name.clone(),
            status: Text::from(definition.status.unwrap_or(Status::Critical).name()),
            notes: definition.notes.clone(),
            service_id: service.map(|service| service.id.clone()).unwrap_or_default(),
            service_name: service.map(|service| service.name.clone()).unwrap_or_default(),
            ..Check::default()
        };
        let fixed = if is_maintenance(&definition.id) {
            CheckType::Maintenance
        } else {
            CheckType::Unspecified
        };
        check.set_kind(definition.kind.as_ref().map_or(fixed, CheckKind::check_type));
        if let Some(old) = old.filter(|_| previous == PreviousResult::Kept) {
            check.status = old.check.status.clone();
            check.output = old.check.output.clone();
        }
        if self.discards_output {
            check.output = Text::default();
        }
        check
    }

    /// Starts running a check, if it needs a runner, and returns its generation.
    fn start_check(&mut self, key: &Text, definition: &CheckDefinition) -> u64 {
        self.generation += 1;
        let effect = match &definition.kind {
            Some(CheckKind::Ttl(_)) | None => Effect::StopCheck(key.clone()),
            Some(kind) => Effect::StartCheck {
                key: key.clone(),
                id: definition.id.clone(),
                generation: self.generation,
                kind: kind.clone(),
                output_max: self.output_max_of(definition),
            },
        };
        self.effects.push(effect);
        self.generation
    }

    /// Removes a check from all indexes, but not from the catalog or the disk.
    fn take_check(&mut self, key: &Text) -> Option<LocalCheck> {
        let local_check = self.checks.remove(key)?;
        self.bytes -= local_check.bytes;
        if let Some(expires) = local_check.expires {
            self.ttl_deadlines.remove(&(expires, key.clone()));
        }
        if let Some(due) = local_check.output_due {
            self.output_deadlines.remove(&(due, key.clone()));
        }
        if let Some(due) = local_check.reap_due() {
            self.reap_deadlines.remove(&(due, key.clone()));
        }
        self.fallbacks.cancel(key);
        let service = local_check.check.service_id.to_lowercase();
        self.checks_of.remove(&(service, key.clone()));
        Some(local_check)
    }

    /// Removes a check from this agent, the disk and the catalog.
    pub(super) fn remove_check(&mut self, key: &Text) {
        let Some(local_check) = self.take_check(key) else {
            return;
        };
        let id = local_check.check.check_id.clone();
        self.resumed.remove(key);
        self.effects.push(Effect::StopCheck(key.clone()));
        if self.is_persistent && local_check.origin == Origin::Api {
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id.clone())));
        }
        // The file may exist even if its state has expired.
        if self.ttl_states.remove(key).is_some()
            || (self.is_persistent && local_check.ttl().is_some())
        {
            self.effects.push(Effect::Persist(FileChange::RemoveState(id.clone())));
        }
        let origin = self.token_origin(&local_check);
        self.queue_removal(Item::Check(key.clone()), id, local_check.token, origin);
        if let Some(removal) = self.removals.get_mut(&Item::Check(key.clone())) {
            removal.service = local_check.check.service_id.to_lowercase();
        }
    }
}
