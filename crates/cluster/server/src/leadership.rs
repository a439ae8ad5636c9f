//! Tracks who leads, and whether this server is ready to serve as the leader.

pub(crate) mod in_place;
pub(crate) mod route;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use consensus::{Leadership, NodeId};
use locks::{Mutex, watch};
use model::{Error, Index, ServerRole};
use rpc::{Consistency, Meta, ServerAddress};
use state::View;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use crate::local::{LocalServer, state_age};
use crate::metrics;

/// The last contact reported by a server without the cluster's state: Go's maximum duration.
const NEVER: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

/// The time between two warnings about an unreachable leader.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// A remote leader.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Leader {
    pub(crate) term: u64,
    pub(crate) id: NodeId,
    pub(crate) server: ServerAddress,
}

impl Leader {
    /// Returns the leader, unless it is unknown, is `me`, or has an invalid address.
    fn of(leadership: &Leadership, me: NodeId, datacenter: &str) -> Option<Self> {
        let peer = leadership.leader.as_ref()?;
        if peer.id == me {
            return None;
        }
        let address: SocketAddr = match peer.address.parse() {
            Ok(address) => address,
            Err(error) => {
                tracing::warn!("invalid leader address {:?}: {error}", peer.address);
                return None;
            }
        };
        Some(Self {
            term: leadership.term,
            id: peer.id,
            server: ServerAddress {
                address,
                node: peer.name.clone(),
                datacenter: datacenter.to_owned(),
            },
        })
    }
}

/// What this server knows about the leader.
pub(crate) struct LeaderTracker {
    pub(crate) local: Arc<LocalServer>,
    raft: watch::Receiver<Leadership>,
    /// The term in which this server, as leader, has applied all earlier entries; otherwise 0.
    ready: AtomicU64,
    /// How long after the last contact a leader still counts as known.
    leader_known_for: Duration,
    /// The current leader, if it is another server.
    leader: Mutex<Option<Arc<Leader>>>,
    /// When a failure to reach the leader was last logged.
    forward_warning: Mutex<Option<Instant>>,
    /// Wakes waiters in FIFO order; a `watch` wakes them in random order, which would make
    /// simulations nondeterministic.
    changed: Notify,
}

