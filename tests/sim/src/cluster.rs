//! The simulated servers: start, crash, disk loss and replacement.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use consensus::sim::{DiskFault, Storage};
use consensus::{Disk, FastFailover, MembershipError, NodeId, Peer, StartError as LogError};
use gossip::Gossip;
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use rpc::{DisconnectedClient, FeatureLevel, RestoreOptions};
use server::{
    BootstrapMode, Dependencies, NoPeers, PoolTransport, Server, SnapshotExecution, StartError,
    WallClock,
};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep, timeout};

use crate::check::Violation;
use crate::clients::{chunks, stream};
use crate::history::Start;
use crate::network::{Network, Process, address, pool_address};
use crate::site::Site;
use crate::world::{ExitSignal, ServerHandle, World};

/// The marker file of a server that gets lost files from its leader.
const IN_REPAIR: &str = "needs-leader";

/// The gossip tag that identifies a data directory.
pub(crate) const NODE_ID_TAG: &str = "id";

/// Raft heartbeat interval. The bounds of the election timeout follow.
pub(crate) const HEARTBEAT: Duration = Duration::from_millis(250);
pub(crate) const ELECTION_MIN: Duration = Duration::from_millis(1000);
pub(crate) const ELECTION_MAX: Duration = Duration::from_millis(2000);

/// The timing of a fast failover, in the same proportion to the heartbeats as in production.
const FAST_FAILOVER: FastFailover =
    FastFailover { lease: Duration::from_millis(300), silence: Duration::from_millis(800) };

/// Maximum relative drift of a monotonic clock.
const DRIFT_MAX: f64 = 0.01;

/// A server's wall clock, which has its own offset and can jump.
#[derive(Debug)]
pub(crate) struct SkewedClock {
    started_at: Instant,
    offset_ms: AtomicI64,
    /// The same rate as the server's monotonic clock.
    drift: f64,
}

impl SkewedClock {
    pub(crate) fn jump(&self, to_ms: i64) {
        self.offset_ms.store(to_ms, Ordering::Relaxed);
    }
}

impl WallClock for SkewedClock {
    fn now_ms(&self) -> u64 {
        let elapsed = self.started_at.elapsed().mul_f64(self.drift);
        let elapsed = u64::try_from(elapsed.as_millis()).unwrap_or(u64::MAX);
        (1_700_000_000_000 + elapsed).saturating_add_signed(self.offset_ms.load(Ordering::Relaxed))
    }
}

/// A machine that runs one server. The slot and its address stay when the server is replaced.
pub(crate) struct Slot {
    pub(crate) number: usize,
    /// The node name of its server.
    pub(crate) name: String,
    pub(crate) storage: Storage,
    /// The disk of its journal, which loses power and is lost with the other.
    pub(crate) journal: Storage,
    /// The memory that its server reports, if any.
    pub(crate) memory_bytes: Option<u64>,
    pub(crate) wall: Arc<SkewedClock>,
    /// Rate of its monotonic clock.
    drift: f64,
    /// The Raft id that a server gets when it starts on an empty disk.
    pub(crate) id: NodeId,
    incarnation: u64,
    pub(crate) gossip: Option<Gossip>,
    pub(crate) handle: Option<ServerHandle>,
    /// Whether its disk lost data and the server may not have caught up yet.
    pub(crate) is_degraded: bool,
    /// Index of the newest checkpoint on its disk; 0 after the disk was lost or damaged.
    synced: u64,
}

/// Returns the observer of a server that starts.
type Observe = Box<dyn Fn(&Slot) -> Box<dyn server::Observer> + Send + Sync>;

/// All servers, running or not.
pub(crate) struct Cluster {
    pub(crate) slots: Vec<Slot>,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) world: World,
    pub(crate) network: Network,
    pub(crate) counts: Counts,
    /// Its place among several datacenters, if there are others.
    pub(crate) site: Option<Site>,
    /// The ACL settings of a cluster without a site.
    pub(crate) acl: server::Acl,
    pub(crate) history: server::HistoryConfig,
    pub(crate) observer: Option<Observe>,
    /// The servers' `bootstrap_expect`.
    expected: usize,
    /// Whether the servers discover each other by gossip and manage Raft membership themselves.
    has_gossip: bool,
    /// Whether the voters are exactly the current servers, with no membership change in progress.
    is_settled: bool,
    /// The simulated operator's membership change in progress.
    pending_change: Option<JoinHandle<Result<BTreeSet<NodeId>, MembershipError>>>,
    /// Log entries between checkpoints; `trailing_entries` are kept behind one.
    checkpoint_entries: u64,
    trailing_entries: u64,
    /// Whether the servers have no explicit multiplier.
    has_fast_failover: bool,
    /// Whether they have an agent's timing instead of the quicker one here.
    has_default_timing: bool,
    /// The bytes per second that each disk writes, if that is limited.
    disk_bandwidth: Option<u32>,
    /// The factor for the size of the segments of the log, and for its cache.
    log_scale: u16,
}

