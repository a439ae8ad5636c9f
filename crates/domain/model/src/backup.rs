//! Backups: the settings with which the servers back themselves up, what they are told about each destination, and their verdict.

mod coverage;
pub mod earlier;
mod explanation;
mod location;
mod problem;
mod rehearsal;
mod rows;

use std::ops::RangeInclusive;
use std::time::Duration;

use serde::{Deserialize, Serialize};

pub use self::coverage::{Coverage, Reread, Span};
pub use self::explanation::{Choice, ConflictEnd, Explanation};
pub use self::location::{BucketLocation, Cloud, StoreLocation};
pub use self::problem::{Delay, Problem};
pub use self::rehearsal::RehearsalDue;
pub use self::rows::{Contents, Destination, Failure, Rows};
use crate::Index;

/// The id and the name of the service under which the leader shows the verdict, and the id of its check.
pub const SERVICE: &str = "consul-backup";

/// The name of the check that every running snapshot agent has.
pub const AGENT_ALIVE_CHECK: &str = "Consul Snapshot Agent Alive";

/// The name of the check that only the snapshot agent with the lock has.
pub const AGENT_SAVING_CHECK: &str = "Consul Snapshot Agent Saving Snapshots";

/// What a backup with [`Status::is_data_only`] lacks.
pub const DATA_ONLY: &str = "the backup has neither the agents' certificates nor the gossip key, \
                             because this cluster was taken over or set up by hand";

/// What to do about [`DATA_ONLY`].
pub const DATA_ONLY_REMEDY: &str = "Keep a copy of each server's configuration, certificates and gossip key. After a \
                                    disaster, start new servers with that copy, and run `consul snapshot restore`";

/// The replicated settings. They have no secret: each server has its own credentials.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The stores, each a URL or an absolute path. Without one, the servers save nothing.
    pub stores: Vec<String>,
    /// The public keys to encrypt to; empty for no encryption.
    pub recipients: Vec<String>,
    /// How often snapshots are saved, and how long they are kept.
    pub rules: Rules,
    /// The stores whose URLs end with parameters. In any other, a question mark is a part of the prefix.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub with_parameters: Vec<String>,
}

/// Returns whether a store is a URL with a question mark.
pub fn has_parameters(store: &str) -> bool {
    !store.starts_with('/') && store.contains('?')
}

impl Settings {
    /// Adds a store as this release reads it.
    pub fn add(&mut self, store: &str) {
        self.with_parameters.extend(has_parameters(store).then(|| store.to_owned()));
        self.stores.push(store.to_owned());
    }

    /// Removes a store.
    pub fn remove(&mut self, store: &str) {
        self.stores.retain(|it| it != store);
        self.with_parameters.retain(|it| it != store);
    }

    /// Returns one of the stores as a command of this release takes it.
    pub fn url(&self, store: &str) -> String {
        let is_literal =
            has_parameters(store) && !self.with_parameters.iter().any(|it| it == store);
        format!("{store}{}", if is_literal { "?" } else { "" })
    }
}

/// The rules that an operator has given. `None` leaves a rule to the store's records and the defaults.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rules {
    /// The time between two snapshots, within [`Self::INTERVALS`].
    pub interval: Option<Duration>,
    /// How many of the newest snapshots are kept.
    pub retain: Option<u64>,
    /// For how many hours the newest snapshot is kept.
    pub retain_hourly: Option<u64>,
    /// For how many days the newest snapshot is kept.
    pub retain_daily: Option<u64>,
    /// For how many weeks the newest snapshot is kept.
    pub retain_weekly: Option<u64>,
    /// For how many months the newest snapshot is kept.
    pub retain_monthly: Option<u64>,
    /// For how long every point can be restored.
    pub continuous_retain: Option<Duration>,
}

impl Rules {
    /// The valid intervals.
    pub const INTERVALS: RangeInclusive<Duration> =
        Duration::from_secs(1)..=Duration::from_secs(366 * 24 * 3600);

    /// Returns these rules, with those of `older` where it has none.
    #[must_use]
    pub fn or(self, older: Self) -> Self {
        Self {
            interval: self.interval.or(older.interval),
            retain: self.retain.or(older.retain),
            retain_hourly: self.retain_hourly.or(older.retain_hourly),
            retain_daily: self.retain_daily.or(older.retain_daily),
            retain_weekly: self.retain_weekly.or(older.retain_weekly),
            retain_monthly: self.retain_monthly.or(older.retain_monthly),
            continuous_retain: self.continuous_retain.or(older.continuous_retain),
        }
    }
}

/// A change of the [`Settings`]. What it doesn't name stays.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The stores to add.
    pub add: Vec<String>,
    /// The destinations to remove, also those of snapshot agents, each by its id, name or store.
    pub remove: Vec<String>,
    /// The recipients that replace the current ones.
    pub recipients: Option<Vec<String>>,
    /// The rules to replace.
    pub rules: Rules,
}

