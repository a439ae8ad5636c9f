//! The server's startup, its handle and its shutdown.

mod background;
mod duties;
mod leave;
pub(crate) mod machine;
mod sampler;

use std::sync::Arc;
use std::time::Duration;

use consensus::{Consensus, Disk, MemoryDisk, Transport};
use futures::future::BoxFuture;
use gossip::Gossip;
use journal::{Journal, WriterTask};
use locks::watch;
use model::Error;
use model::takeover::{Entry, Phase};
use rpc::{Cluster, FeatureLevel, RpcClient, RpcHandler};
use state::Store;
use tokio::sync::{Mutex, Notify};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use self::duties::MachineSignals;
use self::machine::{Machine, Observer};
use crate::backups::Backups;
use crate::catalog::presence::Unserved;
use crate::datacenters::wan;
use crate::expiry::sessions::SessionTimers;
use crate::generation::{self, Generations, KeepError};
use crate::local::addresses::{Addresses, ResolvingTransport};
use crate::local::clock::WallClock;
use crate::local::config::{BootstrapMode, Config};
use crate::local::gate::ServingGate;
use crate::local::replication_token::ReplicationToken;
use crate::local::too_old::TooOld;
use crate::local::{IdGenerator, LocalServer, directory, state_age};
use crate::membership::readiness::{self, NotReady};
use crate::membership::too_old;
use crate::membership::upgrade::{self, Marker};
use crate::requests::core::{Core, MachineLinks};
use crate::requests::handlers::{LocalBackend, MemberHandler};
use crate::requests::own::OwnBackend;
use crate::restore::rebuild::{self, RebuildOptions, RebuildSource, Rebuilt};
use crate::restore::takeover;
use crate::trust::recoveries::{self, Recoveries};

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
    /// The server with this name is in the same cluster, and runs a release that is too old.
    #[error("{}", model::upgrade::too_old(format_args!("the server {_0}")))]
    OlderServer(String),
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
    /// Whether it may pass stale reads to the leader, because its own state is missing or too old.
    pub relays_stale_reads: bool,
    /// The most rows that a client's read has visited on the event loop.
    pub longest_inline_read: usize,
}

/// A server's I/O dependencies. The simulator substitutes each of them.
pub struct Dependencies {
    /// Storage for the Raft log.
    pub disk: Arc<dyn Disk>,
    /// Storage for the journal of history. Without it, the journal is in memory.
    pub history_disk: Option<Arc<dyn Disk>>,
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

impl std::fmt::Debug for Dependencies {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Dependencies").finish_non_exhaustive()
    }
}

/// A running server.
pub struct Server {
    core: Arc<Core>,
    shutdown: watch::Sender<bool>,
    duties: Mutex<Option<JoinHandle<()>>>,
    journal_writer: WriterTask,
    finished: watch::Receiver<Option<FeatureLevel>>,
    /// The finished level that an earlier run has applied.
    finished_before: Option<FeatureLevel>,
}

impl std::fmt::Debug for Server {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Server").field("config", &self.core.local.config).finish_non_exhaustive()
    }
}