/// Counts of injected faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Servers that lost power or were killed.
    pub crashes: u64,
    /// Disks that were lost, or wiped because of damage.
    pub wipes: u64,
    /// Starts after which a server did not vote because its log had lost its tail.
    pub lost_tails: u64,
    /// Writes that were torn on a majority of the servers at once.
    pub shared_tears: u64,
    /// Bits that were flipped on disks.
    pub flips: u64,
    /// Raft membership changes.
    pub memberships: u64,
    /// Network partitions.
    pub cuts: u64,
}

impl Cluster {
    pub(crate) fn new(servers: usize, mut rng: ChaCha8Rng, world: World) -> Self {
        let started_at = Instant::now();
        let slots =
            (0..servers).map(|number| Slot::new(number, started_at, &mut rng, &world)).collect();
        let checkpoint_entries = rng.random_range(32..160);
        Self {
            slots,
            network: world.network.clone(),
            world,
            counts: Counts::default(),
            site: None,
            acl: server::Acl::default(),
            history: server::HistoryConfig::default(),
            observer: None,
            expected: servers,
            has_gossip: rng.random_bool(0.7),
            is_settled: false,
            pending_change: None,
            checkpoint_entries,
            // With few trailing entries, even a slightly lagging follower needs a checkpoint.
            trailing_entries: rng.random_range(2..=checkpoint_entries / 4),
            has_fast_failover: rng.random_bool(0.75),
            has_default_timing: false,
            disk_bandwidth: None,
            log_scale: 1,
            rng,
        }
    }

    /// Enables gossip, whatever the seed chose.
    pub(crate) fn with_gossip(self) -> Self {
        Self { has_gossip: true, ..self }
    }

    /// Gives Raft the timing of an agent without settings.
    pub(crate) fn with_default_timing(self) -> Self {
        Self { has_default_timing: true, ..self }
    }

    /// Limits the disks to this many bytes per second, and sizes the log for bulk writes.
    pub(crate) fn with_disk_bandwidth(self, bytes: u32) -> Self {
        Self {
            disk_bandwidth: Some(bytes),
            log_scale: 256,
            checkpoint_entries: self.checkpoint_entries + 1_000,
            trailing_entries: self.trailing_entries + 100,
            ..self
        }
    }

    /// Sizes the log, and with it the reserve of the disks, for entries of some kilobytes.
    pub(crate) fn with_large_segments(self) -> Self {
        Self { log_scale: 32, ..self }
    }

    /// Makes the cluster one of several datacenters.
    pub(crate) fn at(self, site: Site) -> Self {
        Self { site: Some(site), ..self.with_gossip() }
    }

    /// Whether the servers discover each other by gossip.
    pub(crate) fn has_gossip(&self) -> bool {
        self.has_gossip
    }

    /// Whether some server sees a member as failed and none sees it as left.
    pub(crate) fn sees_as_failed(&self, name: &[u8]) -> bool {
        let seen = self.member_statuses(name);
        seen.contains(&gossip::Status::Failed) && !seen.contains(&gossip::Status::Left)
    }

    /// Whether any server has this member in its member list.
    pub(crate) fn knows_member(&self, name: &[u8]) -> bool {
        !self.member_statuses(name).is_empty()
    }

    /// Returns a member's status at each server that knows it.
    fn member_statuses(&self, name: &[u8]) -> Vec<gossip::Status> {
        let name = String::from_utf8_lossy(name);
        let seen = self.slots.iter().filter_map(|host| {
            let member = host.gossip.as_ref()?.member(&name)?;
            Some(member.status)
        });
        seen.collect()
    }

    /// Starts all servers and bootstraps the cluster.
    pub(crate) async fn bootstrap(&mut self) {
        for slot in 0..self.slots.len() {
            self.start(slot).await;
        }
        if self.has_gossip {
            return;
        }
        let voters = self.slots.iter().map(Slot::peer).collect();
        if let Some(handle) = &self.slots[0].handle
            && let Err(error) = handle.server.consensus().bootstrap(voters).await
        {
            self.world.report_violation(Violation::new(
                "a cluster can be bootstrapped",
                error.to_string(),
            ));
        }
    }

