//! The server: the state that its request pipelines share, startup and shutdown.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use consensus::{Consensus, Disk, Leadership, Transport};
use gossip::Gossip;
use model::Error;
use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rpc::{Cluster, RpcClient, RpcHandler};
use store::{Store, StoreReader};
use tokio::sync::{Mutex, Notify, Semaphore, watch};
use tokio::task::JoinHandle;
use tokio::time::Instant;
use uuid::Uuid;

use crate::access::{Resolver, refresh_tokens};
use crate::addresses::{Addresses, ResolvingTransport};
use crate::bootstrap::BootstrapPromise;
use crate::comparison::repair::{self, Repair};
use crate::coordinates::CoordinateBuffer;
use crate::datacenters::Datacenters;
use crate::handlers::{LocalBackend, MemberHandler};
use crate::lanes::Lanes;
use crate::leader::SessionTimers;
use crate::leader::acl_replication::ReplicationToken;
use crate::leader::autopilot::HealthChanges;
use crate::leader::comparison::Comparisons;
use crate::leader::kv_replication::ProgressTable;
use crate::levels::{self, Levels};
use crate::machine::Machine;
use crate::node_locks::NodeLocks;
use crate::read_executor::ReadExecutor;
use crate::route::Leader;
use crate::timeline::{self, Timeline};
use crate::{Config, bootstrap, coordinates, directory, leader, leave, state_age};

/// A source of wall-clock time. The state machine never reads it.
pub trait WallClock: Send + Sync + 'static {
    /// Milliseconds since 1970.
    fn now_ms(&self) -> u64;
}

/// The operating system's clock.
#[derive(Debug, Clone, Copy, Default)]
pub struct SystemClock;

impl WallClock for SystemClock {
    fn now_ms(&self) -> u64 {
        let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
    }
}

/// Why a server could not start.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// Raft or its state machine failed to start.
    #[error(transparent)]
    Log(#[from] consensus::StartError),
    /// Bootstrapping a single-server cluster failed.
    #[error("cannot bootstrap: {0}")]
    Bootstrap(consensus::MembershipError),
    /// The server's gossip tags exceed the size limit.
    #[error("cannot set the gossip tags of this server: {0}")]
    Tags(gossip::TagsError),
}

/// A server's status, as shown by `consul info`.
#[derive(Debug, Clone, Default)]
pub struct ServerStatus {
    /// The Raft status.
    pub log: consensus::Status,
    /// The index that users see.
    pub index: model::Index,
    /// Whether this server leads.
    pub is_leader: bool,
    /// The most rows that a client's read has visited on the event loop.
    pub longest_inline_read: usize,
}

/// How a server with an empty log gets its first Raft configuration. Ignored if it has a log.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum BootstrapMode {
    /// Wait until the leader of an existing cluster adds this server.
    #[default]
    Join,
    /// Bootstrap a cluster with this server as its only member.
    Bootstrap,
    /// Like `Bootstrap`, but first look for other servers for this long, and join if one has a
    /// cluster. Used when join addresses are configured: the server may be a former member that
    /// lost its disk.
    BootstrapUnlessFound(Duration),
    /// Wait for this many servers with the same `-bootstrap-expect`, then bootstrap with them.
    Expect(usize),
}

/// A server's I/O dependencies. The simulator substitutes each of them.
pub struct Dependencies {
    /// Storage for the Raft log.
    pub disk: Arc<dyn Disk>,
    /// Carries Raft messages to the peers.
    pub transport: Arc<dyn Transport>,
    /// Carries requests to other servers.
    pub calls: Arc<dyn RpcClient>,
    /// The wall clock.
    pub clock: Arc<dyn WallClock>,
    /// The LAN gossip pool. Without it, the server knows only the peers in its Raft configuration.
    pub gossip: Option<Gossip>,
    /// The WAN gossip pool, in which this server is named `<node>.<datacenter>`. Without it, the
    /// server knows no other datacenter.
    pub wan: Option<Gossip>,
}