/// What an instance of the backup's engine is doing.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Role {
    /// It waits for the lock.
    #[default]
    Standby,
    /// It is in charge, and examines its destinations.
    Starting,
    /// It is in charge.
    Saving,
}

/// What an instance of the backup's engine tells the leader.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// The instance, as the value of its lock names it.
    pub instance: String,
    /// What it is doing.
    pub role: Role,
    /// The time between its snapshots; zero if it saves one and ends.
    pub interval: Duration,
    /// The least time between its uploads of changes; zero if it uploads none.
    pub flush_interval: Duration,
    /// Its destinations.
    pub destinations: Vec<DestinationReport>,
    /// The recipients that a store shows to be retired. They count only in the leader's own reports.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub retired: Vec<String>,
}

/// The part of a [`Report`] about one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DestinationReport {
    /// The destination's location.
    pub name: StoreLocation,
    /// The entry of [`Settings::stores`] that it was opened from. It counts only in the leader's own reports.
    pub store: String,
    /// Its newest snapshot.
    pub newest: Newest,
    /// Empty, except [while it is encoded](earlier).
    #[serde(rename = "alarms")]
    pub sentences: Vec<String>,
    /// Whether its latest point can't be restored until it has a new snapshot.
    pub needs_base: bool,
    /// The last look at it that a sync has caused.
    pub audit: Audit,
    /// What that snapshot has. It counts only in the leader's own reports.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<Contents>,
    /// What it can restore; `None` from a standby.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// What is wrong with it.
    #[serde(rename = "problem_values", deserialize_with = "earlier::known_problems")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub alarms: Vec<Problem>,
}

/// A look at a destination, which shows whether it still has what was uploaded.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    /// The [number](Wanted::number) of the last sync before it.
    pub sync: u64,
    /// Whether a restore of the latest point would fail: the store has another cluster's backup too, or denies reading.
    pub is_contested: bool,
    /// The last [wish for a snapshot](Wanted::snapshot) that the store has one for.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub snapshot: u64,
}

/// What the syncs at a leader wait for.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    /// The number of the last one, which grows with each; 0 before the first.
    pub number: u64,
    /// The highest index that one has asked for.
    pub index: Index,
    /// The number of the last one that waits for a snapshot; 0 if none does.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub snapshot: u64,
}

/// The newest snapshot of a cluster at a destination.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Newest {
    /// The instance can't tell.
    #[default]
    Unknown,
    /// There is none.
    Absent,
    /// There is one.
    Snapshot {
        /// Its id.
        id: u64,
        /// How long ago it was started. An age needs no agreement between clocks.
        age: Duration,
    },
}

/// The leader's answer to a [`Report`]. A standby can tell from it that the lock's holder is gone.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt {
    /// The index of the last restore; 0 if there was none.
    pub restore_index: Index,
    /// The instances that have recently reported to be in charge.
    pub holders: Vec<String>,
    /// The destination that a rehearsal has found damaged since its newest snapshot.
    pub damaged: Option<StoreLocation>,
}

/// A rebuild from a store as a test.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rehearsal {
    /// The store.
    pub store: StoreLocation,
    /// The index of the point that was rebuilt.
    pub point_index: Index,
    /// The time of that point, in milliseconds since 1970.
    pub point_time_ms: u64,
    /// How long the rebuild took.
    pub duration: Duration,
    /// When it was reported; set by the leader.
    pub time_ms: u64,
    /// Why the store doesn't restore its latest point; `None` if the rebuild has succeeded.
    pub failure: Option<String>,
    /// Whether it has failed since its keys don't open the store, which no new snapshot repairs.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub has_wrong_key: bool,
    /// In one that has failed, when the last one had succeeded; set by the leader once the upgrade is finished.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub passed_ms: u64,
    /// When the recipients were changed, until a later point is rehearsed; set like [`Self::passed_ms`].
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub keys_changed_ms: u64,
}

/// Whether a disaster would be survived.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum State {
    /// No: the servers know of no backup.
    #[default]
    None,
    /// Not yet, but nothing has failed.
    Starting,
    /// Yes.
    Ok,
    /// There is a problem.
    Failing,
}

impl State {
    /// Returns the name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Starting => "starting",
            Self::Ok => "ok",
            Self::Failing => "failing",
        }
    }
}

/// The verdict on all backups of a datacenter.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct Status {
    /// The verdict.
    pub state: State,
    /// Empty, except [while it is encoded](earlier).
    #[serde(rename = "problems")]
    pub sentences: Vec<String>,
    /// The destinations.
    pub destinations: Vec<DestinationStatus>,
    /// The replicated settings.
    pub settings: Settings,
    /// The last rehearsal.
    pub rehearsal: Option<Rehearsal>,
    /// Each server's test of each store.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<StoreTest>,
    /// The client agents that ran when the cluster was lost, and have not returned since its rebuild. The verdict ignores them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub absent_agents: Vec<String>,
    /// Why it is time for a rehearsal, if it is. That doesn't fail the verdict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsal_due: Option<RehearsalDue>,
    /// Whether the state lacks the authority or the gossip key, without which no rebuild works. That doesn't fail the verdict.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_data_only: bool,
    /// The problems of single servers. The destinations have their own.
    #[serde(rename = "problem_values", deserialize_with = "earlier::known_problems")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