    /// Waits until all servers are voters. Fault injection starts only afterwards.
    pub(crate) async fn form(&mut self) -> Result<(), Violation> {
        const TIMEOUT: Duration = Duration::from_secs(60);
        let end = Instant::now() + TIMEOUT;
        while !self.is_settled {
            if Instant::now() > end {
                return Err(Violation::new(
                    "servers that expect each other form a cluster",
                    self.describe(),
                ));
            }
            sleep(Duration::from_millis(100)).await;
            self.reconcile_members().await;
        }
        Ok(())
    }

    /// Returns the factor of the Raft and gossip intervals. Runs with several datacenters save
    /// processor time with longer ones.
    fn slowdown(&self) -> u32 {
        if self.site.is_some() { 2 } else { 1 }
    }

    /// Builds the Raft configuration. Timeouts are scaled to simulate drift of the monotonic clock.
    pub(crate) fn log_config(&mut self, slot: usize) -> consensus::Config {
        let Slot { number, drift, id, .. } = self.slots[slot];
        let rate = drift / f64::from(self.slowdown());
        let scale = self.log_scale;
        let timing = if self.has_default_timing {
            consensus::Config::timed(5, true)
        } else {
            consensus::Config {
                heartbeat_interval: HEARTBEAT,
                election_timeout_min: ELECTION_MIN,
                election_timeout_max: ELECTION_MAX,
                lease_max: self.has_fast_failover.then_some(FAST_FAILOVER.lease),
                fast_failover: self.has_fast_failover.then_some(FAST_FAILOVER),
                ..consensus::Config::default()
            }
        };
        consensus::Config {
            id,
            address: address(number),
            name: self.slots[slot].name.clone(),
            heartbeat_interval: timing.heartbeat_interval.div_f64(rate),
            election_timeout_min: timing.election_timeout_min.div_f64(rate),
            election_timeout_max: timing.election_timeout_max.div_f64(rate),
            lease_max: timing.lease_max.map(|lease| lease.div_f64(rate)),
            fast_failover: timing.fast_failover.map(|FastFailover { lease, silence }| {
                FastFailover { lease: lease.div_f64(rate), silence: silence.div_f64(rate) }
            }),
            checkpoint_entries: self.checkpoint_entries,
            trailing_entries: self.trailing_entries,
            first_segment_bytes: 8 << 10,
            segment_bytes: u64::from(scale) * (16 << 10),
            cache_bytes: usize::from(scale) * (8 << 10),
            seed: self.rng.random(),
            ..consensus::Config::default()
        }
    }

    fn server_config(&mut self, slot: usize, level: FeatureLevel) -> server::Config {
        let memory_bytes = self.slots[slot].memory_bytes;
        server::Config {
            capacity: server::CapacityConfig {
                memory: Some(Arc::new(move || memory_bytes)),
                ..Default::default()
            },
            acl: self.acl.clone(),
            history: self.history,
            level,
            ..plain_config(slot, &self.slots[slot].name, self.rng.random())
        }
    }

    /// Starts the server in a slot. If disk damage prevents that, replaces the server, as an
    /// operator would.
    pub(crate) async fn start(&mut self, slot: usize) {
        if self.slots[slot].handle.is_some() {
            return;
        }
        self.slots[slot].storage.set_fault(DiskFault::None);
        // Cancel a scheduled crash that has not happened yet.
        self.slots[slot].storage.crash_after(u64::MAX, consensus::sim::Crash::Killed);
        self.slots[slot].storage.set_sync_delay_max(Duration::from_millis(3));
        for _ in 0..2 {
            match Box::pin(self.try_start(slot)).await {
                Ok(()) => return,
                Err(StartError::Log(LogError::Damaged { file, offset, .. }))
                    if self.slots[slot].is_degraded =>
                {
                    self.world.record("damaged", || {
                        format!("server {slot} finds {file} damaged at {offset}")
                    });
                    self.wipe(slot);
                }
                // Entries are in neither a checkpoint nor the log, or a bit flip hit the format
                // version.
                Err(StartError::Log(
                    error @ (LogError::Missing { .. } | LogError::NewerFormat { .. }),
                )) if self.slots[slot].is_degraded => {
                    self.world.record("damaged", || format!("server {slot}: {error}"));
                    self.wipe(slot);
                }
                Err(error) => {
                    return self.world.report_violation(Violation::new(
                        "a server can start",
                        format!("server {slot}: {error}"),
                    ));
                }
            }
        }
    }