/// State shared by the request pipelines and the leader duties.
pub(crate) struct Core {
    pub(crate) config: Config,
    pub(crate) start: BootstrapMode,
    /// Sends requests to other servers.
    pub(crate) rpc: Arc<dyn RpcClient>,
    pub(crate) gossip: Option<Gossip>,
    /// The WAN gossip pool.
    pub(crate) wan: Option<Gossip>,
    /// The current addresses of the other servers.
    pub(crate) addresses: Addresses,
    pub(crate) levels: Levels,
    pub(crate) datacenters: Datacenters,
    pub(crate) consensus: Consensus,
    pub(crate) state: StoreReader,
    pub(crate) reads: ReadExecutor,
    pub(crate) timeline: std::sync::Mutex<Arc<Timeline>>,
    pub(crate) clock: Arc<dyn WallClock>,
    pub(crate) started: Instant,
    pub(crate) leadership: watch::Receiver<Leadership>,
    /// The term in which this server, as leader, has applied all earlier entries; otherwise 0.
    ready: AtomicU64,
    /// How long after the last contact a leader still counts as known.
    pub(crate) leader_known_for: Duration,
    /// The current leader, if it is another server.
    leader: std::sync::Mutex<Option<Arc<Leader>>>,
    /// When a failure to reach the leader was last logged.
    pub(crate) forward_warning: std::sync::Mutex<Option<Instant>>,
    /// Notified when the leader or its readiness changes. Wakes waiters in FIFO order; a `watch`
    /// wakes them in random order, which would make simulations nondeterministic.
    pub(crate) leader_changed: Notify,
    pub(crate) replaced: watch::Receiver<u64>,
    /// Limits how many uploaded snapshots are verified concurrently.
    pub(crate) uploads: Semaphore,
    /// Limits how many snapshots are compared concurrently.
    pub(crate) previews: Arc<Semaphore>,
    /// Limits how many snapshots are saved concurrently.
    pub(crate) saves: Arc<Semaphore>,
    /// Held during a restore, because a second restore would abort the first.
    pub(crate) restoring: Mutex<()>,
    /// Notified when an interrupted restore is left open.
    pub(crate) restore_abandoned: Notify,
    pub(crate) coordinates: CoordinateBuffer,
    pub(crate) node_locks: NodeLocks,
    pub(crate) lanes: Lanes,
    pub(crate) kv_replication: ProgressTable,
    pub(crate) health_changes: HealthChanges,
    /// The servers that were found in another cluster, by Raft id.
    pub(crate) foreign_servers: std::sync::Mutex<std::collections::BTreeSet<consensus::NodeId>>,
    pub(crate) comparisons: Comparisons,
    pub(crate) repair: Repair,
    pub(crate) resolver: Resolver,
    pub(crate) replication_token: ReplicationToken,
    pub(crate) acl_replication: leader::acl_replication::Progress,
    /// The session TTL timers.
    pub(crate) timers: Arc<SessionTimers>,
    /// Notified when an invalidated session leaves lock-delays that have not started yet.
    pub(crate) lock_delays_pending: Arc<Notify>,
    promise: std::sync::Mutex<BootstrapPromise>,
    rng: std::sync::Mutex<StdRng>,
    /// The log clock, in milliseconds, and the local time when this server became leader.
    time: std::sync::Mutex<(u64, Instant)>,
}

/// Maximum number of concurrent uploads. Each holds a temporary file as large as its state.
const UPLOADS_MAX: usize = 4;

/// Maximum number of concurrent dry runs. They don't count as uploads, so that they never block a restore.
const PREVIEWS_MAX: usize = 2;

/// Maximum number of concurrent saves. Each holds a state view and a thread of the blocking pool
/// for as long as its client takes to read.
const SAVES_MAX: usize = 8;

/// The last contact reported by a server without the cluster's state: Go's maximum duration.
const NEVER: Duration = Duration::from_nanos(i64::MAX.unsigned_abs());

impl Core {
    /// A new random id.
    pub(crate) fn generate_id(&self) -> Uuid {
        let mut bytes = [0; 16];
        self.rng.lock().unwrap_or_else(PoisonError::into_inner).fill_bytes(&mut bytes);
        uuid::Builder::from_random_bytes(bytes).into_uuid()
    }

    /// Returns the log clock: the timestamp for a new entry, in milliseconds.
    ///
    /// The log clock measures elapsed time, because a lock-delay must last its full duration. A
    /// wall clock would shorten it when the clock is adjusted or the next leader's is ahead. Each
    /// leader therefore continues from the last timestamp in the log, using its monotonic clock.
    /// Without a leader the log clock stops, which only lengthens delays.
    pub(crate) fn now_ms(&self) -> u64 {
        let (base_ms, started) = *self.time.lock().unwrap_or_else(PoisonError::into_inner);
        let elapsed = u64::try_from(started.elapsed().as_millis()).unwrap_or(u64::MAX);
        base_ms.saturating_add(elapsed)
    }

