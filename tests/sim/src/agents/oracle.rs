//! A simple reference model of an agent's services and checks, to which the catalog must converge.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::Definitions;
use agent::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status};
use model::{Check, Service, Text, TextMap};
use tokio::time::Instant;

/// The expected local state of an agent.
#[derive(Debug, Clone, Default)]
pub(crate) struct Oracle {
    pub(crate) services: BTreeMap<Text, ServiceEntry>,
    pub(crate) checks: BTreeMap<Text, CheckEntry>,
    pub(crate) meta: TextMap,
}

/// A registered service.
#[derive(Debug, Clone)]
pub(crate) struct ServiceEntry {
    pub(crate) service: Service,
    /// Whether its definition is in a file.
    is_from_file: bool,
}

/// A registered check with its status.
#[derive(Debug, Clone)]
pub(crate) struct CheckEntry {
    pub(crate) check: Check,
    pub(crate) ttl: Option<Duration>,
    /// When the TTL expires.
    expires: Option<Instant>,
    is_from_file: bool,
}

/// The source of a definition.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Source {
    File,
    Api,
}

/// Whether a check keeps its status and output when it is registered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum OldStatus {
    Keep,
    Reset,
}

impl Oracle {
    /// Creates the state of an agent that has just started.
    pub(crate) fn new(definitions: Definitions, meta: TextMap, now: Instant) -> Self {
        let mut oracle = Self::default();
        oracle.reload(definitions, meta, now);
        oracle
    }

    pub(crate) fn reload(&mut self, definitions: Definitions, meta: TextMap, now: Instant) {
        self.meta = meta;
        let mut services = BTreeSet::new();
        let mut checks = BTreeSet::new();
        for definition in definitions.services {
            services.insert(definition.service.id.clone());
            checks.extend(self.put_service(definition, Source::File, now));
        }
        // A check may move to another service, keeping its status, before its old service is
        // removed.
        for definition in definitions.checks {
            checks.insert(definition.id.clone());
            self.put_check(definition, Source::File, OldStatus::Keep, now);
        }
        let gone: Vec<Text> = self
            .services
            .iter()
            .filter(|(id, entry)| entry.is_from_file && !services.contains(*id))
            .map(|(id, _)| id.clone())
            .collect();
        for id in gone {
            self.remove_service(&id);
        }
        self.checks.retain(|id, entry| !entry.is_from_file || checks.contains(id));
    }

    pub(crate) fn register_service(&mut self, definition: ServiceDefinition, now: Instant) {
        self.put_service(definition, Source::Api, now);
    }

    pub(crate) fn register_check(&mut self, definition: CheckDefinition, now: Instant) {
        self.put_check(definition, Source::Api, OldStatus::Keep, now);
    }

    fn put_service(
        &mut self,
        definition: ServiceDefinition,
        source: Source,
        now: Instant,
    ) -> Vec<Text> {
        let ServiceDefinition { service, checks, .. } = definition;
        let id = service.id.clone();
        for entry in self.checks.values_mut() {
            if entry.check.service_id == id {
                entry.check.service_name = service.name.clone();
            }
        }
        let name = format!("Service '{}' check", service.name);
        let entry = ServiceEntry { service, is_from_file: source == Source::File };
        self.services.insert(id.clone(), entry);
        let is_single = checks.len() == 1;
        let mut ids = Vec::new();
        for (number, check) in (1..).zip(checks) {
            let check_id =
                if is_single { format!("service:{id}") } else { format!("service:{id}:{number}") };
            let check = CheckDefinition {
                id: Text::from(check_id),
                name: Text::from(name.as_str()),
                service_id: id.clone(),
                ..check
            };
            ids.push(check.id.clone());
            self.put_check(check, source, OldStatus::Keep, now);
        }
        ids
    }

    fn put_check(
        &mut self,
        definition: CheckDefinition,
        source: Source,
        old_status: OldStatus,
        now: Instant,
    ) {
        let id = definition.id.clone();
        let status = definition.status.unwrap_or(Status::Critical);
        let service = self.services.get(&definition.service_id);
        let mut check = Check {
            check_id: id.clone(),
            name: definition.name,
            notes: definition.notes,
            status: Text::from(status.name()),
            service_name: service.map(|entry| entry.service.name.clone()).unwrap_or_default(),
            service_id: definition.service_id,
            ..Check::default()
        };
        if old_status == OldStatus::Keep
            && let Some(old) = self.checks.get(&id)
        {
            check.status = old.check.status.clone();
            check.output = old.check.output.clone();
        }
        let ttl = match definition.kind {
            Some(CheckKind::Ttl(ttl)) => Some(ttl),
            _ => None,
        };
        let entry = CheckEntry {
            check,
            ttl,
            expires: ttl.map(|ttl| now + ttl),
            is_from_file: source == Source::File,
        };
        self.checks.insert(id, entry);
    }

    pub(crate) fn remove_service(&mut self, id: &Text) {
        self.services.remove(id);
        self.checks.retain(|_, entry| entry.check.service_id != *id);
    }

    pub(crate) fn remove_check(&mut self, id: &Text) {
        self.checks.remove(id);
    }

    /// Updates a TTL check.
    pub(crate) fn update_ttl(&mut self, id: &Text, status: Status, output: Text, now: Instant) {
        if let Some(entry) = self.checks.get_mut(id) {
            entry.expires = entry.ttl.map(|ttl| now + ttl);
            entry.check.status = Text::from(status.name());
            entry.check.output = output;
        }
    }

    /// Enables or disables maintenance mode for a service or the node.
    pub(crate) fn set_maintenance(&mut self, service: Option<&Text>, reason: &Text, is_on: bool) {
        let (id, name) = match service {
            Some(service) => {
                (format!("_service_maintenance:{service}"), "Service Maintenance Mode")
            }
            None => ("_node_maintenance".to_owned(), "Node Maintenance Mode"),
        };
        let id = Text::from(id);
        if !is_on {
            self.checks.remove(&id);
        } else if !self.checks.contains_key(&id) {
            let definition = CheckDefinition {
                id,
                name: Text::from(name),
                notes: reason.clone(),
                service_id: service.cloned().unwrap_or_default(),
                ..CheckDefinition::default()
            };
            self.put_check(definition, Source::Api, OldStatus::Reset, Instant::now());
        }
    }

    /// Expires the TTLs that are due.
    pub(crate) fn tick(&mut self, now: Instant) {
        for entry in self.checks.values_mut() {
            if entry.expires.is_some_and(|at| at <= now) {
                entry.expires = None;
                entry.check.status = Text::from(Status::Critical.name());
                // The agent's own tests cover the exact text.
                entry.check.output = Text::from(EXPIRED);
            }
        }
    }
}

/// The prefix of an expired TTL check's output.
pub(crate) const EXPIRED: &str = "TTL expired";
