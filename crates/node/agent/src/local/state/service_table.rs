//! Registers and removes services.

use std::sync::Arc;

use model::{Service, Text};
use tokio::time::Instant;

use super::memory::service_bytes;
use super::service_checks::keys_if_named;
use super::validate::{too_many, validate_service, warn_about_dns_names};
use super::{Effect, ITEMS_MAX, Item, LocalService, Origin, PreviousResult, State};
use crate::definition::{CheckKind, ServiceDefinition};
use crate::local::files::FileChange;
use crate::local::{LocalError, RegisterOptions};

impl State {
    /// Registers a service on behalf of an API client, and returns its position in the queue.
    ///
    /// # Errors
    /// If it cannot be registered. Nothing has changed in that case.
    pub(in crate::local) fn register_service(
        &mut self,
        definition: ServiceDefinition,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let (key, _) = self.put_service(definition, Origin::Api, now)?;
        Ok(self.last_position(&key))
    }

    /// Deregisters a service and its checks. An unknown id is also removed from the catalog.
    ///
    /// # Errors
    /// If it is the agent's own service.
    pub(in crate::local) fn deregister_service(&mut self, id: &Text) -> Result<u64, LocalError> {
        if id.is_empty() {
            return Err(LocalError::Refused("ServiceID missing".to_owned()));
        }
        let key = id.to_lowercase();
        if self.is_own(&key) {
            let text = format!("Deregistering the {id} service is not allowed");
            return Err(LocalError::Refused(text));
        }
        if self.services.contains_key(&key) {
            self.remove_service(&key);
        } else {
            self.queue_removal(Item::Service(key), id.clone(), Text::default(), Origin::Own);
        }
        Ok(self.queue.last_position())
    }

    pub(in crate::local) fn is_own(&self, key: &Text) -> bool {
        self.own_service.as_ref().is_some_and(|own| own.id.to_lowercase() == *key)
    }

    pub(super) fn register_own_service(&mut self) {
        if let Some(own) = &self.own_service {
            let key = own.id.to_lowercase();
            let local_service = LocalService {
                defined_checks: Vec::new(),
                service: Arc::new(own.clone()),
                token: Text::default(),
                origin: Origin::Own,
                bytes: 0,
                defined_tags: None,
                has_new_tags: false,
            };
            self.store_service(key.clone(), local_service);
            self.queue.enqueue(Item::Service(key));
        }
    }

    /// The highest queue position of a service and its checks.
    pub(super) fn last_position(&self, service: &Text) -> u64 {
        let checks = self.keys_of_checks(service).into_iter();
        let positions = checks.map(|key| self.queue.position(&Item::Check(key)));
        let own = self.queue.position(&Item::Service(service.clone()));
        positions.fold(own, u64::max)
    }

    /// Registers or updates a service and its checks. Existing checks of the same id keep their
    /// status.
    ///
    /// Returns its key and those of the checks.
    pub(super) fn put_service(
        &mut self,
        definition: ServiceDefinition,
        origin: Origin,
        now: Instant,
    ) -> Result<(Text, Vec<Text>), LocalError> {
        self.put_service_with(definition, origin, RegisterOptions::default(), now)
    }

    /// Like [`put_service`](Self::put_service), but may reset the checks whose target changes.
    pub(super) fn put_service_with(
        &mut self,
        definition: ServiceDefinition,
        origin: Origin,
        options: RegisterOptions,
        now: Instant,
    ) -> Result<(Text, Vec<Text>), LocalError> {
        let ServiceDefinition { mut service, checks, token } = definition;
        if service.name.is_empty() {
            return Err(LocalError::Refused("Service name missing".to_owned()));
        }
        if service.id.is_empty() {
            service.id = service.name.clone();
        }
        (service.create_index, service.modify_index) = (0, 0);
        if let Some(previous) = self.services.get(&service.id.to_lowercase()) {
            service.remove_family_tags_of(&previous.service);
        }
        service.remove_family_tags();
        validate_service(&service)?;
        let (mut checks, invalid): (Vec<_>, Vec<_>) =
            checks.into_iter().partition(|check| check.kind.is_some());
        if !invalid.is_empty() {
            // As in Consul 0.7.1, which doesn't log it.
            tracing::warn!(
                "ignoring {} incomplete checks of service '{}'",
                invalid.len(),
                service.id
            );
        }
        Self::bind_checks(&service, &mut checks, &token)?;
        let key = service.id.to_lowercase();
        let new_checks =
            checks.iter().filter(|check| !self.checks.contains_key(&check.id.to_lowercase()));
        if !self.services.contains_key(&key) && self.services.len() >= ITEMS_MAX {
            return Err(too_many("services"));
        }
        if self.checks.len() + new_checks.count() > ITEMS_MAX {
            return Err(too_many("checks"));
        }
        if origin == Origin::Api {
            let mut wanted = service_bytes(&service, &token);
            let mut held = self.services.get(&key).map_or(0, |before| before.bytes);
            for check in &checks {
                wanted += self.check_bytes(check);
                held += self.held_by_check(&check.id);
            }
            self.require_memory(wanted.saturating_sub(held))?;
        }
        warn_about_dns_names(&service);
        // A registration without checks leaves the earlier ones registered.
        let defined_checks = match self.services.get(&key) {
            Some(before) if checks.is_empty() => before.defined_checks.clone(),
            _ => keys_if_named(&key, &checks),
        };
        self.insert_service(key.clone(), service, token, origin, defined_checks);
        let mut keys = Vec::with_capacity(checks.len());
        for check in checks {
            let old = self.checks.get(&check.id.to_lowercase());
            let kinds = old.and_then(|old| old.kind.as_ref()).zip(check.kind.as_ref());
            let resets = options.resets_changed_checks
                && kinds.is_some_and(|(old, new)| !has_same_target(old, new));
            let previous = if resets { PreviousResult::Discarded } else { PreviousResult::Kept };
            keys.push(self.insert_check(check, origin, previous, now));
        }
        Ok((key, keys))
    }

