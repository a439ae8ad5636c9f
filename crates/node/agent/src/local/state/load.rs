//! Loads definitions and persisted state at a start or a reload.

use std::collections::BTreeSet;
use std::time::Duration;

use model::{Text, TextMap};
use tokio::time::Instant;

use super::validate::{check_registration_error, invalid_check_type};
use super::{Effect, FOREVER, GoodResult, Item, Origin, PreviousResult, RESTART_TIME, State};
use crate::definition::{CheckDefinition, ServiceDefinition, Status};
use crate::local::files::{FileChange, PersistedState};
use crate::local::results::LastResult;
use crate::local::{ApiScripts, Definitions, LocalError, files};

impl State {
    /// Registers the configured services and checks, and the persisted ones. Services come first,
    /// because checks refer to them.
    ///
    /// # Errors
    /// If a configured definition is invalid. Persisted registrations never prevent a start.
    pub(in crate::local) fn load(
        &mut self,
        definitions: Definitions,
        persisted: PersistedState,
        now: Instant,
    ) -> Result<(), LocalError> {
        // What the agent has accepted stays, also if it has less memory now.
        let bytes_max = std::mem::replace(&mut self.bytes_max, usize::MAX);
        for definition in definitions.services {
            self.put_defined_service(definition, now)?;
        }
        let mut unrestored = Vec::new();
        for definition in persisted.services {
            let key = definition.service.id.to_lowercase();
            self.restore_service(definition, now);
            if !self.services.contains_key(&key) {
                unrestored.push(key);
            }
        }
        for (id, keys) in persisted.defined_checks {
            let service = self.services.get_mut(&id.to_lowercase());
            if let Some(service) = service.filter(|it| it.origin == Origin::Api) {
                service.defined_checks = keys;
            }
        }
        for definition in definitions.checks {
            self.put_defined_check(definition, now)?;
        }
        for definition in persisted.checks {
            // The service's file stays, so a later start may restore it. Without its checks it would then look healthy.
            if unrestored.contains(&definition.service_id.to_lowercase()) {
                continue;
            }
            let reason = persisted.reasons.get(&definition.id).cloned();
            self.restore_check(definition, reason, now);
        }
        self.bytes_max = bytes_max;
        self.restore_ttl_states(persisted.states);
        for result in persisted.results {
            self.restore_result(result, now);
        }
        // If the first comparison fails, updates begin without it. Their tokens may not change the node.
        self.queue.enqueue(Item::Node);
        // Tags in the catalog are newer than what has just been loaded.
        for local_service in self.services.values_mut() {
            local_service.has_new_tags = false;
        }
        Ok(())
    }

    /// Restores the last result of a check from before the restart. It applies until the first new
    /// result.
    fn restore_result(&mut self, result: LastResult, now: Instant) {
        let key = result.id.to_lowercase();
        let Some(local_check) = self.checks.get_mut(&key) else {
            return;
        };
        let Some(kind) = local_check.kind.as_ref().filter(|kind| kind.timing().is_some()) else {
            return;
        };
        if files::digest(kind) != result.definition {
            return;
        }
        local_check.good_result =
            Some(GoodResult { until: now + result.remaining.min(FOREVER), is_latest: false });
        self.update(&key, result.status, result.output, now);
    }

    /// Returns the results that would still be valid if the agent restarted now.
    pub(in crate::local) fn results(&self, now: Instant) -> Vec<LastResult> {
        let good = self.checks.values().filter_map(|local_check| {
            let (kind, good) = (local_check.kind.as_ref()?, local_check.good_result?);
            let status = Status::from_name(&local_check.check.status)?;
            let left = good.until.saturating_duration_since(now);
            // A check may run for longer than its interval. Its last result is still the latest
            // one.
            let left = if good.is_latest { left.max(RESTART_TIME) } else { left };
            let counts = status != Status::Critical && !left.is_zero();
            counts.then(|| LastResult {
                id: local_check.check.check_id.clone(),
                status,
                output: local_check.check.output.clone(),
                definition: files::digest(kind),
                remaining: left,
            })
        });
        good.collect()
    }

    /// Applies changed configuration files, completely or not at all.
    ///
    /// # Errors
    /// If a definition is invalid.
    pub(in crate::local) fn reload(
        &mut self,
        definitions: Definitions,
        node_meta: TextMap,
        now: Instant,
    ) -> Result<(), LocalError> {
        let mut next = self.clone();
        next.replace_defined(definitions, now)?;
        if next.node.meta != node_meta {
            next.node.meta = node_meta;
            next.queue.enqueue(Item::Node);
        }
        *self = next;
        Ok(())
    }