impl LeaderTracker {
    pub(crate) fn new(local: Arc<LocalServer>, leader_known_for: Duration) -> Self {
        Self {
            raft: local.consensus.leadership(),
            local,
            ready: AtomicU64::new(0),
            leader_known_for,
            leader: Mutex::default(),
            forward_warning: Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Returns a receiver of Raft's leadership.
    pub(crate) fn subscribe(&self) -> watch::Receiver<Leadership> {
        self.raft.clone()
    }

    /// Returns a future that completes when the leader or its readiness changes.
    pub(crate) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Marks this server as caught up in `term`, or as not ready if `term` is 0. Then wakes held requests.
    pub(crate) fn set_ready(&self, term: u64, before_waking: impl FnOnce()) {
        self.ready.store(term, Ordering::Release);
        before_waking();
        self.changed.notify_waiters();
    }

    /// Looks up the leader's address again.
    pub(crate) fn addresses_changed(&self) {
        let leadership = self.raft.borrow().clone();
        self.update_leader(&leadership);
    }

    /// Whether this server leads and has caught up with what was committed before it led.
    pub(crate) fn leads(&self) -> bool {
        let term = self.ready.load(Ordering::Acquire);
        if term == 0 {
            return false;
        }
        let leadership = self.raft.borrow();
        leadership.is_leader && leadership.term == term
    }

    /// The term that this server is in.
    pub(crate) fn term(&self) -> u64 {
        self.raft.borrow().term
    }

    /// Whether this server was elected, though it may have to catch up yet.
    pub(crate) fn is_elected(&self) -> bool {
        self.raft.borrow().is_leader
    }

    /// How long ago this server had applied all that its leader had committed, also before a restart; zero if it is the leader itself.
    pub(crate) fn last_contact(&self) -> Duration {
        if self.is_elected() {
            Duration::ZERO
        } else {
            self.local
                .consensus
                .state_age()
                .or_else(|| state_age::since_last_run(&self.local))
                .unwrap_or(NEVER)
        }
    }

    /// Whether this server has recently heard from a leader. The leader's id alone is not enough:
    /// with pre-vote, a partitioned server starts no election and keeps its last leader.
    pub(crate) fn knows_leader(&self) -> bool {
        self.raft.borrow().leader.is_some() && self.has_recent_contact()
    }

    /// Whether the leader has missed a heartbeat, and so may be gone.
    pub(crate) fn is_leader_overdue(&self) -> bool {
        self.local.consensus.last_contact().is_none_or(|ago| ago >= self.leader_known_for / 3)
    }

    fn has_recent_contact(&self) -> bool {
        self.local.consensus.last_contact().is_some_and(|ago| ago < self.leader_known_for)
    }

    /// Returns Raft's status, without a leader that has [fallen silent](Self::knows_leader).
    pub(crate) fn log_status(&self) -> consensus::Status {
        let mut status = self.local.consensus.status();
        status.leader.take_if(|_| !self.has_recent_contact());
        status
    }

    /// Returns the current leader, if it is known and is another server.
    pub(crate) fn leader(&self) -> Option<Arc<Leader>> {
        self.leader.lock().clone()
    }

    /// Records the current leader and its address, and wakes held requests.
    pub(crate) fn update_leader(&self, leadership: &Leadership) {
        let leadership = Leadership {
            leader: leadership.leader.clone().map(|peer| self.local.addresses.resolve(peer)),
            ..*leadership
        };
        let leader =
            Leader::of(&leadership, self.local.consensus.id(), &self.local.config.datacenter);
        *self.leader.lock() = leader.map(Arc::new);
        self.changed.notify_waiters();
    }

    /// Waits until `leader` is replaced or has been silent for too long.
    ///
    /// The silence check covers the case where no quorum is left to elect a successor.
    pub(crate) async fn deposed(&self, leader: &Leader) {
        loop {
            let mut notified = pin!(self.changed.notified());
            notified.as_mut().enable();
            if self.leader().is_none_or(|now| (now.term, now.id) != (leader.term, leader.id)) {
                return;
            }
            tokio::select! {
                biased;
                () = notified => {}
                () = tokio::time::sleep(self.local.config.rpc_hold_timeout) => {
                    if !self.knows_leader() {
                        return;
                    }
                }
            }
        }
    }

    /// Waits until this server is the leader and has caught up.
    pub(crate) fn wait_until_leader(&self) -> impl Future<Output = ()> {
        self.until_leads(true)
    }

    /// Waits until this server is not the leader.
    pub(crate) fn until_deposed(&self) -> impl Future<Output = ()> {
        self.until_leads(false)
    }

    async fn until_leads(&self, leads: bool) {
        loop {
            // Created before the check, so that no notification is lost.
            let notified = self.changed.notified();
            if self.leads() == leads {
                return;
            }
            notified.await;
        }
    }

    /// Waits until a local read satisfies `consistency`.
    pub(crate) async fn ensure_consistency(&self, consistency: Consistency) -> Result<(), Error> {
        match consistency {
            _ if self.local.is_quarantined() => Err(Error::NoLeader),
            Consistency::Stale => Ok(()),
            Consistency::Default if self.leads() && self.local.consensus.has_lease() => Ok(()),
            // Without a lease, the leader confirms its leadership with a quorum, as for a consistent
            // read.
            Consistency::Default | Consistency::Consistent => {
                if !self.leads() {
                    return Err(Error::NoLeader);
                }
                let started = Instant::now();
                let passed = self.local.consensus.read_barrier().await;
                metrics::record(&metrics::CONSISTENT, started);
                passed.map_err(|_| Error::NoLeader)
            }
        }
    }

    /// Returns the state from which a write may be answered without an entry. It is then a read, which a deposed leader must not answer.
    pub(crate) async fn confirmed_view(&self) -> Result<View, Error> {
        self.ensure_consistency(Consistency::Default).await?;
        Ok(self.local.state.view())
    }

    /// Returns the query metadata for a response from this server.
    ///
    /// `age` is the last contact from before the view was taken, since this server may catch up while a read runs.
    pub(crate) fn meta(&self, age: Duration, index: Index) -> Meta {
        Meta {
            // Clients don't wait with index 0.
            index: index.max(1),
            last_contact: age,
            known_leader: self.knows_leader(),
            ..Meta::default()
        }
    }

    /// Returns this server's response to a probe.
    pub(crate) fn role(&self) -> ServerRole {
        if self.leads() {
            ServerRole::Leader
        } else if self.knows_leader() {
            ServerRole::Follower
        } else {
            ServerRole::Leaderless
        }
    }

    /// Reports a leader whose heartbeats arrive, but which requests don't reach. Callers only get `No cluster leader`.
    pub(crate) fn report_unreachable(&self, leader: &Leader, reason: &Error) {
        metrics::FORWARDS_FAILED.increment(1);
        let now = Instant::now();
        let mut warned = self.forward_warning.lock();
        if warned.is_none_or(|at| now >= at + WARNING_INTERVAL) {
            *warned = Some(now);
            let ServerAddress { node, address, .. } = &leader.server;
            tracing::warn!("cannot forward requests to the leader '{node}' at {address}: {reason}");
        }
    }
}