    pub(super) fn insert_service(
        &mut self,
        key: Text,
        mut service: Service,
        token: Text,
        origin: Origin,
        defined_checks: Vec<Text>,
    ) {
        let before = self.services.get(&key);
        // A reload must not revert tags that were changed in the catalog, if that is allowed.
        let defined_tags = before.and_then(|before| before.defined_tags.clone());
        let defined_tags = defined_tags.filter(|tags| {
            origin == Origin::File && service.enable_tag_override && *tags == service.tags
        });
        if let Some(before) = before
            && defined_tags.is_some()
        {
            service.tags.clone_from(&before.service.tags);
        }
        let is_same = before.is_some_and(|before| {
            // A definition repeated by a reload is no change.
            origin == Origin::File && before.token == token && *before.service == service
        });
        let has_new_tags = origin == Origin::Api
            || before
                .is_none_or(|before| before.has_new_tags || before.service.tags != service.tags);
        if let Some(before) = before {
            let moved = before.service.id != service.id;
            if before.origin == Origin::Api
                && (origin != Origin::Api || moved)
                && self.is_persistent
            {
                let id = before.service.id.clone();
                self.effects.push(Effect::Persist(FileChange::RemoveService(id)));
            }
            if moved || before.service.name != service.name {
                self.rename_checks(&key, &service);
            }
        }
        let service = Arc::new(service);
        if origin == Origin::Api && self.is_persistent {
            self.effects.push(Effect::Persist(FileChange::Service {
                service: Arc::clone(&service),
                token: token.clone(),
                defined_checks: defined_checks.clone(),
            }));
        }
        let bytes = service_bytes(&service, &token);
        let local_service = LocalService {
            service,
            token,
            origin,
            bytes,
            defined_tags,
            has_new_tags,
            defined_checks,
        };
        self.store_service(key.clone(), local_service);
        self.removals.remove(&Item::Service(key.clone()));
        if !is_same {
            self.queue.enqueue(Item::Service(key));
        }
    }

    /// Adds or replaces the row of a service.
    pub(super) fn store_service(&mut self, key: Text, local_service: LocalService) {
        self.bytes += local_service.bytes;
        self.bytes -= self.services.insert(key, local_service).map_or(0, |before| before.bytes);
    }

    /// Updates the service's id and name in its checks.
    fn rename_checks(&mut self, service_key: &Text, service: &Service) {
        for key in self.keys_of_checks(service_key) {
            if let Some(local_check) = self.checks.get_mut(&key) {
                let check = Arc::make_mut(&mut local_check.check);
                check.service_id = service.id.clone();
                check.service_name = service.name.clone();
                self.queue.enqueue(Item::Check(key));
            }
        }
    }

    /// Removes a service and its checks from this agent, the disk and the catalog. The agent's own
    /// service returns to its initial definition.
    pub(super) fn remove_service(&mut self, key: &Text) {
        let Some(local_service) = self.services.get(key) else {
            return;
        };
        let id = local_service.service.id.clone();
        if self.is_persistent && local_service.origin == Origin::Api {
            self.effects.push(Effect::Persist(FileChange::RemoveService(id.clone())));
        }
        let (token, origin) = (local_service.token.clone(), local_service.origin);
        if self.is_own(key) {
            self.register_own_service();
        } else {
            self.bytes -= self.services.remove(key).map_or(0, |removed| removed.bytes);
            self.queue_removal(Item::Service(key.clone()), id, token, origin);
        }
        let checks = self.keys_of_checks(key);
        // The checks without pending updates: the catalog removes them with the service.
        let is_synced = |check: &Text| !self.queue.contains(&Item::Check(check.clone()));
        let synced = checks.iter().filter(|check| is_synced(check));
        let synced = synced.cloned().collect();
        if let Some(removal) = self.removals.get_mut(&Item::Service(key.clone())) {
            removal.checks = synced;
        }
        for check in checks {
            self.remove_check(&check);
        }
    }
}

/// Whether two checks examine the same thing in the same protocol, however often.
fn has_same_target(old: &CheckKind, new: &CheckKind) -> bool {
    use CheckKind::{Docker, Grpc, H2Ping, Http, Script, Tcp, Ttl, Udp};
    match (old, new) {
        (Ttl(_), Ttl(_)) => true,
        (Http { url: old, .. }, Http { url: new, .. })
        | (Tcp { address: old, .. }, Tcp { address: new, .. })
        | (Udp { address: old, .. }, Udp { address: new, .. })
        | (Grpc { target: old, .. }, Grpc { target: new, .. })
        | (H2Ping { address: old, .. }, H2Ping { address: new, .. }) => old == new,
        (Script { script: old, .. }, Script { script: new, .. }) => old == new,
        (Docker { container, script, .. }, Docker { container: other, script: new, .. }) => {
            container == other && script == new
        }
        _ => old == new,
    }
}
