//! The state of services and checks: plain data, with time and seed passed in.
//!
//! Each change is a method. What follows from a change is returned in three ways: catalog updates
//! are appended to a [`Queue`], work for the task (running checks, writing files) is an [`Effect`],
//! and timed events have a deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

use model::{CRITICAL, Check, Node, SERF_HEALTH, Service, Text, TextMap};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use tokio::time::Instant;

use super::files::{self, FileChange, PersistedState};
use super::results::LastResult;
use super::{ApiScripts, Definitions, LocalConfig, LocalCounts, LocalError, Maintenance};
use crate::SharedToken;
use crate::checks;
use crate::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status};

mod queue;
mod service_checks;

pub(super) use queue::{Item, Queue};
pub(super) use service_checks::is_maintenance;

/// The largest number of services, of checks, and of pending removals of each. Further ones are
/// rejected.
pub(super) const ITEMS_MAX: usize = 1 << 16;

/// The largest size of an id, name or address.
const NAME_BYTES_MAX: usize = 4 << 10;

/// The largest size of a definition. An entry of the Raft log may be eight times as large.
const DEFINITION_BYTES_MAX: usize = 512 << 10;

/// How much a reported output may exceed the stored size, because clients that truncate it may
/// append a note.
const OUTPUT_SLACK: usize = 64;

/// The shortest time until a critical check deregisters its service. Shorter ones are raised to it,
/// as in the original.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);

/// The interval of the search for services that have been critical for too long.
const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// How long a check result remains valid across a restart beyond its interval: about the duration
/// of a restart.
const RESTART_TIME: Duration = Duration::from_secs(5);

/// An upper limit for durations, since longer ones would overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// The id of the check for the node's maintenance mode.
const NODE_MAINTENANCE: &str = "_node_maintenance";

/// The id prefix of the checks for a service's maintenance mode.
const SERVICE_MAINTENANCE: &str = "_service_maintenance:";

/// The services and checks of this node.
///
/// The catalog ignores the case of ids, so the keys of these maps are lower-case ids. Neither this
/// type nor its parts implement `Debug`, because they contain tokens.
#[derive(Clone)]
pub(super) struct State {
    /// This node's entry in the catalog.
    pub(super) node: Node,
    /// The ACL token for services and checks without one of their own.
    pub(super) token: SharedToken,
    /// Replaces `token` for those from configuration files, unless it is empty.
    pub(super) file_token: SharedToken,
    /// The ACL token for the node's own entry, for removing unknown entries, and for reading the
    /// catalog.
    pub(super) agent_token: SharedToken,
    update_interval: Duration,
    pub(super) api_scripts: ApiScripts,
    /// Whether registrations are persisted.
    is_persistent: bool,
    /// See [`LocalConfig::is_legacy`].
    is_legacy: bool,
    /// The limit of all checks' outputs, in bytes.
    output_max: usize,
    /// Whether the state has been compared with the catalog since the start.
    pub(super) was_compared: bool,
    /// The agent's own service.
    own_service: Option<Service>,
    pub(super) services: BTreeMap<Text, LocalService>,
    pub(super) checks: BTreeMap<Text, LocalCheck>,
    /// The checks by service: the keys of both. Checks of the node have an empty service key.
    checks_of: BTreeSet<(Text, Text)>,
    /// Updates to send to the catalog, in order.
    pub(super) queue: Queue,
    /// Items to remove from the catalog. Each one is queued or being sent.
    pub(super) removals: BTreeMap<Item, Removal>,
    /// When TTL checks expire.
    ttl_deadlines: BTreeSet<(Instant, Text)>,
    /// When deferred outputs are sent to the catalog.
    output_deadlines: BTreeSet<(Instant, Text)>,
    /// When critical checks deregister their services.
    reap_deadlines: BTreeSet<(Instant, Text)>,
    /// Critical checks whose timer has not started. The next registration of a service starts it.
    untimed: BTreeSet<Text>,
    /// The last reported states of TTL checks, as persisted.
    ttl_states: BTreeMap<Text, TtlState>,
    /// When services that are critical for too long were last searched.
    reaped_at: Option<Instant>,
    generation: u64,
    /// The seed of the next random number. It increases with each one.
    seed: u64,
    effects: Vec<Effect>,
}

/// A registered service.
#[derive(Clone)]
pub(super) struct LocalService {
    pub(super) service: Arc<Service>,
    pub(super) token: Text,
    pub(super) origin: Origin,
    /// The tags of its definition, if the catalog's tags have replaced them.
    defined_tags: Option<Option<Vec<Text>>>,
    /// Whether its tags have changed since the last catalog update. The catalog's tags are outdated
    /// then.
    pub(super) has_new_tags: bool,
    /// The keys of the checks in its definition, in their order. They are not persisted.
    defined_checks: Vec<Text>,
}