    /// Starts the server in a slot once.
    pub(crate) async fn try_start(&mut self, slot: usize) -> Result<(), StartError> {
        self.slots[slot].storage.set_bandwidth(self.disk_bandwidth);
        let mut log = self.log_config(slot);
        let mut process = self.network.start_process(slot);
        // A cluster that only the newest release has founded would refuse the previous one.
        if self.slots[slot].incarnation == 0 {
            process.level = self.network.oldest_level();
        }
        // Release 0.7.0 doesn't vote for its whole election timeout after a start, even if its leases are shorter.
        if process.level < FeatureLevel::Nine {
            log.lease_max = None;
        }
        let mut config = self.server_config(slot, process.level);
        let gossip = match self.start_gossip(slot).await {
            Ok(gossip) => gossip,
            Err(violation) => {
                self.world.report_violation(violation);
                return Ok(());
            }
        };
        let start = if gossip.is_some() {
            BootstrapMode::Expect(self.expected)
        } else {
            BootstrapMode::Join
        };
        let (host, pool) = (&self.slots[slot], process.pool());
        let mut dependencies = Dependencies {
            disk: Arc::new(host.storage.attach()),
            history_disk: self.observer.as_ref().map(|_| Arc::new(host.journal.attach()) as _),
            transport: Arc::new(PoolTransport::new(pool.clone())),
            calls: Arc::new(pool),
            clock: host.wall.clone(),
            gossip,
            wan: None,
        };
        if let Some(site) = &mut self.site
            && let Err(violation) = site.prepare(&process, &mut config, &mut dependencies).await
        {
            self.world.report_violation(violation);
            return Ok(());
        }
        let storage = host.storage.clone();
        let is_marked = |name| storage.read(name).is_some();
        let may_repair = host.is_degraded || is_marked("fenced") || is_marked(IN_REPAIR);
        let observer = self.observer.as_ref().map(|observe| observe(host));
        let server = Server::start_observed(config, log, dependencies, start, observer).await?;
        // A repair from the leader would hide a file that was never made durable.
        if is_marked(IN_REPAIR) && !may_repair {
            let what = format!("server {slot} has given up a part of its files");
            self.world.report_violation(Violation::new("only damage needs a repair", what));
        }
        self.started(&process, server);
        Ok(())
    }

    /// Applies a `peers.json` that lists these slots to the disk of a stopped server.
    pub(crate) async fn apply_peers_file(
        &mut self,
        slot: usize,
        listed: &[usize],
    ) -> Result<(), Box<dyn std::error::Error>> {
        let folder = tempfile::tempdir()?;
        let path = folder.path().join("peers.json");
        let addresses: Vec<String> = listed.iter().map(|slot| address(*slot)).collect();
        std::fs::write(&path, format!("{addresses:?}"))?;
        let log = self.log_config(slot);
        server::recover(&path, &log, Arc::new(self.slots[slot].storage.attach())).await?;
        Ok(())
    }

    /// Adds a machine with a new name and a new address, and returns its slot.
    pub(crate) fn add_slot(&mut self) -> usize {
        let number = self.slots.len();
        let started_at = self.slots[0].wall.started_at;
        self.slots.push(Slot::new(number, started_at, &mut self.rng, &self.world));
        number
    }

    /// Moves the disks of a stopped server to a machine with a new address, and returns its slot.
    pub(crate) fn move_to_new_slot(&mut self, slot: usize) -> usize {
        let new = self.add_slot();
        self.slots.swap(slot, new);
        (self.slots[slot].number, self.slots[new].number) = (slot, new);
        new
    }

    /// Gives an empty slot the state of a snapshot, as `-init -restore` does before it starts the server.
    pub(crate) async fn rebuild(
        &mut self,
        slot: usize,
        archive: &[u8],
    ) -> Result<(), Box<dyn std::error::Error>> {
        let (log, config) =
            (self.log_config(slot), self.server_config(slot, self.network.oldest_level()));
        let dependencies = Dependencies {
            disk: Arc::new(self.slots[slot].storage.attach()),
            history_disk: None,
            transport: Arc::new(NoPeers),
            calls: Arc::new(DisconnectedClient),
            clock: self.slots[slot].wall.clone(),
            gossip: None,
            wan: None,
        };
        let config = server::Config { acl: server::Acl::default(), ..config };
        let server = Server::start(config, log, dependencies, BootstrapMode::Bootstrap).await?;
        server.wait_for_leader(Duration::from_secs(60)).await?;
        server.cluster().restore(RestoreOptions::default(), stream(chunks(archive))).await?;
        server.mark_rebuilt().await?;
        server.shutdown().await;
        Ok(())
    }