    /// Resumes the log clock from the last applied timestamp.
    pub(crate) fn resume_log_clock(&self) {
        let last_ms = match self.state.view().clock_ms() {
            // The first leader starts at wall-clock time, which helps people who inspect the log.
            0 => self.clock.now_ms(),
            ms => ms,
        };
        *self.time.lock().unwrap_or_else(PoisonError::into_inner) = (last_ms, Instant::now());
    }

    /// Whether this server leads and has caught up with what was committed before it led.
    pub(crate) fn leads(&self) -> bool {
        let term = self.ready.load(Ordering::Acquire);
        if term == 0 {
            return false;
        }
        let leadership = self.leadership.borrow();
        leadership.is_leader && leadership.term == term
    }

    /// Marks this server as caught up in `term`, or as not ready if `term` is 0.
    pub(crate) fn set_ready(&self, term: u64) {
        self.ready.store(term, Ordering::Release);
        // This separates the replayed entries from new ones.
        timeline::sample(self);
        self.leader_changed.notify_waiters();
    }

    /// The term that this server is in.
    pub(crate) fn term(&self) -> u64 {
        self.leadership.borrow().term
    }

    /// Locks this server's bootstrap promise.
    pub(crate) fn promise(&self) -> MutexGuard<'_, BootstrapPromise> {
        self.promise.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether this server was elected, though it may have to catch up yet.
    pub(crate) fn is_elected(&self) -> bool {
        self.leadership.borrow().is_leader
    }

    /// Whether this server has the cluster's state, however old. Without it, "not found" would mean "unknown".
    pub(crate) fn has_state(&self) -> bool {
        self.consensus.has_state()
    }

    /// How long ago this server had applied all that its leader had committed, also before a restart; zero if it is the leader itself.
    pub(crate) fn last_contact(&self) -> Duration {
        if self.is_elected() {
            Duration::ZERO
        } else {
            self.consensus.state_age().or_else(|| state_age::since_last_run(self)).unwrap_or(NEVER)
        }
    }

    /// Whether this server has recently heard from a leader. The leader's id alone is not enough:
    /// with pre-vote, a partitioned server starts no election and keeps its last leader.
    pub(crate) fn knows_leader(&self) -> bool {
        self.leadership.borrow().leader.is_some() && self.has_recent_contact()
    }

    fn has_recent_contact(&self) -> bool {
        self.consensus.last_contact().is_some_and(|ago| ago < self.leader_known_for)
    }

    /// Returns Raft's status, without a leader that has [fallen silent](Self::knows_leader).
    pub(crate) fn log_status(&self) -> consensus::Status {
        let mut status = self.consensus.status();
        status.leader.take_if(|_| !self.has_recent_contact());
        status
    }

    /// Returns the current leader, if it is known and is another server.
    pub(crate) fn leader(&self) -> Option<Arc<Leader>> {
        self.leader.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Records the current leader and its address, and wakes held requests.
    pub(crate) fn update_leader(&self, leadership: &Leadership) {
        let leadership = Leadership {
            leader: leadership.leader.clone().map(|peer| self.addresses.resolve(peer)),
            ..*leadership
        };
        let leader = Leader::of(&leadership, self.consensus.id(), &self.config.datacenter);
        *self.leader.lock().unwrap_or_else(PoisonError::into_inner) = leader.map(Arc::new);
        self.leader_changed.notify_waiters();
    }

    /// Waits until `leader` is replaced or has been silent for too long.
    ///
    /// The silence check covers the case where no quorum is left to elect a successor.
    pub(crate) async fn deposed(&self, leader: &Leader) {
        loop {
            let mut notified = pin!(self.leader_changed.notified());
            notified.as_mut().enable();
            if self.leader().is_none_or(|now| (now.term, now.id) != (leader.term, leader.id)) {
                return;
            }
            tokio::select! {
                biased;
                () = notified => {}
                () = tokio::time::sleep(self.config.rpc_hold_timeout) => {
                    if !self.knows_leader() {
                        return;
                    }
                }
            }
        }
    }

    /// Waits until this server is the leader and has caught up.
    async fn wait_until_leader(&self) {
        loop {
            let mut notified = pin!(self.leader_changed.notified());
            // Register before checking, so that no notification is lost.
            notified.as_mut().enable();
            if self.leads() {
                return;
            }
            notified.await;
        }
    }

    /// Whether a request that names this datacenter is for the server's own.
    pub(crate) fn is_local(&self, datacenter: &[u8]) -> bool {
        datacenter.is_empty() || datacenter == self.config.datacenter.as_bytes()
    }
}

impl std::fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dependencies").finish_non_exhaustive()
    }
}