/// A registered check.
#[derive(Clone)]
pub(super) struct LocalCheck {
    pub(super) check: Arc<Check>,
    pub(super) token: Text,
    pub(super) origin: Origin,
    /// `None` for a check with a fixed status.
    kind: Option<CheckKind>,
    /// How long it may be critical before its service is deregistered, if at all.
    deregister_after: Option<Duration>,
    success_before_passing: u32,
    failures_before_critical: u32,
    failures_before_warning: u32,
    /// The number of bytes of its output that are stored.
    pub(super) output_max: usize,
    /// Distinguishes reports of its runner from those of earlier ones.
    generation: u64,
    successes: u32,
    failures: u32,
    /// The last reported output, which is repeated when the TTL expires.
    last_output: Text,
    critical_since: Option<Instant>,
    /// When its deferred output is sent to the catalog.
    pub(super) output_due: Option<Instant>,
    /// When its TTL expires.
    expires: Option<Instant>,
    /// Its last result other than critical, if the agent runs it.
    good_result: Option<GoodResult>,
}

/// How long a result other than critical remains valid across a restart.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct GoodResult {
    until: Instant,
    /// Whether it is the latest result, and from this process.
    is_latest: bool,
}

/// The source of a registration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The agent itself.
    Own,
    /// A configuration file.
    File,
    /// The HTTP API.
    Api,
}

/// An item to remove from the catalog.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Removal {
    pub(super) id: Text,
    pub(super) token: Text,
    /// Selects the token if `token` is empty.
    pub(super) origin: Origin,
    /// For a service: the checks that the catalog removes with it.
    pub(super) checks: Vec<Text>,
}

/// The reported state of a TTL check, and its expiry.
#[derive(Debug, Clone)]
struct TtlState {
    status: Status,
    output: Text,
    expires: Instant,
}

/// Work that follows from a change.
#[derive(Debug, Clone)]
pub(super) enum Effect {
    /// Start running a check, and stop its earlier runner.
    StartCheck { key: Text, id: Text, generation: u64, kind: CheckKind, output_max: usize },
    /// Stop running a check.
    StopCheck(Text),
    /// Write a change to disk.
    Persist(FileChange),
}

/// What happens to the status of a check that is registered again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum PreviousResult {
    /// It is kept.
    Kept,
    /// It is discarded, except for a TTL check whose reported state has not expired.
    Discarded,
}

impl State {
    /// Creates a state with only the agent's own service.
    pub(super) fn new(config: &LocalConfig) -> Self {
        let mut state = Self {
            node: Node {
                name: config.node.clone(),
                address: config.address.clone(),
                tagged_addresses: Some(config.tagged_addresses.clone()),
                id: config.node_id.clone(),
                meta: config.node_meta.clone(),
                ..Node::default()
            },
            token: config.token.clone(),
            file_token: config.file_token.clone(),
            agent_token: config.agent_token.clone(),
            update_interval: config.check_update_interval.min(FOREVER),
            api_scripts: config.api_scripts,
            is_persistent: config.data_dir.is_some(),
            is_legacy: config.is_legacy,
            output_max: config.checks.output_max,
            was_compared: false,
            own_service: config.own_service.clone(),
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            checks_of: BTreeSet::new(),
            queue: Queue::default(),
            removals: BTreeMap::new(),
            ttl_deadlines: BTreeSet::new(),
            output_deadlines: BTreeSet::new(),
            reap_deadlines: BTreeSet::new(),
            untimed: BTreeSet::new(),
            ttl_states: BTreeMap::new(),
            reaped_at: None,
            generation: 0,
            seed: config.seed,
            effects: Vec::new(),
        };
        state.register_own_service();
        state
    }

    /// The services by id.
    pub(super) fn services(&self) -> BTreeMap<Text, Arc<Service>> {
        let services = self.services.values().map(|local_service| &local_service.service);
        services.map(|service| (service.id.clone(), Arc::clone(service))).collect()
    }

    /// The checks by id.
    pub(super) fn checks(&self) -> BTreeMap<Text, Arc<Check>> {
        let checks = self.checks.values().map(|local_check| self.with_service_tags(local_check));
        checks.map(|check| (check.check_id.clone(), check)).collect()
    }

    /// The numbers of services and checks.
    pub(super) fn counts(&self) -> LocalCounts {
        let count = |is: fn(&CheckKind) -> bool| {
            let kinds = self.checks.values().filter_map(|it| it.kind.as_ref());
            kinds.filter(|kind| is(kind)).count()
        };
        LocalCounts {
            check_monitors: count(|kind| matches!(kind, CheckKind::Script { .. })),
            check_ttls: count(|kind| matches!(kind, CheckKind::Ttl(_))),
            checks: self.checks.len(),
            services: self.services.len(),
        }
    }