    fn replace_defined(
        &mut self,
        definitions: Definitions,
        now: Instant,
    ) -> Result<(), LocalError> {
        let mut services = BTreeSet::new();
        let mut checks = BTreeSet::new();
        for definition in definitions.services {
            let (key, check_keys) = self.put_defined_service(definition, now)?;
            services.insert(key);
            checks.extend(check_keys);
        }
        let is_defined = |origin: Origin| origin == Origin::File;
        let old = self.services.iter().filter(|(key, local_service)| {
            is_defined(local_service.origin) && !services.contains(*key)
        });
        let old: BTreeSet<_> = old.map(|(key, _)| key.clone()).collect();
        // Checks come first, since one may move to another service and keep its status.
        for definition in definitions.checks {
            if old.contains(&definition.service_id.to_lowercase()) {
                let error = LocalError::UnknownServiceOfCheck(definition.service_id.clone());
                return Err(check_registration_error(&definition.name, &error));
            }
            checks.insert(self.put_defined_check(definition, now)?);
        }
        for key in old {
            self.remove_service(&key);
        }
        let old = self
            .checks
            .iter()
            .filter(|(key, local_check)| is_defined(local_check.origin) && !checks.contains(*key));
        let old: Vec<_> = old.map(|(key, _)| key.clone()).collect();
        for key in old {
            self.remove_check(&key);
        }
        Ok(())
    }

    fn put_defined_service(
        &mut self,
        definition: ServiceDefinition,
        now: Instant,
    ) -> Result<(Text, Vec<Text>), LocalError> {
        let name = definition.service.name.clone();
        self.put_service(definition, Origin::File, now).map_err(|error| {
            LocalError::Refused(format!("Failed to register service '{name}': {error}"))
        })
    }

    fn put_defined_check(
        &mut self,
        definition: CheckDefinition,
        now: Instant,
    ) -> Result<Text, LocalError> {
        let name = definition.name.clone();
        let put = match definition.kind {
            Some(_) => self.put_check(definition, Origin::File, PreviousResult::Kept, now),
            None => Err(invalid_check_type()),
        };
        put.map_err(|error| check_registration_error(&name, &error))
    }

    fn restore_service(&mut self, definition: ServiceDefinition, now: Instant) {
        let service = &definition.service;
        let id = service.id.clone();
        let known = self.services.get(&id.to_lowercase());
        if known.is_some_and(|known| known.origin == Origin::File) {
            self.effects.push(Effect::Persist(FileChange::RemoveService(id)));
            return;
        }
        let known = self.effects.len();
        let put = self.put_service(definition, Origin::Api, now);
        self.drop_file_changes(&id, known);
        if let Err(error) = put {
            tracing::warn!("cannot restore service '{id}': {error}");
        }
    }

    /// Removes the file changes for this id from the effects beyond the first `known`: what was
    /// just read need not be written again.
    fn drop_file_changes(&mut self, id: &Text, known: usize) {
        let new = self.effects.split_off(known);
        let is_edit = |effect: &Effect| match effect {
            Effect::Persist(FileChange::Service { service, .. }) => service.id == *id,
            Effect::Persist(FileChange::Check { check, .. }) => check.check_id == *id,
            Effect::Persist(
                FileChange::State { .. }
                | FileChange::RemoveService(_)
                | FileChange::RemoveCheck(_)
                | FileChange::RemoveState(_),
            )
            | Effect::StartCheck { .. }
            | Effect::StopCheck(_) => false,
        };
        let new = new.into_iter().filter(|effect| !is_edit(effect));
        self.effects.extend(new);
    }

    /// Registers a persisted check. With a reason why it can't be run, it stays critical.
    fn restore_check(
        &mut self,
        mut definition: CheckDefinition,
        reason: Option<Text>,
        now: Instant,
    ) {
        let id = definition.id.clone();
        let known = self.checks.get(&id.to_lowercase());
        if known.is_some_and(|known| known.origin == Origin::File) {
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
            return;
        }
        // The service may have failed while the agent was stopped.
        definition.status = None;
        let is_disabled = definition.runs_scripts() && self.api_scripts == ApiScripts::Refused;
        let reason =
            reason.or_else(|| is_disabled.then(|| LocalError::ScriptsDisabled.to_string().into()));
        let known = self.effects.len();
        let mut put = self.put_restored_check(definition.clone(), reason, now);
        if let Err(error @ LocalError::Refused(_)) = &put {
            let reason = Some(files::unusable(error));
            let bare = CheckDefinition { name: id.clone(), notes: Text::default(), ..definition };
            put = self.put_restored_check(bare, reason, now);
        }
        self.drop_file_changes(&id, known);
        if let Err(error) = put {
            tracing::warn!("cannot restore check '{id}': {error}");
            self.effects.push(Effect::Persist(FileChange::RemoveState(id.clone())));
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
        }
    }

    fn put_restored_check(
        &mut self,
        mut definition: CheckDefinition,
        reason: Option<Text>,
        now: Instant,
    ) -> Result<Text, LocalError> {
        let Some(reason) = reason else {
            return self.put_check(definition, Origin::Api, PreviousResult::Discarded, now);
        };
        // Without the check, its service would look healthy. So the check remains, and cannot pass.
        // Its file remains, too, for other settings or another program.
        (definition.kind, definition.deregister_after) = (None, Duration::ZERO);
        if definition.token.is_empty() {
            // Its own token may be lost, and the status must reach the catalog.
            let service = self.services.get(&definition.service_id.to_lowercase());
            definition.token =
                service.map_or_else(|| self.agent_token.get(), |it| it.token.clone());
        }
        let id = definition.id.clone();
        let key = self.put_check(definition, Origin::Api, PreviousResult::Discarded, now)?;
        tracing::warn!("check '{id}' is not run: {reason}");
        self.update(&key, Status::Critical, reason, now);
        Ok(key)
    }
}