/// Runs the server's background work until shutdown.
async fn run_background(core: Arc<Core>, mut stop: watch::Receiver<bool>) {
    let bootstrapping = async {
        match (core.start, &core.gossip) {
            (BootstrapMode::Expect(expected), Some(gossip)) => {
                bootstrap::run(&core, gossip, expected).await;
            }
            (BootstrapMode::BootstrapUnlessFound(wait_max), Some(gossip)) => {
                bootstrap::run_alone(&core, gossip, wait_max).await;
            }
            (BootstrapMode::Join | BootstrapMode::Bootstrap, _) | (_, None) => {}
        }
        std::future::pending().await
    };
    let tracking_addresses = async {
        if let Some(gossip) = &core.gossip {
            let changed = || core.update_leader(&core.leadership.borrow());
            let datacenter = &core.config.datacenter;
            core.addresses.watch(gossip, datacenter, changed).await;
        }
        std::future::pending().await
    };
    // One task, for determinism: a `watch` wakes several waiting tasks in random order.
    tokio::select! {
        biased;
        _ = stop.wait_for(|stop| *stop) => {}
        () = tracking_addresses => {}
        () = Box::pin(levels::run(&core)) => {}
        () = scheduler::profile::label("leader", leader::run(&core)) => {}
        () = scheduler::profile::label("coordinates", coordinates::run(&core)) => {}
        () = timeline::run(&core) => {}
        () = state_age::run(&core) => {}
        () = Box::pin(repair::run(&core)) => {}
        () = Box::pin(refresh_tokens(&core)) => {}
        () = bootstrapping => {}
        () = scheduler::profile::label("tombstones", crate::tombstones::run(&core)) => {}
        () = scheduler::profile::label("wan", crate::wan::run(&core)) => {}
    }
}

/// A running server.
pub struct Server {
    core: Arc<Core>,
    shutdown: watch::Sender<bool>,
    duties: Mutex<Option<JoinHandle<()>>>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("config", &self.core.config).finish_non_exhaustive()
    }
}

impl Server {
    /// Opens the data directory and starts the server on the current Tokio runtime.
    ///
    /// # Errors
    /// [`StartError`] says what is wrong with the data directory and what to do.
    pub async fn start(
        config: Config,
        log: consensus::Config,
        dependencies: Dependencies,
        start: BootstrapMode,
    ) -> Result<Self, StartError> {
        let Dependencies { disk, transport, calls: rpc, clock, gossip, wan } = dependencies;
        let store = Store::new();
        let state = store.reader();
        let replaced = Arc::new(watch::Sender::new(0));
        let replacements = replaced.subscribe();
        let timers = Arc::new(SessionTimers::default());
        let lock_delays_pending = Arc::new(Notify::new());
        let machine = Machine::new(
            store,
            config.step_rows_max,
            replaced,
            Arc::clone(&timers),
            Arc::clone(&lock_delays_pending),
        );
        let repair = Repair::new(machine.history());
        let machine = Box::new(machine);
        let peer_config = log.clone();
        let levels_file = consensus::SideFile::new(Arc::clone(&disk), levels::FILE);
        let addresses = Addresses::default();
        let transport = Arc::new(ResolvingTransport { transport, addresses: addresses.clone() });
        let consensus = Consensus::start(log, disk, machine, transport).await?;
        // Without gossip, other servers cannot be discovered.
        let is_first = match start {
            BootstrapMode::Bootstrap => true,
            BootstrapMode::BootstrapUnlessFound(_) => gossip.is_none(),
            BootstrapMode::Join | BootstrapMode::Expect(_) => false,
        };
        if is_first && !consensus.initialized().await {
            let me = peer_config.peer(consensus.id());
            consensus.bootstrap(vec![me]).await.map_err(StartError::Bootstrap)?;
        }
        if let Some(gossip) = &gossip {
            let tags = directory::tags(gossip.local().tags, &config, start, consensus.id());
            gossip.set_tags(tags).map_err(StartError::Tags)?;
        }
        let rng = StdRng::seed_from_u64(config.seed);
        let core = Arc::new(Core {
            replication_token: ReplicationToken::new(&config.acl.replication_token),
            leadership: consensus.leadership(),
            reads: ReadExecutor::new(state.clone(), config.step_rows_max),
            config,
            start,
            consensus,
            rpc,
            gossip,
            wan,
            addresses,
            levels: Levels::load(levels_file),
            datacenters: Datacenters::new(),
            state,
            clock,
            started: Instant::now(),
            timeline: std::sync::Mutex::default(),
            ready: AtomicU64::new(0),
            leader_known_for: peer_config.election_timeout_max,
            leader: std::sync::Mutex::new(None),
            forward_warning: std::sync::Mutex::new(None),
            leader_changed: Notify::new(),
            replaced: replacements,
            uploads: Semaphore::new(UPLOADS_MAX),
            previews: Arc::new(Semaphore::new(PREVIEWS_MAX)),
            saves: Arc::new(Semaphore::new(SAVES_MAX)),
            restoring: Mutex::new(()),
            restore_abandoned: Notify::new(),
            coordinates: CoordinateBuffer::default(),
            node_locks: NodeLocks::new(),
            lanes: Lanes::default(),
            kv_replication: ProgressTable::default(),
            health_changes: HealthChanges::default(),
            foreign_servers: std::sync::Mutex::default(),
            comparisons: Comparisons::default(),
            repair,
            resolver: Resolver::default(),
            acl_replication: leader::acl_replication::Progress::default(),
            timers,
            lock_delays_pending,
            promise: std::sync::Mutex::new(BootstrapPromise::new()),
            time: std::sync::Mutex::new((0, Instant::now())),
            rng: std::sync::Mutex::new(rng),
        });
        crate::wan::configure(&core).map_err(StartError::Tags)?;
        let (shutdown, stop) = watch::channel(false);
        let duties = tokio::spawn(scheduler::profile::label(
            "server",
            run_background(Arc::clone(&core), stop),
        ));
        Ok(Self { core, shutdown, duties: Mutex::new(Some(duties)) })
    }

