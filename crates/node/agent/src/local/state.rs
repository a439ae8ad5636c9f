//! The state of services and checks: plain data, with time and seed passed in.
//!
//! Each change is a method. What follows from a change is returned in three ways: catalog updates
//! are appended to a [`Queue`], work for the task (running checks, writing files) is an [`Effect`],
//! and timed events have a deadline.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::{Buffer, Check, NODE_MAINTENANCE, Node, SERVICE_MAINTENANCE, Service, Text};
use tokio::time::Instant;

use crate::definition::{CheckKind, Status};
use crate::local::backlog::Backlog;
use crate::local::fallback::Fallbacks;
use crate::local::files::FileChange;
use crate::local::{ApiScripts, LocalConfig, LocalCounts};
use crate::{SharedToken, checks};

mod check_table;
mod load;
mod maintenance;
mod memory;
mod queue;
mod resume;
mod service_checks;
mod service_table;
mod status;
mod timers;
mod ttl_states;
mod undo;
mod validate;

pub(super) use queue::{Item, Queue, Requester};
pub(super) use service_checks::is_maintenance;
pub(super) use undo::Undo;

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
/// as in Consul 0.7.1.
const DEREGISTER_AFTER_MIN: Duration = Duration::from_secs(60);

/// The interval of the search for services that have been critical for too long.
const REAP_INTERVAL: Duration = Duration::from_secs(30);

/// How long a check result remains valid across a restart beyond its interval: about the duration
/// of a restart.
const RESTART_TIME: Duration = Duration::from_secs(5);

/// An upper limit for durations, since longer ones would overflow an `Instant`.
const FOREVER: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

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
    disables_file_scripts: bool,
    /// Whether registrations are persisted.
    is_persistent: bool,
    /// Whether the agent's last run was in this boot.
    is_same_boot: bool,
    discards_output: bool,
    /// The limit of all checks' outputs, in bytes.
    output_max: usize,
    /// Whether the state has been compared with the catalog since the start.
    pub(super) was_compared: bool,
    /// The agent's own service.
    own_service: Option<Service>,
    pub(super) services: BTreeMap<Text, LocalService>,
    pub(super) checks: BTreeMap<Text, LocalCheck>,
    /// The memory of the services and checks, and the most that registrations over the API may raise it to.
    bytes: usize,
    bytes_max: usize,
    /// The keys of the checks that were resumed without a result, until the first comparison.
    resumed: BTreeSet<Text>,
    /// The checks by service: the keys of both. Checks of the node have an empty service key.
    checks_of: BTreeSet<(Text, Text)>,
    /// Updates to send to the catalog, in order.
    pub(super) queue: Queue,
    /// The items that wait for room in the catalog.
    pub(super) backlog: Backlog,
    /// The items that have left the queue, and that the servers have not answered yet.
    pub(super) sending: Vec<Item>,
    /// Items to remove from the catalog. Each one is queued or being sent.
    pub(super) removals: BTreeMap<Item, Removal>,
    /// Why the servers rejected the last update of an item.
    pub(super) rejections: BTreeMap<Item, model::Error>,
    /// What the agent's token does for checks whose own token is denied.
    pub(super) fallbacks: Fallbacks,
    /// When TTL checks expire.
    ttl_deadlines: BTreeSet<(Instant, Text)>,
    /// When deferred outputs are sent to the catalog.
    output_deadlines: BTreeSet<(Instant, Text)>,
    /// When critical checks deregister their services.
    reap_deadlines: BTreeSet<(Instant, Text)>,
    /// The persisted states of TTL checks, including expired ones.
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
    /// Its part of the state's memory.
    bytes: usize,
    /// The tags of its definition, if the catalog's tags have replaced them.
    defined_tags: Option<Option<Vec<Text>>>,
    /// Whether its tags have changed since the last catalog update. The catalog's tags are outdated
    /// then.
    pub(super) has_new_tags: bool,
    /// The keys of the checks in its definition, in their order; none if all have derived ids.
    defined_checks: Vec<Text>,
}

impl LocalService {
    /// Whether clients of the agent see it.
    pub(super) fn is_listed(&self) -> bool {
        self.origin != Origin::Own
    }
}

/// A registered check.
#[derive(Clone)]
pub(super) struct LocalCheck {
    pub(super) check: Arc<Check>,
    pub(super) token: Text,
    pub(super) origin: Origin,
    /// Its part of the state's memory.
    bytes: usize,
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
    /// The results in a row. Both begin above every threshold, so that the first result sets the status.
    successes: u32,
    failures: u32,
    /// Whether its status is a result. A check is critical before its first one.
    has_result: bool,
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
    /// For a check: the key of its last service.
    pub(super) service: Text,
    /// For a service: the checks that the catalog removes with it.
    pub(super) checks: Vec<Text>,
}

