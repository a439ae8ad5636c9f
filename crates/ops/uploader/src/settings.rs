//! The settings and the environment of the snapshot agent.

use std::fmt;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use backup::history::Timelines;
use client::{Consistency, QueryOptions, WriteOptions};
use locks::Mutex;
use model::backup::{Coverage, Reread};

use super::MonitorUrl;
use backup::stores::Store;
use backup::{Defaulted, Retention, Rotator};
use snapshots::VerifyMode;
use snapshots::seal::Recipient;

/// The settings of the snapshot agent.
#[derive(Debug, Clone)]
pub struct Settings {
    /// The time from the start of one snapshot to the start of the next. Default: 1 h. [`run()`](super::run) requires at least a second
    /// and at most ten years, [`once`](super::once) ignores it.
    pub interval: Duration,
    /// Whether any server may respond, so that snapshots are possible without a leader; they may then be outdated. Default: no.
    pub stale: bool,
    /// The datacenter to save; empty, the default, for that of the local agent. Only [`once`](super::once) supports another one.
    pub datacenter: String,
    /// The name of the registered service. Default: `consul-snapshot`.
    pub service: String,
    /// How long after its last report the local agent deregisters the service; `None`: never. Default: 72 h.
    /// The local agent raises less than a minute to a minute.
    pub deregister_after: Option<Duration>,
    /// The key of the leader's lock. Default: `consul-snapshot/lock`.
    pub lock_key: String,
    /// After how many consecutive failures the leader releases the lock, so that another instance can try; 0: never. Default: 3.
    pub max_failures: u32,
    /// The server in which the engine runs. Default: none, so the local agent is asked.
    pub server: Option<Host>,
    /// The recipients that snapshots are encrypted to. Default: none, which disables encryption.
    pub recipients: Vec<Recipient>,
    /// Whether, without `recipients`, each destination is encrypted like the cluster's backup, or else like its store. Default: no.
    pub adopts_keys: bool,
    /// The clusters whose retired keys nothing is encrypted to. Default: none.
    pub predecessors: Option<Arc<super::Predecessors>>,
    /// The destinations; each snapshot is saved to all of them. At least one is required.
    pub destinations: Vec<Destination>,
    /// Whether and how the changes between snapshots are uploaded. Default: not at all. [`once`](super::once) ignores it.
    pub continuous: Option<Continuous>,
    /// What is called after each success, for a dead man's switch. Default: nothing.
    pub monitor: Option<MonitorUrl>,
}

/// The settings of continuous backup.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Continuous {
    /// The minimum time between two uploads of changes, within [`Self::FLUSH_INTERVALS`]. Default: 2 s.
    pub flush_interval: Duration,
    /// For how long every point can be restored. Default: 168 h.
    pub retain: Duration,
    /// The size from which the changes that wait for a store are uploaded at once. Default: 8 MiB.
    pub batch_bytes: usize,
}

impl Continuous {
    /// The valid flush intervals.
    pub const FLUSH_INTERVALS: RangeInclusive<Duration> =
        Duration::from_millis(100)..=Duration::from_secs(60 * 60);
}

impl Default for Continuous {
    fn default() -> Self {
        Self {
            flush_interval: Duration::from_secs(2),
            retain: Duration::from_secs(168 * 60 * 60),
            batch_bytes: 8 << 20,
        }
    }
}

/// A store and its retention rules.
#[derive(Debug, Clone)]
pub struct Destination {
    /// The store.
    pub store: Arc<Store>,
    /// Which snapshots are kept there.
    pub retention: Retention,
    /// Which of the rules are defaults, and give way to those that the store has recorded.
    pub defaulted: Defaulted,
    /// The arguments that select the store on the command line, for messages that name a command.
    pub arguments: String,
    /// The folders above the store, whose keys a new store takes.
    pub enclosing: Vec<Arc<Store>>,
    /// The keys that it was found to need.
    pub(super) adopted: Arc<Mutex<Option<Vec<Recipient>>>>,
    /// What the store could restore when it was last listed.
    pub(super) coverage: Arc<Mutex<Option<Coverage>>>,
    /// What was found when its objects were read again.
    pub(super) reread: Arc<Mutex<Option<Reread>>>,
}

impl Destination {
    /// Combines a store with its rules.
    pub fn new(
        store: Arc<Store>,
        retention: Retention,
        defaulted: Defaulted,
        arguments: String,
    ) -> Self {
        let (enclosing, adopted, coverage, reread) = Default::default();
        Self { store, retention, defaulted, arguments, enclosing, adopted, coverage, reread }
    }

