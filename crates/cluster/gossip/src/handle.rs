//! The handle to a member, and the requests that it sends to the member's task.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use locks::{Mutex, MutexGuard};
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::bans::Bans;
use crate::config::{Config, PoolKind, StartError, TagsError};
use crate::coordinate::Coordinate;
use crate::driver;
use crate::event::{EventError, Events, Subscribers, USER_EVENT_SIZE_MAX};
use crate::id::Id;
use crate::local_tags::LocalTags;
use crate::member::{JoinFilter, Member};
use crate::member_table::{MemberSnapshot, MemberTable};
use crate::name_conflict::{NameConflict, NameConflicts};
use crate::network::Network;
use crate::verification::Proofs;

/// Maximum number of queued requests to the member's task. Further callers wait.
const REQUESTS_QUEUED_MAX: usize = 64;

/// The number of failures that are kept of the last join.
const JOIN_FAILURES_MAX: usize = 16;

/// How long to wait for a leave message to spread.
pub(crate) const BROADCAST_TIMEOUT: Duration = Duration::from_secs(5);

/// A handle to this process's member of a pool. Clones share the member.
#[derive(Debug, Clone)]
pub struct Gossip {
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    keyring: Option<crate::Keyring>,
    local: Id,
    kind: PoolKind,
    label: String,
    state: Arc<SharedState>,
    requests: mpsc::Sender<DriverRequest>,
    task: Mutex<Option<JoinHandle<()>>>,
}

/// Result of [`Gossip::join`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct JoinReport {
    /// Number of addresses that were joined successfully.
    pub reached: usize,
    /// The failed addresses, and the reasons.
    pub failures: Vec<(SocketAddr, String)>,
}

/// An operation on the keyrings of all members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeyOperation {
    /// List the installed keys.
    List,
    /// Install a key, given in base64. It decrypts received packets from then on.
    Install(String),
    /// Make an installed key the primary one, which encrypts.
    Use(String),
    /// Remove a key.
    Remove(String),
}

/// Result of [`Gossip::keys`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct KeyReport {
    /// Number of alive members, this one included.
    pub members: usize,
    /// Number of members that responded in time, with or without an error.
    pub responded: usize,
    /// Errors by member name.
    pub errors: BTreeMap<String, String>,
    /// Number of members that have each key, by the key in base64.
    pub keys: BTreeMap<String, usize>,
    /// Number of members that encrypt with each key.
    pub primary_keys: BTreeMap<String, usize>,
}

/// Statistics for operators.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Stats {
    /// Whether gossip is encrypted.
    pub encrypted: bool,
    /// User events in the broadcast queue.
    pub event_queue: usize,
    /// Lamport clock of user events.
    pub event_time: u64,
    /// Failed members.
    pub failed: usize,
    /// Local health score; 0 is healthy.
    pub health_score: u32,
    /// Member updates in the broadcast queue.
    pub intent_queue: usize,
    /// Members that left.
    pub left: usize,
    /// Lamport clock of member updates.
    pub member_time: u64,
    /// All known members, including this one and those that failed or left.
    pub members: usize,
    /// Key operations in progress.
    pub query_queue: usize,
    /// Lamport clock of key operations.
    pub query_time: u64,
    /// Rejected packets and requests with the label of another pool.
    pub foreign_packets: u64,
    /// Rejected packets and requests that were damaged, or not encrypted with an installed key.
    pub unreadable_packets: u64,
}

impl Gossip {
    /// Starts a member. It is alone in its pool until it joins another member or finds one in its member file.
    pub fn start(
        config: Config,
        network: Arc<dyn Network>,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed so that the member's task is compiled in this crate, and not with the profile of the caller's.
        Box::pin(async move { Self::spawn(config, network) })
    }