    /// Starts the server's gossip member, if the run uses gossip.
    async fn start_gossip(&mut self, slot: usize) -> Result<Option<Gossip>, Violation> {
        if !self.has_gossip {
            return Ok(None);
        }
        let name = self.slots[slot].name.clone();
        let mut config = gossip::Config::new(name, pool_address(slot), "lan:dc1");
        config.seed = self.rng.random();
        config.tags.insert(NODE_ID_TAG.to_owned(), self.slots[slot].node_id());
        config.identity_tag = Some(NODE_ID_TAG);
        config.timing.probe_interval *= self.slowdown();
        config.timing.gossip_interval *= self.slowdown();
        let gossip =
            Gossip::start(config, self.network.pool_endpoint(slot)).await.map_err(|error| {
                Violation::new("a server can start", format!("server {slot}: {error}"))
            })?;
        self.slots[slot].gossip = Some(gossip.clone());
        Ok(Some(gossip))
    }

    /// Stands in for `retry_join`: a server tries until a join of its own succeeds, and again whenever it is alone.
    ///
    /// Unlike an agent, it makes no attempt if it has heard of all servers, which leaves more to gossip.
    fn join(&self) {
        for host in &self.slots {
            let Some(gossip) = host.gossip.clone() else {
                continue;
            };
            let has_joined = gossip.last_join().is_some_and(|(_, report)| report.reached > 0);
            let lacks = |other: &Slot| gossip.member(&other.name).is_none();
            let is_due =
                gossip.members_count() <= 1 || (!has_joined && self.slots.iter().any(lacks));
            if host.handle.is_some() && is_due {
                let others: Vec<_> = (0..self.slots.len())
                    .filter(|other| *other != host.number)
                    .map(pool_address)
                    .collect();
                tokio::spawn(async move {
                    gossip.join(&others, false).await;
                });
            }
        }
    }

    fn started(&mut self, process: &Process, server: Server) {
        let (slot, server) = (process.slot, Arc::new(server));
        let host = &mut self.slots[slot];
        host.incarnation += 1;
        let status = server.status();
        if status.log.tail_lost {
            self.counts.lost_tails += 1;
            host.is_degraded = true;
        }
        let handle = ServerHandle {
            slot,
            incarnation: host.incarnation,
            cluster: server.cluster(),
            server: Arc::clone(&server),
            exit: Arc::new(ExitSignal::default()),
        };
        host.handle = Some(handle.clone());
        process.listen(server.serve());
        if let Some(site) = &self.site {
            site.connect(&handle);
        }
        let start = Start {
            server: slot,
            at: self.world.now(),
            synced: host.synced,
            applied: status.log.applied_index,
        };
        self.world.record("start", || {
            format!("{start:?}, {:?}, tail lost: {}", process.level, status.log.tail_lost)
        });
        self.world.with(|state| {
            state.handles.insert(slot, handle);
            state.history.starts.push(start);
        });
    }

    /// Cuts the power of the server in a slot.
    pub(crate) async fn lose_power(&mut self, slot: usize) {
        self.crash(slot, false).await;
    }

    /// Crashes the server in a slot and breaks its clients' connections.
    ///
    /// Unsynced writes survive if the process is only killed. A power loss may drop or tear them.
    pub(crate) async fn crash(&mut self, slot: usize, is_killed: bool) {
        let host = &mut self.slots[slot];
        let Some(handle) = host.handle.take() else { return };
        let status = handle.server.status().log;
        self.world.record("crash", || format!("server {slot}, killed: {is_killed}, {status:?}"));
        if is_killed {
            host.storage.kill();
            host.journal.kill();
        } else {
            host.storage.crash(true);
            // Only runs with history have it in their traces.
            if self.observer.is_some() {
                host.journal.crash(true);
            }
        }
        if status.failure.is_none() {
            host.synced = host.synced.max(status.last_checkpoint_index);
        }
        self.counts.crashes += 1;
        host.gossip = None;
        let end = if is_killed { Network::disconnect } else { Network::power_off };
        end(&self.network, slot);
        if let Some(site) = &mut self.site {
            site.disconnect(slot, end);
        }
        self.world.with(|state| state.handles.remove(&slot));
        handle.exit.fire();
        handle.server.shutdown().await;
    }