impl Server {
    /// Opens the data directory and starts the server on the current Tokio runtime.
    ///
    /// # Errors
    /// [`StartError`] says what is wrong with the data directory and what to do.
    pub fn start(
        config: Config,
        log: consensus::Config,
        dependencies: Dependencies,
        start: BootstrapMode,
    ) -> BoxFuture<'static, Result<Self, StartError>> {
        // Boxed so that the server's tasks are compiled in this crate, and not with the profile of the caller's.
        Box::pin(Self::start_observed(config, log, dependencies, start, None))
    }

    /// Like [`start`](Self::start), and shows each state to an observer.
    ///
    /// # Errors
    /// Those of `start`.
    pub async fn start_observed(
        config: Config,
        log: consensus::Config,
        dependencies: Dependencies,
        start: BootstrapMode,
        observer: Option<Box<dyn Observer>>,
    ) -> Result<Self, StartError> {
        let Dependencies { disk, history_disk, transport, calls: rpc, clock, gossip, wan } =
            dependencies;
        let store = Store::new();
        let state = store.reader();
        let history_disk = history_disk.unwrap_or_else(|| Arc::new(MemoryDisk::new()));
        let (journal, journal_writer) =
            Journal::start(history_disk, state.clone(), config.history.limits).await;
        journal.set_memory(config.capacity.shares());
        let replaced = Arc::new(watch::Sender::new(0));
        let timers = Arc::new(SessionTimers::default());
        let signals = MachineSignals {
            replaced: replaced.subscribe(),
            lock_delays_pending: Arc::new(Notify::new()),
        };
        let phase =
            if config.awaited_takeover.is_some() { Phase::Awaiting } else { Phase::Serving };
        let gate = Arc::new(ServingGate::new(phase));
        let mut machine = Machine::new(
            store,
            config.step_rows_max,
            replaced,
            Arc::clone(&timers),
            Arc::clone(&signals.lock_delays_pending),
            Arc::clone(&gate),
            journal.clone(),
        );
        machine.observer = observer;
        let (marker, finished) =
            Marker::new(consensus::SideFile::new(Arc::clone(&disk), upgrade::FILE));
        let (was_finished, finished_before) = (marker.exists(), marker.recorded());
        machine.marker = Some(marker);
        let links =
            MachineLinks { digests: machine.digests(), timers, built: Arc::clone(&machine.built) };
        let machine = Box::new(machine);
        let peer_config = log.clone();
        let too_old = TooOld::default();
        let addresses = Addresses::default();
        let backup_rows = crate::earlier::backup_rows(&disk);
        let transport = Arc::new(ResolvingTransport {
            transport,
            addresses: addresses.clone(),
            too_old: too_old.clone(),
        });
        let known_rooms = crate::local::known_rooms::KnownRooms::load(&disk);
        let generation_files = generation::record::Files::new(&disk);
        let log = consensus::Config { defers_fence: gossip.is_some(), ..log };
        let consensus = Consensus::start(log, disk, machine, transport.clone()).await?;
        if !was_finished
            && let Some(name) = Box::pin(too_old::find(&consensus, &*rpc, &config.datacenter)).await
        {
            consensus.shutdown().await;
            journal_writer.stop().await;
            return Err(StartError::OlderServer(name));
        }
        let generations = Generations::load(generation_files, &consensus, clock.now_ms());
        let start = if generations.was_fenced() { BootstrapMode::Join } else { start };
        if let Some(in_place) = &config.in_place {
            in_place.bootstrap(&consensus).await.map_err(StartError::Bootstrap)?;
        }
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
            generations.publish(gossip);
            directory::announce(gossip, &config, start, consensus.id())
                .map_err(StartError::Tags)?;
        }
        let local = LocalServer {
            logins: login::Verifier::default(),
            replication_token: ReplicationToken::new(&config.acl.replication_token),
            ids: IdGenerator::new(config.seed),
            config,
            start,
            consensus,
            state,
            journal,
            transport,
            rpc,
            gossip,
            wan,
            addresses,
            capacity: crate::local::capacity::Capacity::default(),
            too_old,
            clock,
            started: Instant::now(),
            relayed_index: 0.into(),
            quarantined: false.into(),
            gate,
            revocation: std::sync::OnceLock::new(),
        };
        let core = Arc::new(Core::new(
            local,
            generations,
            peer_config.election_timeout_max,
            links,
            backup_rows,
        ));
        wan::configure(&core.local).map_err(StartError::Tags)?;
        let (shutdown, stop) = watch::channel(false);
        let duties = tokio::spawn(scheduler::profile::label(
            "server",
            background::run(Arc::clone(&core), signals, known_rooms, stop),
        ));
        Ok(Self {
            core,
            shutdown,
            duties: Mutex::new(Some(duties)),
            journal_writer,
            finished,
            finished_before,
        })
    }

    /// Returns the handle for in-process requests to this server.
    pub fn cluster(&self) -> Cluster {
        Cluster::new(LocalBackend(Arc::clone(&self.core)))
    }

    /// Returns the handle that names the client agents without a server.
    pub fn unserved(&self) -> Unserved {
        Unserved::of(&self.core.presence)
    }

    /// Returns the handle for the work on backups that the process does for this server.
    pub fn backups(&self) -> Backups {
        let core = &self.core;
        let cluster = Cluster::new(OwnBackend(LocalBackend(Arc::clone(core))));
        Backups::new(Arc::clone(&core.backups), Arc::clone(&core.generations), cluster)
    }

    /// Returns the handle through which the token for ACL replication is replaced.
    pub fn replication_token(&self) -> ReplicationToken {
        self.core.local.replication_token.clone()
    }

    /// Returns the handle through which `limits.max_state_bytes` is replaced.
    pub fn max_state_bytes(&self) -> crate::local::config::MaxStateBytes {
        self.core.local.config.capacity.max_state_bytes.clone()
    }

    /// Returns the handler for RPCs from other members. It uses the same pipelines as
    /// [`cluster`](Self::cluster).
    pub fn serve(&self) -> Arc<dyn RpcHandler> {
        Arc::new(MemberHandler(Arc::clone(&self.core)))
    }

    /// Returns the server's current status.
    pub fn status(&self) -> ServerStatus {
        ServerStatus {
            log: self.core.leadership.log_status(),
            index: self.core.local.state.view().index(),
            is_leader: self.core.leadership.leads(),
            relays_stale_reads: !self.core.local.has_state()
                || self.core.local.is_behind_relayed_reads(),
            longest_inline_read: self.core.reads.longest_inline(),
        }
    }

    /// Succeeds if this server has caught up, and votes or stands by.
    ///
    /// # Errors
    /// The reason why not.
    pub fn readiness(&self) -> Result<(), NotReady> {
        readiness::check(&self.core.local, &self.core.leadership, &self.core.generations)
    }

    /// Samples this server's gauges periodically. Never returns.
    pub fn sample_metrics(&self) -> BoxFuture<'_, ()> {
        Box::pin(sampler::run(&self.core))
    }

    /// Returns the index of the last applied log entry, and the digest of the state at that entry.
    pub fn state_digest(&self) -> (u64, state::Digest) {
        let view = self.core.local.state.view();
        (view.log_index(), view.digest())
    }

    /// Returns the budget and the load of each lane. Only the leader has a load.
    pub fn lane_usage(&self) -> Vec<model::LaneUsage> {
        self.core.proposer.lanes.usage(&self.core.local.state.view())
    }

    /// Waits until this server is the leader and serves requests.
    ///
    /// # Errors
    /// [`Error::NoLeader`] if `timeout` elapses first.
    pub async fn wait_for_leader(&self, timeout: Duration) -> Result<(), Error> {
        tokio::time::timeout(timeout, self.core.leadership.wait_until_leader())
            .await
            .map_err(|_| Error::NoLeader)
    }

    /// Gives auth methods their way to other programs. Without it, only those with fixed keys work.
    pub fn set_fetcher(&self, fetcher: Arc<dyn login::Fetch>) {
        self.core.local.logins.set_fetcher(fetcher);
    }

    /// Sets whether reads and writes are refused until a restore. That needs a state without keys, sessions and services.
    pub fn set_held(&self, is_held: bool) {
        self.core.local.gate.require_restore(&self.core.local.state.view(), is_held);
    }

    /// Returns the handle through which other protocols follow the phase of a takeover.
    pub fn gate(&self) -> Arc<ServingGate> {
        Arc::clone(&self.core.local.gate)
    }

    /// Returns the phase of a takeover, as far as this server has applied the log.
    pub fn phase(&self) -> Phase {
        self.core.local.gate.phase()
    }

    /// Returns this server's copy of the entry of a takeover.
    pub fn takeover(&self) -> Entry {
        takeover::entry(&self.core.local)
    }

    /// Completes when this server has applied the last step of any upgrade.
    pub async fn finished_upgrade(&self) {
        if self.finished.clone().wait_for(Option::is_some).await.is_err() {
            std::future::pending().await
        }
    }

    /// Completes when all servers can prove the gossip key; at once if an earlier run has seen that.
    pub async fn all_prove_gossip_key(&self) {
        let level = protocol::Feature::GossipKeyProof.level();
        let is_reached = |it: &Option<FeatureLevel>| (*it).max(self.finished_before) >= Some(level);
        if self.finished.clone().wait_for(is_reached).await.is_err() {
            std::future::pending().await
        }
    }

    /// Returns whether a snapshot has ever been restored into this server's state.
    pub fn was_restored(&self) -> bool {
        self.core.local.state.view().restore_index() > 0
    }

    /// Fills this server, which leads a cluster of its own and has no listener, from a snapshot. Unless it is a clone, the
    /// generation of a rebuild begins at its next start.
    ///
    /// # Errors
    /// If the archive is invalid, or the disk fails.
    pub fn rebuild(
        &self,
        options: RebuildOptions,
        source: RebuildSource,
    ) -> BoxFuture<'_, Result<Rebuilt, Error>> {
        Box::pin(rebuild::rebuild(&self.core.restorer, &self.core.generations, options, source))
    }

    /// Records that this server's state is the beginning of a rebuilt cluster. Its generation begins at the next start.
    ///
    /// # Errors
    /// Those of the disk.
    pub async fn mark_rebuilt(&self) -> std::io::Result<()> {
        self.core.generations.files.rebuild(self.consensus().id(), 0).await
    }

    /// Makes this server's generation replace the others in the pool, and returns the names of their servers.
    ///
    /// # Errors
    /// If `id` is not its generation, or it has no leader.
    pub fn keep_generation(
        &self,
        id: protocol::GenerationId,
    ) -> BoxFuture<'_, Result<Vec<String>, KeepError>> {
        Box::pin(generation::keep(
            &self.core.local,
            &self.core.leadership,
            &self.core.generations,
            id,
        ))
    }

    /// Succeeds if the token may recover the cluster from this server, which takes `operator` write. It needs no leader.
    ///
    /// # Errors
    /// The denial, or why this server can't check the token.
    pub fn authorize_recovery(&self, token: model::Text) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
            let verdict = self.core.resolver.authorize_recovery(&token).await;
            self.core.acls.log_denial("Recover", &token, &verdict);
            verdict
        })
    }

    /// Records a recovery. It does nothing if the cluster has no row `cluster`, if its upgrade is unfinished, or if it has
    /// this attempt already.
    ///
    /// # Errors
    /// If this server doesn't lead, or the entry is not committed. The call may then be repeated.
    pub async fn record_recovery(&self, record: model::trust::RecoveryRecord) -> Result<(), Error> {
        Box::pin(recoveries::record(&self.core.trust, record)).await
    }

    /// Returns the handle to what this server knows of recoveries.
    pub fn recoveries(&self) -> Recoveries {
        Recoveries(Arc::clone(&self.core.trust))
    }

    /// Returns this server's generation, if it has one.
    pub fn generation(&self) -> Option<protocol::GenerationTag> {
        self.core.generations.ranked()
    }

    /// Stops this server, which gives up its history at its next start, since it has agreed to a recovery from another source.
    pub fn give_up_history(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.core.generations.fence(self.consensus(), consensus::FenceCause::Replaced))
    }

    /// Returns this server's own state, however old that is.
    pub fn view(&self) -> state::View {
        self.core.local.state.view()
    }

    /// Returns this server's copy of the table of the certificate authority.
    pub fn trust(&self) -> state::TrustTable {
        self.core.local.state.view().trust().clone()
    }

    /// Returns that table as soon as it differs from `known`.
    pub async fn changed_trust(&self, known: &state::TrustTable) -> state::TrustTable {
        crate::trust::changed(&self.core.local.state, known).await
    }

    /// Fails the requests that find no leader with this error, which says that the other servers have revoked this one.
    pub fn set_revoked(&self, error: model::Error) {
        self.core.local.revocation.get_or_init(|| error);
    }

    /// Announces to the agents how many servers are revoked.
    pub fn announce_revoked_servers(&self, count: usize) {
        let local = &self.core.local;
        let tag = [(model::trust::REVOKED_SERVERS_TAG, (count > 0).then(|| count.to_string()))];
        if let Some(pool) = &local.gossip
            && let Err(error) = pool.update_tags(&tag)
        {
            tracing::debug!("cannot announce the revoked servers: {error}");
        }
    }

    /// Announces in both pools under which roots this server has its certificate.
    pub fn announce_roots(&self, version: model::trust::RootsVersion) {
        let local = &self.core.local;
        for pool in local.gossip.iter().chain(&local.wan) {
            let tag = [(model::trust::RootsVersion::TAG, Some(version.to_tag()))];
            if let Err(error) = pool.update_tags(&tag) {
                tracing::debug!("cannot announce the roots: {error}");
            }
        }
    }

    /// Returns this server's Raft node, for peer messages and for tests.
    pub fn consensus(&self) -> &Consensus {
        &self.core.local.consensus
    }

    /// Returns this server's journal of history, for its limits and its coverage.
    pub fn journal(&self) -> &Journal {
        &self.core.local.journal
    }

    /// Leaves the cluster gracefully: transfers leadership, leaves the gossip pools, and waits up to
    /// 5 s to be removed from the Raft configuration.
    ///
    /// The server keeps running until [`shutdown`](Self::shutdown). A single server only leaves the
    /// gossip pools.
    pub fn leave(&self) -> BoxFuture<'_, ()> {
        Box::pin(leave::leave(&self.core))
    }

    /// Sends the writes of other members elsewhere, and hands over the leadership. Call it before the listener stops; it takes at most 2 s.
    pub fn prepare_stop(&self) -> BoxFuture<'_, ()> {
        Box::pin(self.core.stopping.prepare(&self.core.local))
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
        state_age::save(&self.core.local);
        self.core.local.consensus.shutdown().await;
        self.journal_writer.stop().await;
    }
}