    fn spawn(config: Config, network: Arc<dyn Network>) -> Result<Self, StartError> {
        let (local, kind, keyring) = (Id::of(&config.name), config.kind, config.keyring.clone());
        let (view, label) = (Arc::new(SharedState::default()), config.label.clone());
        let (requests, wished) = mpsc::channel(REQUESTS_QUEUED_MAX);
        let task = driver::start(config, network, Arc::clone(&view), wished)?;
        #[expect(
            clippy::disallowed_methods,
            reason = "this is the one task of a member; `shutdown` joins it"
        )]
        let task = tokio::spawn(scheduler::profile::label("gossip", task));
        let shared = Shared {
            local,
            kind,
            label,
            keyring,
            state: view,
            requests,
            task: Mutex::new(Some(task)),
        };
        Ok(Self { shared: Arc::new(shared) })
    }

    /// Returns this member's keyring; `None` if gossip is not encrypted.
    pub fn keyring(&self) -> Option<&crate::Keyring> {
        self.shared.keyring.as_ref()
    }

    /// Returns which pool this is.
    pub fn kind(&self) -> PoolKind {
        self.shared.kind
    }

    /// Returns this member.
    pub fn local(&self) -> Member {
        let roster = self.shared.state.roster();
        let local = roster.members.get(self.shared.local);
        local.expect("a member knows itself from its start")
    }

    /// Returns all members sorted by name, including this one and those that failed or left and aren't reaped
    /// yet. This copies every tag, which is too slow for the event loop in a large pool.
    pub fn members(&self) -> Vec<Member> {
        self.snapshot().into_members()
    }

    /// Returns all members without copying or sorting their names and tags.
    pub fn snapshot(&self) -> MemberSnapshot {
        self.shared.state.roster().members.snapshot()
    }

    /// Returns the members whose tag `name` has this value, sorted by name, whatever their status.
    ///
    /// The first call for a tag builds an index, and later calls copy nothing. Use it for tags of few members.
    pub fn members_tagged(&self, name: &'static str, value: &'static str) -> Arc<Vec<Member>> {
        self.shared.state.roster().members.tagged((name, value))
    }

    /// Returns the members with this name, ignoring case.
    pub fn members_named(&self, name: &str) -> Vec<Member> {
        self.shared.state.roster().members.named(name)
    }

    /// Returns the number of members that [`members`](Self::members) would list.
    pub fn members_count(&self) -> usize {
        self.shared.state.roster().members.len()
    }

    /// Returns a member by its name.
    pub fn member(&self, name: &str) -> Option<Member> {
        self.shared.state.roster().members.get(Id::of(name))
    }

    /// Subscribes to future events. The subscription queues up to
    /// [`EVENTS_QUEUED_MAX`](crate::EVENTS_QUEUED_MAX) of them.
    pub fn subscribe(&self) -> Events {
        self.shared.state.subscribers.subscribe()
    }

    /// Waits until this member has heard that it has left or failed, at any time since the last call. It objects to that, but
    /// others may have acted on it. Only one caller wakes.
    pub async fn refuted_departure(&self) {
        self.shared.state.refuted_departure.notified().await;
    }

    /// Waits until this member has heard of its name at another address, at any time since the last call, and returns the
    /// latest such address. It may be the one of an earlier run. Only one caller wakes.
    pub async fn namesake(&self) -> SocketAddr {
        loop {
            self.shared.state.namesake_heard.notified().await;
            if let Some(address) = self.shared.state.roster().namesake.take() {
                return address;
            }
        }
    }

    /// Joins the pool through members at these addresses. One successful address is enough.
    ///
    /// With `replay_events`, subscribers also get recent user events that were sent before the join.
    pub async fn join(&self, addresses: &[SocketAddr], replay_events: bool) -> JoinReport {
        let asked = |answer| DriverRequest::Join {
            addresses: addresses.to_vec(),
            replay_events,
            reply: answer,
        };
        let report = self.request(asked).await.unwrap_or_else(|| JoinReport {
            reached: 0,
            failures: addresses
                .iter()
                .map(|address| (*address, EventError::Closed.to_string()))
                .collect(),
        });
        let failures = report.failures.iter().take(JOIN_FAILURES_MAX).cloned().collect();
        let kept = JoinReport { reached: report.reached, failures };
        self.shared.state.roster().last_join = Some((Instant::now(), kept));
        report
    }

    /// Finds out whether the member at this address can be reached with this one's keys, and stays out of its pool.
    pub async fn try_join(&self, address: SocketAddr) -> JoinReport {
        let report = self.request(|reply| DriverRequest::TryJoin { address, reply }).await;
        report.unwrap_or_else(|| JoinReport {
            reached: 0,
            failures: vec![(address, EventError::Closed.to_string())],
        })
    }

    /// Returns when the last [`join`](Self::join) ended, and its result with the first few failures.
    pub fn last_join(&self) -> Option<(Instant, JoinReport)> {
        self.shared.state.roster().last_join.clone()
    }

    /// Returns the last few names that two other members have claimed.
    pub fn name_conflicts(&self) -> Vec<NameConflict> {
        self.shared.state.roster().name_conflicts.to_vec()
    }

    /// Leaves the pool gracefully. Waits until the leave has spread, at most five seconds for each of its two
    /// phases.
    pub async fn leave(&self) {
        let _ = timeout(
            3 * BROADCAST_TIMEOUT,
            self.request(|answer| DriverRequest::Leave { reply: answer }),
        )
        .await;
    }

    /// Forces a failed member into the left state. An alive member refutes it and stays; an unknown name is no
    /// error.
    pub async fn force_leave(&self, name: &str) {
        self.remove(name, false).await;
    }

    /// Like [`force_leave`](Self::force_leave), and then removes the member from the lists of all members.
    pub async fn prune(&self, name: &str) {
        self.remove(name, true).await;
    }

    async fn remove(&self, name: &str, prune: bool) {
        if self.member(name).is_some() {
            let asked = |reply| DriverRequest::ForceLeave { name: name.to_owned(), prune, reply };
            let _ = timeout(2 * BROADCAST_TIMEOUT, self.request(asked)).await;
        }
    }

    /// Sends a user event to all members, this one included. Returns its Lamport time.
    pub async fn user_event(
        &self,
        name: &str,
        payload: Bytes,
        coalesce: bool,
    ) -> Result<u64, EventError> {
        if name.len() + payload.len() > USER_EVENT_SIZE_MAX {
            return Err(EventError::TooLarge);
        }
        if name.contains(char::is_control) {
            return Err(EventError::Name);
        }
        let name = name.to_owned();
        let asked = |answer| DriverRequest::UserEvent { name, payload, coalesce, reply: answer };
        self.request(asked).await.ok_or(EventError::Closed)
    }

    /// Replaces this member's tags. [`local`](Self::local) shows them only later, so use
    /// [`update_tags`](Self::update_tags) to change some of them.
    pub fn set_tags(&self, tags: BTreeMap<String, String>) -> Result<(), TagsError> {
        self.shared.state.roster().tags.replace(tags, &self.shared.label)?;
        self.shared.state.settings_changed.notify_one();
        Ok(())
    }

    /// Sets or removes some of this member's tags in one step. Nothing is gossiped unless they change.
    pub fn update_tags(&self, changes: &[(&str, Option<String>)]) -> Result<(), TagsError> {
        if self.shared.state.roster().tags.update(changes, &self.shared.label)? {
            self.shared.state.settings_changed.notify_one();
        }
        Ok(())
    }

    /// Sets or removes one tag, whatever [`set_tags`](Self::set_tags) names before or afterwards. It is left out while it doesn't fit.
    pub fn pin_tag(&self, name: &'static str, value: Option<&str>) {
        self.shared.state.roster().tags.pin(name, value);
        self.shared.state.settings_changed.notify_one();
    }

    /// Whether one of HashiCorp's agents is alive in this pool.
    pub fn has_hashicorp_agents(&self) -> bool {
        self.shared.state.roster().members.has_hashicorp()
    }

    /// Checks all further joins, by this member or through it. All members of the pool need the same filter.
    pub fn set_join_filter(&self, filter: JoinFilter) {
        self.shared.state.roster().join_filter = Some(filter);
        self.shared.state.settings_changed.notify_one();
    }

    /// Replaces the bans. Subscribers get [`Event::Reaped`](crate::Event::Reaped) for each member that they remove.
    pub fn set_bans(&self, bans: Bans) {
        let mut roster = self.shared.state.roster();
        if *roster.bans != bans {
            roster.bans = Arc::new(bans);
            drop(roster);
            self.shared.state.settings_changed.notify_one();
        }
    }

    /// Forgets all other members, and never sends or answers again. To them this looks like a crash.
    ///
    /// Unlike a [`leave`](Self::leave), it doesn't affect another member that has taken this one's name.
    pub fn withdraw(&self) {
        self.shared.state.roster().is_withdrawn = true;
        self.shared.state.settings_changed.notify_one();
    }

    /// Returns this member's network coordinate, or `None` if coordinates are disabled.
    pub fn coordinate(&self) -> Option<Coordinate> {
        let roster = self.shared.state.roster();
        roster.coordinates.get(&self.shared.local).cloned()
    }

    /// Returns the last coordinate received from a member.
    pub fn coordinate_of(&self, name: &str) -> Option<Coordinate> {
        let roster = self.shared.state.roster();
        roster.coordinates.get(&Id::of(name)).cloned()
    }

    /// Runs a key operation on all alive members, this one included, and collects their responses.
    pub async fn keys(&self, operation: KeyOperation, limit: Duration) -> KeyReport {
        let asked = |answer| DriverRequest::Keys { operation, limit, reply: answer };
        self.request(asked).await.unwrap_or_default()
    }

    /// Sends one ping over UDP, and returns whether the member acknowledges it directly within `limit`.
    pub async fn ping(&self, name: &str, limit: Duration) -> bool {
        let acked = self.request(|reply| DriverRequest::Ping { id: Id::of(name), reply });
        matches!(timeout(limit, acked).await, Ok(Some(())))
    }

    /// Returns statistics for operators.
    pub fn stats(&self) -> Stats {
        self.shared.state.roster().stats.clone()
    }

    /// Stops the member without leaving. To the others this looks like a crash, unless [`leave`](Self::leave)
    /// was called before.
    pub async fn shutdown(&self) {
        let _ = self.request(|answer| DriverRequest::Shutdown { reply: answer }).await;
        let task = self.shared.task.lock().take();
        if let Some(task) = task
            && task.await.is_err()
        {
            tracing::error!("gossip task panicked");
        }
    }

    pub(crate) fn state(&self) -> &SharedState {
        &self.shared.state
    }

    async fn request<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<T>) -> DriverRequest,
    ) -> Option<T> {
        let (answer, answered) = oneshot::channel();
        self.shared.requests.send(request(answer)).await.ok()?;
        answered.await.ok()
    }
}