    /// Replaces a slot's disk with an empty one. The next server there is a new Raft member.
    pub(crate) fn wipe(&mut self, slot: usize) {
        self.counts.wipes += 1;
        if let Some(site) = &mut self.site {
            site.wipe(slot);
        }
        let seed = self.rng.random();
        let id = self.rng.random();
        let host = &mut self.slots[slot];
        self.world.record("wipe", || format!("server {slot}, {} becomes {id}", host.id));
        host.storage = Storage::new(&format!("disk {slot}"), seed, self.world.trace.clone());
        host.id = id;
        host.synced = 0;
        host.is_degraded = true;
        self.is_settled = false;
        host.journal = Storage::new(&format!("journal {slot}"), !seed, self.world.trace.clone());
    }

    /// Flips a random bit in a log segment or a checkpoint.
    pub(crate) fn flip(&mut self, slot: usize) {
        let host = &mut self.slots[slot];
        let Ok(mut names) = host.storage.attach().list() else {
            return;
        };
        // Bit rot hits the large files. The identity file is a few bytes and has its own checksum.
        names.retain(|name| name.starts_with("checkpoint-") || name.starts_with("log-"));
        if names.is_empty() {
            return;
        }
        let name = &names[self.rng.random_range(0..names.len())];
        self.flip_in(slot, name);
    }

    /// Flips a bit in the first entries of the oldest segment of a stopped server.
    pub(crate) fn flip_early(&mut self, slot: usize) {
        if let Some(oldest) = self.slots[slot].storage.segments().first() {
            self.flip_before(slot, oldest, 1 << 10);
        }
    }

    /// Flips a random bit in the written part of a file.
    pub(crate) fn flip_in(&mut self, slot: usize, name: &str) {
        self.flip_before(slot, name, usize::MAX);
    }