    /// Records a listing of the store for the next report.
    pub(super) fn listed(&self, timelines: &Timelines) {
        let mut coverage = self.coverage.lock();
        let loss = coverage.take().map(|it| it.loss).unwrap_or_default();
        *coverage = Some(Coverage { loss, ..timelines.coverage() });
    }

    /// Records for the next report what is held because of a loss. The store has been listed by then.
    pub(super) fn holds_for_loss(&self, text: Option<String>) {
        if let Some(coverage) = self.coverage.lock().as_mut() {
            coverage.loss = text.unwrap_or_default();
        }
    }

    /// Returns the keys to encrypt to.
    pub(super) fn recipients(&self, settings: &Settings) -> Vec<Recipient> {
        self.adopted.lock().clone().unwrap_or_else(|| settings.recipients.clone())
    }
}

impl Settings {
    /// Returns which servers may answer for a snapshot, and for what belongs to it.
    pub(super) fn consistency(&self) -> Consistency {
        if self.stale { Consistency::Stale } else { Consistency::Leader }
    }

    /// Returns the options of a read in the datacenter that is saved.
    pub(super) fn reading(&self, consistency: Consistency) -> QueryOptions {
        QueryOptions { datacenter: self.datacenter.clone(), consistency, ..QueryOptions::default() }
    }

    /// Returns the options of a write there.
    pub(super) fn writing(&self) -> WriteOptions {
        WriteOptions { datacenter: self.datacenter.clone(), ..WriteOptions::default() }
    }

    /// Returns who rotates the destinations.
    pub(super) fn rotator(&self) -> Rotator {
        if self.server.is_some() { Rotator::Servers } else { Rotator::SnapshotAgent }
    }

    /// Returns whether the identity and the status are keys of the cluster.
    pub(super) fn uses_keys(&self) -> bool {
        self.server.is_none()
    }
}

impl Default for Settings {
    fn default() -> Self {
        const HOUR: u64 = 60 * 60;
        Self {
            interval: Duration::from_secs(HOUR),
            stale: false,
            datacenter: String::new(),
            service: "consul-snapshot".to_owned(),
            deregister_after: Some(Duration::from_secs(72 * HOUR)),
            lock_key: "consul-snapshot/lock".to_owned(),
            max_failures: 3,
            server: None,
            recipients: Vec::new(),
            adopts_keys: false,
            predecessors: None,
            destinations: Vec::new(),
            continuous: None,
            monitor: None,
        }
    }
}

/// The server that runs the engine for its own cluster.
#[derive(Clone)]
pub struct Host {
    /// The name of its node.
    pub node: String,
    /// The name of its datacenter.
    pub datacenter: String,
    /// The id and the rank of its generation.
    pub generation: (u32, u64),
    /// The cluster's recent timelines, when the engine started.
    pub timelines: Vec<uuid::Uuid>,
    /// The store in the replicated settings from which each destination was opened.
    pub stores: Vec<String>,
    /// Returns whether the cluster has saved to one of them.
    pub has_saved: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.node)
    }
}

/// The agent's inputs that make its behavior reproducible in tests.
#[derive(Debug, Clone)]
pub struct Environment {
    /// The clock.
    pub clock: Clock,
    /// The seed for the id of the service and for jitter.
    pub seed: u64,
    /// Where archives are verified.
    pub verify_mode: VerifyMode,
}

impl Environment {
    /// Uses the system's clock, and threads for verification.
    pub fn system(seed: u64) -> Self {
        Self { clock: Clock::system(), seed, verify_mode: VerifyMode::Thread }
    }
}

/// A clock.
#[derive(Clone)]
pub struct Clock(Arc<dyn Fn() -> u64 + Send + Sync>);

impl Clock {
    /// Creates a clock from a function that returns nanoseconds since 1970.
    pub fn new(now: impl Fn() -> u64 + Send + Sync + 'static) -> Self {
        Self(Arc::new(now))
    }

    /// Returns the system's clock.
    pub fn system() -> Self {
        Self::new(|| {
            // A time before 1970 counts as 1970; ids then continue from the newest snapshot in the stores.
            let since = SystemTime::now().duration_since(UNIX_EPOCH);
            u64::try_from(since.unwrap_or_default().as_nanos()).unwrap_or(u64::MAX)
        })
    }

    /// Returns the time in nanoseconds since 1970.
    pub fn now(&self) -> u64 {
        (self.0)()
    }
}

impl fmt::Debug for Clock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Clock")
    }
}