/// A request from a handle to the member's task.
#[derive(Debug)]
pub(crate) enum DriverRequest {
    Join { addresses: Vec<SocketAddr>, replay_events: bool, reply: oneshot::Sender<JoinReport> },
    TryJoin { address: SocketAddr, reply: oneshot::Sender<JoinReport> },
    Leave { reply: oneshot::Sender<()> },
    ForceLeave { name: String, prune: bool, reply: oneshot::Sender<()> },
    UserEvent { name: String, payload: Bytes, coalesce: bool, reply: oneshot::Sender<u64> },
    Keys { operation: KeyOperation, limit: Duration, reply: oneshot::Sender<KeyReport> },
    Ping { id: Id, reply: oneshot::Sender<()> },
    Shutdown { reply: oneshot::Sender<()> },
}

/// The state that the task publishes to its handles.
#[derive(Debug, Default)]
pub(crate) struct SharedState {
    roster: Mutex<Roster>,
    pub(crate) subscribers: Subscribers,
    pub(crate) settings_changed: tokio::sync::Notify,
    pub(crate) refuted_departure: tokio::sync::Notify,
    pub(crate) namesake_heard: tokio::sync::Notify,
}

/// Members and statistics that handles read without asking the task.
#[derive(Debug, Default)]
pub(crate) struct Roster {
    pub(crate) members: MemberTable,
    pub(crate) coordinates: BTreeMap<Id, Coordinate>,
    pub(crate) stats: Stats,
    pub(crate) name_conflicts: NameConflicts,
    pub(crate) namesake: Option<SocketAddr>,
    last_join: Option<(Instant, JoinReport)>,
    pub(crate) join_filter: Option<JoinFilter>,
    pub(crate) proofs: Option<Proofs>,
    pub(crate) bans: Arc<Bans>,
    pub(crate) is_withdrawn: bool,
    pub(crate) tags: LocalTags,
}

impl SharedState {
    pub(crate) fn roster(&self) -> MutexGuard<'_, Roster> {
        self.roster.lock()
    }
}