    fn flip_before(&mut self, slot: usize, name: &str, end: usize) {
        let host = &mut self.slots[slot];
        let length = host.storage.read(name).map_or(0, |bytes| {
            bytes.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1)
        });
        if length == 0 {
            return;
        }
        let offset = self.rng.random_range(0..length.min(end));
        let bit = self.rng.random_range(0..8);
        if host.storage.damage(name, offset, 1 << bit) {
            self.world.record("flip", || format!("server {slot}, {name} at {offset} of {length}"));
            self.counts.flips += 1;
            host.is_degraded = true;
            host.synced = 0;
        }
    }

    /// Whether a slot may lose data. Only a minority of servers may be degraded at the same time.
    pub(crate) fn may_lose_data(&self, slot: usize) -> bool {
        let degraded =
            self.slots.iter().filter(|other| other.number != slot && other.is_degraded).count();
        self.is_settled && degraded < (self.slots.len() - 1) / 2
    }

    /// Clears the degraded flag of servers that have caught up.
    pub(crate) fn note_recoveries(&mut self) {
        let Some(leader) = self.world.leader() else {
            return;
        };
        let leader_status = leader.server.status().log;
        // While one server takes the vote of another, the majorities of both sets are needed.
        let is_changing = leader_status.voters.len() > self.slots.len()
            || leader_status.membership_index > leader_status.commit_index;
        for host in &mut self.slots {
            let Some(handle) = &host.handle else { continue };
            let status = handle.server.status().log;
            host.synced = host.synced.max(status.last_checkpoint_index);
            let is_member = leader_status.voters.iter().any(|peer| peer.id == host.id);
            let has_caught_up = is_member
                && !is_changing
                && status.voters.iter().any(|peer| peer.id == host.id)
                && !status.tail_lost
                && status.applied_index >= leader_status.commit_index;
            if host.is_degraded && has_caught_up {
                self.world.record("recovered", || format!("server {} has caught up", host.number));
                host.is_degraded = false;
            }
        }
    }

    /// Acts as the operator: removes old members and adds new ones until exactly the current
    /// servers vote.
    ///
    /// The change runs in the background. A later call retries it if it fails.
    pub(crate) async fn reconcile_members(&mut self) {
        self.join();
        if let Some(change) = self.pending_change.take_if(|change| change.is_finished()) {
            let outcome = change.await;
            self.world.record("members", || format!("{outcome:?}"));
            let wanted: BTreeSet<NodeId> = self.slots.iter().map(|host| host.id).collect();
            self.is_settled = matches!(outcome, Ok(Ok(voters)) if voters == wanted);
        }
        if self.pending_change.is_some() {
            return;
        }
        let Some(leader) = self.world.leader() else {
            return;
        };
        let status = leader.server.consensus().status();
        // A change that timed out may still have taken effect.
        self.is_settled &= status.learners.is_empty() && status.voters.len() == self.slots.len();
        if self.is_settled {
            return;
        }
        let votes = |host: &Slot| status.voters.iter().any(|peer| peer.id == host.id);
        // With gossip the leader adds voters itself; the change below only confirms the result.
        if self.has_gossip && !self.slots.iter().all(votes) {
            return;
        }
        let newcomer =
            self.slots.iter().find(|host| host.handle.is_some() && !votes(host)).map(Slot::peer);
        let mut voters: BTreeSet<NodeId> =
            self.slots.iter().filter(|host| votes(host)).map(|host| host.id).collect();
        voters.extend(newcomer.as_ref().map(|peer| peer.id));
        let consensus = leader.server.consensus().clone();
        let change = async move {
            if let Some(newcomer) = newcomer {
                consensus.add_learner(newcomer).await?;
            }
            consensus.change_voters(voters.clone()).await?;
            // A deposed leader finds nothing to change, although its successor may have removed a voter.
            if !consensus.has_lease() {
                consensus.read_barrier().await.map_err(|_| MembershipError::OutcomeUnknown)?;
            }
            Ok(voters)
        };
        self.counts.memberships += 1;
        self.pending_change = Some(tokio::spawn(async move {
            timeout(Duration::from_secs(8), change)
                .await
                .unwrap_or(Err(MembershipError::OutcomeUnknown))
        }));
    }

    /// Removes a voter. [`Cluster::reconcile_members`] adds it again.
    pub(crate) async fn remove(&mut self, slot: usize) {
        let Some(leader) = self.world.leader() else {
            return;
        };
        if !self.is_settled {
            return;
        }
        self.is_settled = false;
        let id = self.slots[slot].id;
        let change = leader.server.consensus().remove(id);
        let outcome = timeout(Duration::from_secs(1), change).await;
        self.counts.memberships += 1;
        self.world.record("members", || format!("server {slot} leaves: {outcome:?}"));
    }

    /// Whether the voters are exactly the current servers, and all of them are up.
    pub(crate) fn is_complete(&self) -> bool {
        self.is_settled && self.slots.iter().all(|host| host.handle.is_some())
    }

    /// Returns the last log index if every server is up, is a voter and has applied it.
    pub(crate) fn converged_index(&self) -> Option<u64> {
        let leader = self.world.leader()?;
        let leader_status = leader.server.status().log;
        let mut ids: Vec<NodeId> = leader_status.voters.iter().map(|peer| peer.id).collect();
        let mut wanted: Vec<NodeId> = self.slots.iter().map(|host| host.id).collect();
        ids.sort_unstable();
        wanted.sort_unstable();
        if ids != wanted || !leader_status.learners.is_empty() {
            return None;
        }
        self.slots
            .iter()
            .all(|host| {
                host.handle.as_ref().is_some_and(|handle| {
                    let status = handle.server.status().log;
                    status.applied_index == leader_status.last_log_index && !status.tail_lost
                })
            })
            .then_some(leader_status.last_log_index)
    }

    /// Ends all faults: heals the network, resumes paused servers and restarts stopped ones.
    pub(crate) async fn heal(&mut self) {
        self.heal_among(|_| true).await;
    }

    /// Like [`Self::heal`], for the chosen slots and the links among them.
    pub(crate) async fn heal_among(&mut self, is_chosen: impl Fn(usize) -> bool) {
        self.network.heal_among(&is_chosen);
        self.network.reset_quality();
        for slot in (0..self.slots.len()).filter(|slot| is_chosen(*slot)) {
            self.network.resume(slot);
            let host = &mut self.slots[slot];
            host.storage.crash_after(u64::MAX, consensus::sim::Crash::Killed);
            host.storage.set_fault(DiskFault::None);
            host.storage.set_sync_delay_max(Duration::from_millis(3));
            let has_failed = host
                .handle
                .as_ref()
                .is_some_and(|handle| handle.server.status().log.failure.is_some());
            if has_failed {
                self.crash(slot, true).await;
            }
            self.start(slot).await;
        }
    }

    /// Waits until all servers have applied the same index, then compares their checkpoints byte
    /// for byte.
    pub(crate) async fn compare_states(&mut self) -> Result<(), Violation> {
        const TIMEOUT: Duration = Duration::from_secs(90);
        let property = "all servers converge";
        let end = Instant::now() + TIMEOUT;
        loop {
            if Instant::now() > end {
                return Err(Violation::new(property, self.describe()));
            }
            sleep(Duration::from_millis(200)).await;
            let Some(index) = self.converged_index() else {
                self.reconcile_members().await;
                continue;
            };
            let mut states = Vec::new();
            for host in &self.slots {
                let Some(handle) = &host.handle else { continue };
                if let Err(error) = handle.server.consensus().checkpoint().await {
                    return Err(Violation::new(
                        property,
                        format!("server {} cannot write a checkpoint: {error}", host.number),
                    ));
                }
                let prefix = format!("checkpoint-{index:016x}-");
                let names = host.storage.attach().list().unwrap_or_default();
                let name = names.iter().find(|name| name.starts_with(&prefix));
                states.extend(name.and_then(|name| host.storage.read(name)));
            }
            if states.len() < self.slots.len() || self.converged_index() != Some(index) {
                continue;
            }
            let differing = states.iter().position(|state| *state != states[0]);
            return match differing {
                None => Ok(()),
                Some(other) => Err(Violation::new(
                    "all servers hold byte-identical state",
                    format!("servers 0 and {other} differ at index {index}"),
                )),
            };
        }
    }

    pub(crate) fn describe(&self) -> String {
        let describe = |host: &Slot| match &host.handle {
            Some(handle) => format!("server {}: {:?}\n", host.number, handle.server.status()),
            None => format!("server {}: down\n", host.number),
        };
        self.slots.iter().map(describe).collect()
    }

    /// Shuts all servers down gracefully.
    pub(crate) async fn end(&mut self) {
        for host in &mut self.slots {
            self.network.disconnect(host.number);
            if let Some(site) = &mut self.site {
                site.disconnect(host.number, Network::disconnect);
            }
            self.world.with(|state| state.handles.remove(&host.number));
            if let Some(handle) = host.handle.take() {
                handle.exit.fire();
                handle.server.shutdown().await;
            }
        }
    }
}