/// Whether a server can write to a store.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoreTest {
    /// The server's name.
    pub server: String,
    /// The entry of [`Settings::stores`].
    pub store: String,
    /// Whether the server has reported a test since the last [`Request::Configure`].
    pub is_done: bool,
    /// Why its last test has failed.
    pub failure: Option<String>,
    /// Whether the server's release doesn't tell this leader its tests.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub is_unknown: bool,
}

impl Status {
    /// Returns the problems of the destinations, each with its location, and then those of the servers.
    pub fn all_problems(&self) -> Vec<String> {
        let named = self.destinations.iter().flat_map(DestinationStatus::named_problems);
        named.chain(self.problems.iter().map(Problem::to_string)).collect()
    }
}

/// The verdict on one destination.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(remote = "Self")]
pub struct DestinationStatus {
    /// A short id, by which it can be removed.
    pub id: String,
    /// Its location.
    pub name: StoreLocation,
    /// Its entry of [`Settings::stores`]; `None` if a snapshot agent saves to it.
    pub store: Option<String>,
    /// Whether it gets the changes between snapshots.
    pub is_continuous: bool,
    /// The verdict.
    pub state: State,
    /// Empty, except [while it is encoded](earlier).
    #[serde(rename = "problems")]
    pub sentences: Vec<String>,
    /// The id of its newest snapshot; 0 if none is known.
    pub snapshot: u64,
    /// When that was started, in milliseconds since 1970.
    pub snapshot_ms: u64,
    /// When the next one is due; 0 if that is unknown.
    pub due_ms: u64,
    /// The index of the newest change that it has; 0 if none is known.
    pub index: Index,
    /// The age of the oldest change that it lacks.
    pub lag: Duration,
    /// What its newest snapshot has, if the servers have saved that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub contents: Option<Contents>,
    /// The last alarm of one of the servers' stores.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_failure: Option<Failure>,
    /// What it can restore; `None` if this server has no recent report of that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// Its problems.
    #[serde(rename = "problem_values", deserialize_with = "earlier::known_problems")]
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub problems: Vec<Problem>,
}

impl DestinationStatus {
    /// Returns its key in the [`Rows`].
    pub fn key(&self) -> StoreLocation {
        self.store.as_deref().map_or_else(|| self.name.clone(), StoreLocation::from)
    }

    /// Returns its problems, each with its location.
    pub fn named_problems(&self) -> impl Iterator<Item = String> {
        self.problems.iter().map(|problem| format!("{}: {problem}", self.name))
    }
}

/// The result of [`Request::Sync`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Synced {
    /// The index up to which every continuous destination has the changes.
    pub index: Index,
    /// What may still keep a write from being restored, in sentences.
    pub warnings: Vec<String>,
    /// Whether each of them has a new snapshot too.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub has_saved: bool,
}

/// A request about backups.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Returns [`Response::Status`].
    Status,
    /// Changes the settings, has every server test the stores, and returns [`Response::Status`].
    Configure(Change),
    /// Returns [`Response::Receipt`].
    Report(Report),
    /// Records a rehearsal, and returns [`Response::Status`].
    Rehearsal(Rehearsal),
    /// Waits at most this long until the stores have all earlier writes, and returns [`Response::Synced`].
    Sync(Duration),
    /// Waits some seconds for a sync with another number than this, and returns [`Response::Wanted`].
    AwaitSync(u64),
    /// Like [`Self::Sync`], and has a snapshot saved and old ones removed.
    SyncWithSnapshot(Duration),
}

impl Request {
    /// How long a sync waits by default.
    pub const SYNC_TIMEOUT: Duration = Duration::from_secs(60);

    /// The longest wait of a sync.
    pub const SYNC_TIMEOUT_MAX: Duration = Duration::from_secs(600);

    /// Returns the access to `operator` that permits it; `None` if it needs a management token.
    pub(crate) fn operator_access(&self) -> Option<crate::Access> {
        match self {
            Self::Status => Some(crate::Access::Read),
            Self::Rehearsal(_) => Some(crate::Access::Write),
            Self::Configure(_)
            | Self::Report(_)
            | Self::Sync(_)
            | Self::AwaitSync(_)
            | Self::SyncWithSnapshot(_) => None,
        }
    }
}

/// The response to a [`Request`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Response {
    /// The verdict.
    Status(Box<Status>),
    /// The answer to a report.
    Receipt(Receipt),
    /// The stores have the writes.
    Synced(Synced),
    /// What the syncs wait for.
    Wanted(Wanted),
}