    /// Returns the effects since the last call.
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Registers the configured services and checks, and the persisted ones. Services come first,
    /// because checks refer to them.
    ///
    /// # Errors
    /// If a configured definition is invalid. Persisted registrations never prevent a start.
    pub(super) fn load(
        &mut self,
        definitions: Definitions,
        persisted: PersistedState,
        now: Instant,
    ) -> Result<(), LocalError> {
        let mut ids = Vec::with_capacity(persisted.states.len());
        for ttl_state in persisted.states {
            // A check that is still updated writes a new file.
            if ttl_state.remaining.is_zero() {
                self.effects.push(Effect::Persist(FileChange::RemoveState(ttl_state.id)));
                continue;
            }
            ids.push(ttl_state.id.clone());
            let saved = TtlState {
                status: ttl_state.status,
                output: ttl_state.output,
                expires: now + ttl_state.remaining.min(FOREVER),
            };
            self.ttl_states.insert(ttl_state.id.to_lowercase(), saved);
        }
        for definition in definitions.services {
            self.put_defined_service(definition, now)?;
        }
        for definition in persisted.services {
            self.restore_service(definition, now);
        }
        for definition in definitions.checks {
            self.put_defined_check(definition, now)?;
        }
        for definition in persisted.checks {
            self.restore_check(definition, now);
        }
        for id in ids {
            let key = id.to_lowercase();
            if !self.checks.contains_key(&key) {
                self.ttl_states.remove(&key);
                self.effects.push(Effect::Persist(FileChange::RemoveState(id)));
            }
        }
        for result in persisted.results {
            self.restore_result(result, now);
        }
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
    pub(super) fn results(&self, now: Instant) -> Vec<LastResult> {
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
    pub(super) fn reload(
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
        self.start_reap_timers(now);
        Ok(())
    }

    /// Registers a service on behalf of an API client, and returns its position in the queue.
    ///
    /// # Errors
    /// If it cannot be registered. Nothing has changed in that case.
    pub(super) fn register_service(
        &mut self,
        definition: ServiceDefinition,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let (key, _) = self.put_service(definition, Origin::Api, now)?;
        Ok(self.last_position(&key))
    }

    /// Registers a check on behalf of an API client, and returns its position in the queue.
    ///
    /// # Errors
    /// If it cannot be registered. Nothing has changed in that case.
    pub(super) fn register_check(
        &mut self,
        definition: CheckDefinition,
        now: Instant,
    ) -> Result<u64, LocalError> {
        if definition.kind.is_none() {
            return Err(invalid_check_type());
        }
        let key = self.put_check(definition, Origin::Api, PreviousResult::Discarded, now)?;
        Ok(self.queue.enqueue(Item::Check(key)))
    }

    /// Deregisters a service and its checks. An unknown id is also removed from the catalog.
    ///
    /// # Errors
    /// If it is the agent's own service.
    pub(super) fn deregister_service(&mut self, id: &Text) -> Result<u64, LocalError> {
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

    /// Deregisters a check. An unknown id is also removed from the catalog.
    ///
    /// # Errors
    /// If the id is empty.
    pub(super) fn deregister_check(&mut self, id: &Text) -> Result<u64, LocalError> {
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

    /// Updates the status of a TTL check.
    ///
    /// # Errors
    /// If there is no such TTL check.
    pub(super) fn update_ttl(
        &mut self,
        id: &Text,
        status: Status,
        output: Text,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let key = id.to_lowercase();
        let Some((local_check, ttl)) = self.checks.get_mut(&key).and_then(|local_check| {
            let ttl = local_check.ttl()?;
            Some((local_check, ttl))
        }) else {
            return Err(LocalError::NotTtl(id.clone()));
        };
        let output = checks::truncated(output, local_check.output_max, OUTPUT_SLACK);
        let expires = now + ttl;
        if let Some(before) = local_check.expires.replace(expires) {
            self.ttl_deadlines.remove(&(before, key.clone()));
        }
        local_check.last_output.clone_from(&output);
        let id = local_check.check.check_id.clone();
        self.ttl_deadlines.insert((expires, key.clone()));
        if self.is_persistent {
            let saved = TtlState { status, output: output.clone(), expires };
            let before = self.ttl_states.insert(key.clone(), saved);
            let is_same = |before: &TtlState| (before.status, &before.output) == (status, &output);
            self.effects.push(Effect::Persist(FileChange::State {
                id,
                status,
                output: output.clone(),
                ttl,
                is_changed: !before.is_some_and(|before| is_same(&before)),
            }));
        }
        let enqueued_before = self.queue.enqueue_count();
        self.update(&key, status, output, now);
        Ok(self.position_if_queued_since(&key, enqueued_before))
    }

    /// Returns the position of a check that was enqueued since the count was `enqueued_before`, else 0. An
    /// update without changes sends nothing, so its requester must not wait for older items.
    fn position_if_queued_since(&self, key: &Text, enqueued_before: u64) -> u64 {
        if self.queue.enqueue_count() == enqueued_before {
            0
        } else {
            self.queue.position(&Item::Check(key.clone()))
        }
    }

    /// Processes the result of a check.
    pub(super) fn report(
        &mut self,
        id: &Text,
        generation: u64,
        status: Status,
        output: Text,
        now: Instant,
    ) {
        let key = id.to_lowercase();
        let Some(local_check) = self.checks.get_mut(&key) else {
            return;
        };
        // A stopped runner may have sent one more report.
        if local_check.generation != generation {
            return;
        }
        // An alias has no interval, so it may never repeat a result.
        let is_accepted = matches!(local_check.kind, Some(CheckKind::Alias(_)))
            || local_check.count_result(status);
        if is_accepted && status != Status::Critical {
            local_check.good_result = good_result(local_check.kind.as_ref(), now);
        } else if let Some(good) = &mut local_check.good_result {
            good.is_latest = false;
        }
        if is_accepted {
            self.update(&key, status, output, now);
        } else if (1..=local_check.failures).contains(&local_check.failures_before_warning) {
            self.update(&key, Status::Warning, output, now);
        }
    }

    /// Enables or disables maintenance mode of the node.
    ///
    /// # Errors
    /// If there are too many checks.
    pub(super) fn node_maintenance(
        &mut self,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let definition = CheckDefinition {
            id: Text::from(NODE_MAINTENANCE),
            name: Text::from("Node Maintenance Mode"),
            ..CheckDefinition::default()
        };
        self.maintenance(definition, "node", maintenance, now)
    }

    /// Enables or disables maintenance mode of a service.
    ///
    /// # Errors
    /// If there is no such service, or if there are too many checks.
    pub(super) fn service_maintenance(
        &mut self,
        id: &Text,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let local_service = self.services.get(&id.to_lowercase());
        let service = &local_service.ok_or_else(|| LocalError::UnknownService(id.clone()))?.service;
        let definition = CheckDefinition {
            id: Text::from([SERVICE_MAINTENANCE.as_bytes(), &service.id].concat()),
            name: Text::from("Service Maintenance Mode"),
            service_id: service.id.clone(),
            ..CheckDefinition::default()
        };
        self.maintenance(definition, "service", maintenance, now)
    }

    fn maintenance(
        &mut self,
        definition: CheckDefinition,
        what: &str,
        maintenance: Maintenance,
        now: Instant,
    ) -> Result<u64, LocalError> {
        let key = definition.id.to_lowercase();
        let is_enabled = self.checks.contains_key(&key);
        let enqueued_before = self.queue.enqueue_count();
        match maintenance {
            Maintenance::Begin { reason, token } if !is_enabled => {
                let reason = reason.filter(|reason| !reason.is_empty());
                let notes = reason.unwrap_or_else(|| {
                    Text::from(format!(
                        "Maintenance mode is enabled for this {what}, but no reason was provided. This is a default message."
                    ))
                });
                tracing::info!("{} is on: {notes}", definition.id);
                let definition = CheckDefinition { notes, token, ..definition };
                self.put_check(definition, Origin::Api, PreviousResult::Discarded, now)?;
            }
            Maintenance::End if is_enabled => {
                tracing::info!("{} is off", definition.id);
                self.remove_check(&key);
            }
            Maintenance::Begin { .. } | Maintenance::End => {}
        }
        Ok(self.position_if_queued_since(&key, enqueued_before))
    }

    /// The next deadline.
    pub(super) fn next_deadline(&self) -> Option<Instant> {
        let first = |set: &BTreeSet<(Instant, Text)>| set.first().map(|(at, _)| *at);
        let reap = first(&self.reap_deadlines).map(|at| match self.reaped_at {
            Some(last) => at.max(last + REAP_INTERVAL),
            None => at,
        });
        [first(&self.ttl_deadlines), first(&self.output_deadlines), reap]
            .into_iter()
            .flatten()
            .min()
    }

    /// Processes all deadlines that have passed.
    pub(super) fn tick(&mut self, now: Instant) {
        while let Some(key) = take_due(&mut self.ttl_deadlines, now) {
            self.expire_ttl(&key, now);
        }
        while let Some(key) = take_due(&mut self.output_deadlines, now) {
            if let Some(local_check) = self.checks.get_mut(&key) {
                local_check.output_due = None;
                self.queue.enqueue(Item::Check(key));
            }
        }
        self.reap(now);
    }

    fn expire_ttl(&mut self, key: &Text, now: Instant) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        local_check.expires = None;
        let output = if local_check.last_output.is_empty() {
            Text::from("TTL expired")
        } else {
            let before = b"TTL expired (last output before timeout follows): ";
            Text::from([before, &*local_check.last_output].concat())
        };
        tracing::warn!("Check '{}' missed TTL, is now critical", local_check.check.check_id);
        self.update(key, Status::Critical, output, now);
    }

    /// Deregisters services that have been critical for too long, if the search interval has
    /// passed.
    fn reap(&mut self, now: Instant) {
        let is_early = self.reaped_at.is_some_and(|last| now < last + REAP_INTERVAL);
        if is_early || self.reap_deadlines.first().is_none_or(|(due, _)| *due > now) {
            return;
        }
        self.reaped_at = Some(now);
        while let Some(key) = take_due(&mut self.reap_deadlines, now) {
            let Some(local_check) = self.checks.get(&key) else {
                continue;
            };
            let service = local_check.check.service_id.clone();
            let check = &local_check.check.check_id;
            if self.is_own(&service.to_lowercase()) {
                tracing::warn!(
                    "check '{check}' has been critical for too long, but service '{service}' cannot be deregistered"
                );
                continue;
            }
            tracing::info!(
                "check '{check}' has been critical for too long, deregistering service '{service}'"
            );
            self.remove_service(&service.to_lowercase());
        }
    }

    fn is_own(&self, key: &Text) -> bool {
        self.own_service.as_ref().is_some_and(|own| own.id.to_lowercase() == *key)
    }

    fn register_own_service(&mut self) {
        if let Some(own) = &self.own_service {
            let key = own.id.to_lowercase();
            let local_service = LocalService {
                defined_checks: Vec::new(),
                service: Arc::new(own.clone()),
                token: Text::default(),
                origin: Origin::Own,
                defined_tags: None,
                has_new_tags: false,
            };
            self.services.insert(key.clone(), local_service);
            self.queue.enqueue(Item::Service(key));
        }
    }

    /// The highest queue position of a service and its checks.
    fn last_position(&self, service: &Text) -> u64 {
        let checks = self.keys_of_checks(service).into_iter();
        let positions = checks.map(|key| self.queue.position(&Item::Check(key)));
        let own = self.queue.position(&Item::Service(service.clone()));
        positions.fold(own, u64::max)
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

    fn restore_check(&mut self, mut definition: CheckDefinition, now: Instant) {
        let id = definition.id.clone();
        let known = self.checks.get(&id.to_lowercase());
        if known.is_some_and(|known| known.origin == Origin::File) {
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
            return;
        }
        // The service may have failed while the agent was stopped.
        definition.status = None;
        let is_disabled = definition.runs_scripts()
            && match self.api_scripts {
                ApiScripts::Allowed => false,
                // The servers cannot be asked yet. A token was checked at the registration.
                ApiScripts::Authorized => definition.token.is_empty(),
                ApiScripts::Refused => true,
            };
        if is_disabled {
            // Without the check, its service would look healthy. So the check remains, and cannot
            // pass. Its file remains, too, in case scripts are enabled later.
            definition.kind = None;
            definition.deregister_after = Duration::ZERO;
        }
        let known = self.effects.len();
        let put = self.put_check(definition, Origin::Api, PreviousResult::Discarded, now);
        self.drop_file_changes(&id, known);
        match put {
            Ok(key) if is_disabled => {
                tracing::warn!("check '{id}' is not run: {}", LocalError::ScriptsDisabled);
                let error = Text::from(LocalError::ScriptsDisabled.to_string());
                self.update(&key, Status::Critical, error, now);
            }
            Ok(_) => {}
            Err(error) => {
                tracing::warn!("cannot restore check '{id}': {error}");
                self.effects.push(Effect::Persist(FileChange::RemoveState(id.clone())));
                self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
            }
        }
    }

    /// Registers or updates a service and its checks. Existing checks of the same id keep their
    /// status.
    ///
    /// Returns its key and those of the checks.
    fn put_service(
        &mut self,
        definition: ServiceDefinition,
        origin: Origin,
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
        validate_service(&service)?;
        let (mut checks, invalid): (Vec<_>, Vec<_>) =
            checks.into_iter().partition(|check| check.kind.is_some());
        if !invalid.is_empty() {
            // As in the original, which doesn't log it.
            tracing::warn!(
                "ignoring {} incomplete checks of service '{}'",
                invalid.len(),
                service.id
            );
        }
        self.bind_checks(&service, &mut checks, &token)?;
        let key = service.id.to_lowercase();
        let new_checks =
            checks.iter().filter(|check| !self.checks.contains_key(&check.id.to_lowercase()));
        if !self.services.contains_key(&key) && self.services.len() >= ITEMS_MAX {
            return Err(too_many("services"));
        }
        if self.checks.len() + new_checks.count() > ITEMS_MAX {
            return Err(too_many("checks"));
        }
        warn_about_dns_names(&service);
        self.insert_service(key.clone(), service, token, origin);
        // The timers of checks that were critical before start now; those of new checks don't.
        let earlier = std::mem::take(&mut self.untimed);
        let mut keys = Vec::with_capacity(checks.len());
        for check in checks {
            let before = self.checks.contains_key(&check.id.to_lowercase());
            let put = self.insert_check(check, origin, PreviousResult::Kept, now);
            if before {
                self.start_reap_timer(&put, now);
            }
            keys.push(put);
        }
        for check in earlier {
            self.start_reap_timer(&check, now);
        }
        self.services.entry(key.clone()).and_modify(|it| it.defined_checks.clone_from(&keys));
        Ok((key, keys))
    }

    fn insert_service(&mut self, key: Text, mut service: Service, token: Text, origin: Origin) {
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
            }));
        }
        let defined_checks = Vec::new();
        let local_service =
            LocalService { service, token, origin, defined_tags, has_new_tags, defined_checks };
        self.services.insert(key.clone(), local_service);
        self.removals.remove(&Item::Service(key.clone()));
        if !is_same {
            self.queue.enqueue(Item::Service(key));
        }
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

    /// The keys of a service's checks.
    pub(super) fn keys_of_checks(&self, service_key: &Text) -> Vec<Text> {
        let from = Bound::Included((service_key.clone(), Text::default()));
        self.checks_of
            .range((from, Bound::Unbounded))
            .take_while(|(service, _)| service == service_key)
            .map(|(_, check)| check.clone())
            .collect()
    }

    /// Validates a check, registers or updates it, and returns its key.
    fn put_check(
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
        Ok(self.insert_check(definition, origin, previous, now))
    }

    /// Registers or updates a valid check and returns its key. Its service must exist.
    fn insert_check(
        &mut self,
        definition: CheckDefinition,
        origin: Origin,
        previous: PreviousResult,
        now: Instant,
    ) -> Text {
        let key = definition.id.to_lowercase();
        let old = self.take_check(&key);
        self.discard_expired_ttl_state(&key, &definition, now);
        let check = Arc::new(self.initial_check(&definition, old.as_ref(), previous));
        if let Some(old) = &old
            && old.origin == Origin::Api
            && self.is_persistent
            && (origin != Origin::Api || old.check.check_id != check.check_id)
        {
            let id = old.check.check_id.clone();
            self.effects.push(Effect::Persist(FileChange::RemoveCheck(id)));
        }
        if let Some(old) = &old
            && old.check.check_id != check.check_id
            && self.ttl_states.contains_key(&key)
        {
            // The next update writes a file of another name. This one would be restored at a start.
            let id = old.check.check_id.clone();
            self.effects.push(Effect::Persist(FileChange::RemoveState(id)));
        }
        if origin == Origin::Api && self.is_persistent {
            self.effects.push(Effect::Persist(FileChange::Check {
                check: Arc::clone(&check),
                definition: Box::new(definition.clone()),
            }));
        }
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
            None => (self.start_check(&key, &definition), 0, 0),
        };
        let is_bound = !check.service_id.is_empty();
        let local_check = LocalCheck {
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
        self.removals.remove(&Item::Check(key.clone()));
        if !is_same {
            self.queue.enqueue(Item::Check(key.clone()));
        }
        key
    }

    fn output_max_of(&self, definition: &CheckDefinition) -> usize {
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
        if local_check.deregister_after.is_some() && local_check.check.is_critical() {
            self.untimed.insert(key.clone());
        }
        let service = local_check.check.service_id.to_lowercase();
        self.checks_of.insert((service, key.clone()));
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
        if !self.is_legacy {
            let fixed = if is_maintenance(&definition.id) { "maintenance" } else { "" };
            let kind = definition.kind.as_ref().map_or(fixed, CheckKind::name);
            check.set_kind(Text::from(kind).to_lowercase());
        }
        let ttl_state = self.ttl_states.get(&definition.id.to_lowercase());
        if let Some(old) = old.filter(|_| previous == PreviousResult::Kept) {
            check.status = old.check.status.clone();
            check.output = old.check.output.clone();
        } else if let Some(ttl_state) = ttl_state {
            check.status = Text::from(ttl_state.status.name());
            check.output = ttl_state.output.clone();
        }
        check
    }

    /// Discards the reported state of a check if it has expired.
    fn discard_expired_ttl_state(
        &mut self,
        key: &Text,
        definition: &CheckDefinition,
        now: Instant,
    ) {
        let is_ttl = matches!(definition.kind, Some(CheckKind::Ttl(_)));
        let counts = |saved: &TtlState| is_ttl && saved.expires > now;
        if self.ttl_states.get(key).is_some_and(|saved| !counts(saved)) {
            self.ttl_states.remove(key);
            let id = definition.id.clone();
            self.effects.push(Effect::Persist(FileChange::RemoveState(id)));
        }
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
        if let Some(expires) = local_check.expires {
            self.ttl_deadlines.remove(&(expires, key.clone()));
        }
        if let Some(due) = local_check.output_due {
            self.output_deadlines.remove(&(due, key.clone()));
        }
        if let Some(due) = local_check.reap_due() {
            self.reap_deadlines.remove(&(due, key.clone()));
        }
        self.untimed.remove(key);
        let service = local_check.check.service_id.to_lowercase();
        self.checks_of.remove(&(service, key.clone()));
        Some(local_check)
    }

    /// Removes a check from this agent, the disk and the catalog.
    fn remove_check(&mut self, key: &Text) {
        let Some(local_check) = self.take_check(key) else {
            return;
        };
        let id = local_check.check.check_id.clone();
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
        self.queue_removal(Item::Check(key.clone()), id, local_check.token, local_check.origin);
    }

    /// Removes a service and its checks from this agent, the disk and the catalog. The agent's own
    /// service returns to its initial definition.
    fn remove_service(&mut self, key: &Text) {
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
            self.services.remove(key);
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

    /// Queues the removal of an item from the catalog. Beyond the limit, only the next full
    /// comparison removes it.
    fn queue_removal(&mut self, item: Item, id: Text, token: Text, origin: Origin) {
        if self.removals.len() < 2 * ITEMS_MAX || self.removals.contains_key(&item) {
            let removal = Removal { id, token, origin, checks: Vec::new() };
            self.removals.insert(item.clone(), removal);
            self.queue.enqueue(item);
        }
    }

    /// Updates status and output of a check.
    fn update(&mut self, key: &Text, status: Status, output: Text, now: Instant) {
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        let has_new_status = local_check.check.status != status.name();
        let has_new_output = local_check.check.output != output;
        // A check starts critical, so the reason of its first failure comes without a new status.
        let is_first_reason = status != Status::Passing && local_check.check.output.is_empty();
        if has_new_status || has_new_output {
            let check = Arc::make_mut(&mut local_check.check);
            check.status = Text::from(status.name());
            check.output = output;
        }
        let is_deferred = !has_new_status && !is_first_reason && !self.update_interval.is_zero();
        if has_new_status || (has_new_output && !is_deferred) {
            self.queue_check(key);
        } else if has_new_output {
            self.defer_output(key, now);
        }
        match status {
            Status::Critical => self.start_reap_timer(key, now),
            Status::Passing | Status::Warning => self.stop_reap_timer(key),
        }
    }

    /// Queues an immediate catalog update of a check.
    fn queue_check(&mut self, key: &Text) {
        self.cancel_deferred_output(key);
        self.queue.enqueue(Item::Check(key.clone()));
    }

    /// Schedules a deferred catalog update of a check's output.
    fn defer_output(&mut self, key: &Text, now: Instant) {
        let is_queued = self.queue.contains(&Item::Check(key.clone()));
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if local_check.output_due.is_none() && !is_queued {
            // A new generator for each number, so that a change can be tried on a copy of the
            // state.
            self.seed = self.seed.wrapping_add(1);
            let part = StdRng::seed_from_u64(self.seed).random_range(0.0..1.0);
            let due = now + self.update_interval / 2 + self.update_interval.mul_f64(part);
            local_check.output_due = Some(due);
            self.output_deadlines.insert((due, key.clone()));
        }
    }

    /// Cancels a deferred update, because the check is being sent in its current state.
    pub(super) fn cancel_deferred_output(&mut self, key: &Text) {
        let local_check = self.checks.get_mut(key);
        if let Some(due) = local_check.and_then(|local_check| local_check.output_due.take()) {
            self.output_deadlines.remove(&(due, key.clone()));
        }
    }

    /// Starts the timer of a critical check, unless it runs already.
    fn start_reap_timer(&mut self, key: &Text, now: Instant) {
        self.untimed.remove(key);
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if local_check.check.status == CRITICAL && local_check.critical_since.is_none() {
            local_check.critical_since = Some(now);
            if let Some(due) = local_check.reap_due() {
                self.reap_deadlines.insert((due, key.clone()));
            }
        }
    }

    fn start_reap_timers(&mut self, now: Instant) {
        for key in std::mem::take(&mut self.untimed) {
            self.start_reap_timer(&key, now);
        }
    }

    fn stop_reap_timer(&mut self, key: &Text) {
        self.untimed.remove(key);
        let Some(local_check) = self.checks.get_mut(key) else {
            return;
        };
        if let Some(due) = local_check.reap_due() {
            self.reap_deadlines.remove(&(due, key.clone()));
        }
        local_check.critical_since = None;
    }
}

impl LocalService {
    /// Replaces the tags with those of the catalog.
    pub(super) fn adopt_tags(&mut self, tags: Option<Vec<Text>>) {
        let defined = std::mem::replace(&mut Arc::make_mut(&mut self.service).tags, tags);
        self.defined_tags.get_or_insert(defined);
    }
}

impl LocalCheck {
    /// The time to live, if it is a TTL check.
    fn ttl(&self) -> Option<Duration> {
        let Some(CheckKind::Ttl(ttl)) = self.kind else { return None };
        Some(ttl.min(FOREVER))
    }

    /// When its service is deregistered.
    fn reap_due(&self) -> Option<Instant> {
        Some(self.critical_since? + self.deregister_after?)
    }

    /// Counts a result, and returns whether it changes the status.
    ///
    /// That depends on the number of equal results in a row. A warning always does, and counts
    /// neither as success nor as failure.
    fn count_result(&mut self, status: Status) -> bool {
        match status {
            Status::Passing => {
                self.failures = 0;
                self.successes = self.successes.saturating_add(1);
                self.successes >= self.success_before_passing || self.check.is_passing()
            }
            Status::Warning => {
                (self.successes, self.failures) = (0, 0);
                true
            }
            Status::Critical => {
                self.successes = 0;
                self.failures = self.failures.saturating_add(1);
                self.failures >= self.failures_before_critical || self.check.is_critical()
            }
        }
    }
}

/// Records a result other than critical for a check that the agent runs.
fn good_result(kind: Option<&CheckKind>, now: Instant) -> Option<GoodResult> {
    let interval = kind?.timing()?.interval.max(checks::INTERVAL_MIN);
    Some(GoodResult { until: now + interval.min(FOREVER) + RESTART_TIME, is_latest: true })
}

/// Removes and returns the first key whose deadline has passed.
fn take_due(deadlines: &mut BTreeSet<(Instant, Text)>, now: Instant) -> Option<Text> {
    if deadlines.first()?.0 > now {
        return None;
    }
    deadlines.pop_first().map(|(_, key)| key)
}

fn check_registration_error(name: &Text, error: &LocalError) -> LocalError {
    LocalError::Refused(format!("Failed to register check '{name}': {error}"))
}

fn invalid_check_type() -> LocalError {
    LocalError::Refused("Check type is not valid".to_owned())
}

fn too_many(what: &str) -> LocalError {
    LocalError::Refused(format!("this node has reached the limit of {ITEMS_MAX} {what}"))
}

/// Validates the size of a service.
fn validate_service(service: &Service) -> Result<(), LocalError> {
    let names = [&service.id, &service.name, &service.address];
    let tags = service.tags.iter().flatten();
    let meta = service.meta.iter().flat_map(|(name, value)| [name, value]);
    let tagged = service.tagged_addresses().iter().flat_map(|(tag, it)| [tag, &it.address]);
    // Each item has some overhead.
    let size = tags.chain(meta).chain(tagged).map(|text| text.len() + 8).sum();
    validate_sizes("service", &service.id, &names, size)
}

/// Validates the id and the size of a check.
fn validate_check(check: &CheckDefinition) -> Result<(), LocalError> {
    if check.id.to_lowercase() == Text::from(SERF_HEALTH).to_lowercase() {
        let text = format!("CheckID \"{SERF_HEALTH}\" is reserved for the leader");
        return Err(LocalError::Refused(text));
    }
    let names = [&check.id, &check.name, &check.service_id];
    let kind = check.kind.as_ref().map_or(0, CheckKind::size);
    validate_sizes("check", &check.id, &names, kind + check.notes.len())
}

fn validate_sizes(what: &str, id: &Text, names: &[&Text], size: usize) -> Result<(), LocalError> {
    if names.iter().any(|name| name.len() > NAME_BYTES_MAX) {
        let text =
            format!("ids, names and addresses of a {what} must not exceed {NAME_BYTES_MAX} bytes");
        return Err(LocalError::Refused(text));
    }
    if size > DEFINITION_BYTES_MAX {
        let text = format!("the {what} '{id}' is larger than {DEFINITION_BYTES_MAX} bytes");
        return Err(LocalError::Refused(text));
    }
    Ok(())
}

/// Logs names that are not valid in DNS. They work everywhere else.
fn warn_about_dns_names(service: &Service) {
    let is_label =
        |name: &Text| name.iter().all(|byte| byte.is_ascii_alphanumeric() || *byte == b'-');
    if !is_label(&service.name) {
        tracing::warn!(
            "service '{}' cannot be resolved over DNS, where names consist of letters, digits and hyphens",
            service.name
        );
    }
    let tags = service.tags.iter().flatten();
    for tag in tags.filter(|tag| !is_label(tag)) {
        tracing::debug!("tag '{tag}' of service '{}' cannot be resolved over DNS", service.name);
    }
}

/// Applies the minimum to a configured time; `None` if none is set.
fn deregister_after(id: &Text, requested: Duration) -> Option<Duration> {
    if requested.is_zero() {
        return None;
    }
    if requested < DEREGISTER_AFTER_MIN {
        tracing::warn!(
            "check '{id}': raising the time until its service is deregistered to the minimum of {DEREGISTER_AFTER_MIN:?}"
        );
    }
    Some(requested.clamp(DEREGISTER_AFTER_MIN, FOREVER))
}

#[cfg(test)]
mod tests;