/// The persisted state of a TTL check.
#[derive(Debug, Clone, PartialEq, Eq)]
struct TtlState {
    status: Status,
    output: Text,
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
    /// It is discarded.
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
            disables_file_scripts: config.disables_file_scripts,
            is_persistent: config.data_dir.is_some(),
            is_same_boot: config.boot.is_same(),
            discards_output: config.checks.discards_output,
            output_max: config.checks.output_max,
            was_compared: false,
            own_service: config.own_service.clone(),
            services: BTreeMap::new(),
            checks: BTreeMap::new(),
            bytes: 0,
            bytes_max: config.memory.bytes(Buffer::Registrations),
            resumed: BTreeSet::new(),
            checks_of: BTreeSet::new(),
            queue: Queue::default(),
            backlog: Backlog::default(),
            sending: Vec::new(),
            removals: BTreeMap::new(),
            rejections: BTreeMap::new(),
            fallbacks: Fallbacks::default(),
            ttl_deadlines: BTreeSet::new(),
            output_deadlines: BTreeSet::new(),
            reap_deadlines: BTreeSet::new(),
            ttl_states: BTreeMap::new(),
            reaped_at: None,
            generation: 0,
            seed: config.seed,
            effects: Vec::new(),
        };
        state.register_own_service();
        state
    }

    /// Whether it belongs to a server.
    pub(super) fn is_server(&self) -> bool {
        self.own_service.is_some()
    }

    /// The services that clients of the agent see.
    pub(super) fn listed_services(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.services.values().filter(|it| it.is_listed()).map(|it| &it.service)
    }

    /// The services by id.
    pub(super) fn services(&self) -> BTreeMap<Text, Arc<Service>> {
        self.listed_services().map(|service| (service.id.clone(), Arc::clone(service))).collect()
    }

    /// The checks by id.
    pub(super) fn checks(&self) -> BTreeMap<Text, Arc<Check>> {
        let checks = self.checks.values().map(|local_check| self.with_service_tags(local_check));
        checks.map(|check| (check.check_id.clone(), check)).collect()
    }

    pub(super) fn timings(&self) -> BTreeMap<Text, crate::definition::Timing> {
        let timing =
            |it: &LocalCheck| Some((it.check.check_id.clone(), it.kind.as_ref()?.timing()?));
        self.checks.values().filter_map(timing).collect()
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
            services: self.listed_services().count(),
        }
    }

    /// Returns the effects since the last call.
    pub(super) fn take_effects(&mut self) -> Vec<Effect> {
        std::mem::take(&mut self.effects)
    }

    /// Queues the removal of an item from the catalog. Beyond the limit, only the next full
    /// comparison removes it.
    fn queue_removal(&mut self, item: Item, id: Text, token: Text, origin: Origin) {
        self.backlog.remove(&item);
        if self.removals.len() < 2 * ITEMS_MAX || self.removals.contains_key(&item) {
            let removal =
                Removal { id, token, origin, service: Text::default(), checks: Vec::new() };
            self.removals.insert(item.clone(), removal);
            self.queue.enqueue(item);
        }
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
    /// Whether it is critical, and not merely waiting for its first result.
    pub(super) fn is_failing(&self) -> bool {
        self.check.is_critical() && (self.has_result || self.kind.is_none())
    }

    /// Whether it is a check of the node from a configuration file, without a token of its own.
    pub(super) fn is_configured_for_node(&self) -> bool {
        self.origin == Origin::File && self.token.is_empty() && self.check.service_id.is_empty()
    }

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
    /// That depends on the number of successes or failures in a row. A warning is a success.
    fn count_result(&mut self, status: Status) -> bool {
        let (count, other, threshold) = match status {
            Status::Passing | Status::Warning => {
                (&mut self.successes, &mut self.failures, self.success_before_passing)
            }
            Status::Critical => {
                (&mut self.failures, &mut self.successes, self.failures_before_critical)
            }
        };
        (*count, *other) = (count.saturating_add(1), 0);
        *count >= threshold || self.check.status == status.name()
    }
}

/// Records a result other than critical for a check that the agent runs.
fn good_result(kind: Option<&CheckKind>, now: Instant) -> Option<GoodResult> {
    let interval = kind?.timing()?.interval.max(checks::INTERVAL_MIN);
    Some(GoodResult { until: now + interval.min(FOREVER) + RESTART_TIME, is_latest: true })
}

#[cfg(test)]
mod tests;