    /// Returns the handle for in-process requests to this server.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(LocalBackend(Arc::clone(&self.core)))
    }

    /// Returns the handle through which the token for ACL replication is replaced.
    pub fn replication_token(&self) -> ReplicationToken {
        self.core.replication_token.clone()
    }

    /// Returns the handler for RPCs from other members. It uses the same pipelines as
    /// [`cluster`](Self::cluster).
    pub fn serve(&self) -> Arc<dyn RpcHandler> {
        Arc::new(MemberHandler(Arc::clone(&self.core)))
    }

    /// Returns the server's current status.
    pub fn status(&self) -> ServerStatus {
        ServerStatus {
            log: self.core.log_status(),
            index: self.core.state.view().index(),
            is_leader: self.core.leads(),
            longest_inline_read: self.core.reads.longest_inline(),
        }
    }

    /// Returns the index of the last applied log entry, and the digest of the state at that entry.
    pub fn state_digest(&self) -> (u64, store::Digest) {
        let view = self.core.state.view();
        (view.log_index(), view.digest())
    }

    /// Returns the budget and the load of each lane. Only the leader has a load.
    pub fn lane_usage(&self) -> Vec<model::LaneUsage> {
        self.core.lanes.usage(&self.core.state.view())
    }

    /// Waits until this server is the leader and serves requests.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if `timeout` elapses first.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<(), Error> {
        tokio::time::timeout(timeout, self.core.wait_until_leader())
            .await
            .map_err(|_| Error::NoLeader)
    }

    /// Returns this server's Raft node, for peer messages and for tests.
    pub fn consensus(&self) -> &Consensus {
        &self.core.consensus
    }

    /// Leaves the cluster gracefully: transfers leadership, leaves the gossip pools, and waits up to
    /// 5 s to be removed from the Raft configuration.
    ///
    /// The server keeps running until [`shutdown`](Self::shutdown). A single server only leaves the
    /// gossip pools.
    pub async fn leave(&self) {
        leave::leave(&self.core).await;
    }

    /// Stops; returns when everything is on disk and nothing runs any more.
    pub async fn shutdown(&self) {
        self.shutdown.send_replace(true);
        if let Some(duties) = self.duties.lock().await.take()
            && let Err(error) = duties.await
            && error.is_panic()
        {
            tracing::error!("the server's background task panicked");
        }
        self.core.datacenters.shutdown().await;
        state_age::save(&self.core);
        self.core.consensus.shutdown().await;
    }
}