impl Slot {
    fn new(number: usize, started_at: Instant, rng: &mut ChaCha8Rng, world: &World) -> Self {
        let drift = 1.0 + rng.random_range(-DRIFT_MAX..=DRIFT_MAX);
        let offset_ms = AtomicI64::new(rng.random_range(-3_000..3_000));
        let seed = rng.random();
        Self {
            number,
            name: format!("server-{number}"),
            storage: Storage::new(&format!("disk {number}"), seed, world.trace.clone()),
            journal: Storage::new(&format!("journal {number}"), !seed, world.trace.clone()),
            memory_bytes: None,
            wall: Arc::new(SkewedClock { started_at, offset_ms, drift }),
            drift,
            id: rng.random(),
            incarnation: 0,
            gossip: None,
            handle: None,
            is_degraded: false,
            synced: 0,
        }
    }

    fn node_id(&self) -> String {
        model::Uuid::from_u64_pair(self.id, self.id).to_string()
    }

    pub(crate) fn peer(&self) -> Peer {
        Peer { id: self.id, address: address(self.number), name: self.name.clone() }
    }
}

/// Returns the settings of a server of `dc1` without ACLs, history or an authority.
pub(crate) fn plain_config(slot: usize, name: &str, seed: u64) -> server::Config {
    let ip = pool_address(slot).ip();
    server::Config {
        trust: server::TrustConfig::default(),
        datacenter: "dc1".to_owned(),
        node_name: name.to_owned(),
        advertise_address: ip,
        advertise_address_wan: ip,
        server_port: 8300,
        acl: server::Acl::default(),
        session_ttl_min: Duration::from_secs(1),
        rpc_hold_timeout: server::Config::RPC_HOLD_TIMEOUT,
        scratch_dir: std::env::temp_dir(),
        history: server::HistoryConfig::default(),
        kv_replication: Vec::new(),
        backup: server::BackupConfig::default(),
        autopilot: model::AutopilotConfig::default(),
        level: FeatureLevel::NEWEST,
        is_cleanup_explicit: false,
        voters: None,
        zone: String::new(),
        awaited_takeover: None,
        compress_threads: 1,
        in_place: None,
        is_dev: false,
        capacity: server::CapacityConfig::default(),
        snapshot_execution: SnapshotExecution::InPlace,
        step_rows_max: step_rows_max(slot),
        seed: Some(seed),
    }
}

/// Returns the row budget of a server. Simulated states are small, so every second server gets a budget that they exceed.
pub(crate) fn step_rows_max(slot: usize) -> usize {
    if slot.is_multiple_of(2) { server::Config::STEP_ROWS_MAX } else { 3 }
}
