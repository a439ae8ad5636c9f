//! Simulation of a cluster from a seed, with crashes, torn writes, failing and hanging disks, bit flips, lost files and
//! disks, partitions, pauses, clock drift, mixed multipliers and membership changes. It is checked continuously and at the end.
//!
//! The harness acts as operator: a server whose directory was damaged or lost comes back empty, as a new member that
//! replaces the old one. At most one server at a time has lost acknowledged entries, since Raft can't tolerate more.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use locks::Mutex;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use super::operator::{MembershipJob, Operator};
use super::{AgreementChecker, DiskFault, ListMachine, SimNetwork, Storage, Trace};
use crate::peer::{NodeId, Peer};
use crate::{Config, Consensus, FastFailover, ProposeError, StartError, State};

/// Statistics of a simulation.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// Hash of all events, the same for every run of a seed.
    pub hash: u64,
    /// Events.
    pub events: u64,
    /// Acknowledged commands.
    pub acknowledged: u64,
    /// Checked reads, under a lease or after a barrier.
    pub reads: u64,
    /// Crashes of servers, each followed by a restart.
    pub crashes: u64,
    /// Starts of a server that had lost the tail of its log.
    pub lost_tails: u64,
    /// Servers with a checkpoint at the end.
    pub checkpoints: u64,
    /// Disks whose syncs hung for a while.
    pub stalls: u64,
    /// Pauses of servers.
    pub pauses: u64,
    /// Bits flipped in the directories of stopped servers.
    pub flips: u64,
    /// Servers that lost their directory, or had it damaged, and were replaced.
    pub replacements: u64,
    /// Completed jobs of the operator: membership changes and leadership transfers.
    pub changes: u64,
}

impl Report {
    /// Adds the counters of another simulation.
    pub fn add(&mut self, other: &Self) {
        self.events += other.events;
        self.acknowledged += other.acknowledged;
        self.reads += other.reads;
        self.crashes += other.crashes;
        self.lost_tails += other.lost_tails;
        self.checkpoints += other.checkpoints;
        self.stalls += other.stalls;
        self.pauses += other.pauses;
        self.flips += other.flips;
        self.replacements += other.replacements;
        self.changes += other.changes;
    }
}

/// A violated guarantee.
#[derive(Clone, Debug, thiserror::Error)]
#[error("seed {seed} with {servers} servers: {what}")]
pub struct Violation {
    /// The seed that reproduces it.
    pub seed: u64,
    /// The number of servers that reproduces it.
    pub servers: usize,
    /// Description of the violation.
    pub what: String,
}

/// Simulated time with faults.
const FAULT_DURATION: Duration = Duration::from_secs(8);

/// Maximum number of servers that join during the simulation.
const EXTRA_SERVERS_MAX: usize = 2;

/// Election timeouts after the last fault within which there must be a leader.
const LEADER_TIMEOUTS: u32 = 10;

/// Maximum election timeout of a server whose clock doesn't drift.
const ELECTION_TIMEOUT_MAX: Duration = Duration::from_millis(400);

/// One seed in this many gives each server one of these timings at each start: a `raft_multiplier`, and whether it is unset.
const MIXED_EVERY: u64 = 4;
const MIXED_TIMINGS: [(u32, bool); 8] = [
    (1, false),
    (1, false),
    (1, false),
    (1, false),
    (2, false),
    (5, false),
    (5, true),
    (10, false),
];

/// The factor for these timings, which makes the quickest similar to that of the other seeds.
const MIXED_SCALE: f64 = 0.5;

/// Maximum time until the cluster has recovered after it has a leader.
const RECOVERY_MAX: Duration = Duration::from_secs(60);

/// Number of concurrent clients.
const CLIENTS: u64 = 3;

/// Time after which a client gives up a request and tries another server.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Simulates a cluster and checks its guarantees: no acknowledged command is lost, and all servers agree on all entries.
pub fn run(seed: u64, servers: usize) -> Result<Report, Violation> {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    let violation = |what: String| Violation { seed, servers, what };
    let runtime = runtime.map_err(|error| violation(error.to_string()))?;
    runtime.block_on(simulate(seed, servers)).map_err(violation)
}

type Outcome<T> = Result<T, String>;

struct Cluster {
    rng: ChaCha8Rng,
    /// Draws the timings if they are mixed, so that the other draws of a seed don't depend on that.
    timings: Option<ChaCha8Rng>,
    network: SimNetwork,
    checker: AgreementChecker,
    trace: Trace,
    operator: Operator,
    servers: Vec<Server>,
    next_id: NodeId,
    report: Report,
}

struct Server {
    id: NodeId,
    storage: Storage,
    machine: ListMachine,
    consensus: Option<Consensus>,
    /// Rate of its clock, 1 without drift.
    clock_rate: f64,
    /// Its maximum election timeout if the timings are mixed.
    mixed_timeout: Option<Duration>,
    /// Whether its directory was damaged, so that it may refuse to start.
    is_corrupted: bool,
}

/// Shared state of the clients: the running servers and the acknowledged commands.
#[derive(Clone, Default)]
pub(super) struct Clients {
    state: Arc<Mutex<ClientsState>>,
}

#[derive(Default)]
struct ClientsState {
    live: BTreeMap<NodeId, (Consensus, ListMachine)>,
    acknowledged: BTreeMap<u64, Bytes>,
    stale_read: Option<String>,
    reads: u64,
    is_stopping: bool,
}

impl Clients {
    /// Returns a running server that considers itself leader.
    pub(super) fn leader(&self) -> Option<Consensus> {
        self.with(|state| {
            let mut servers = state.live.values().map(|(consensus, _)| consensus);
            let leads = |consensus: &&Consensus| consensus.leadership().borrow().is_leader;
            servers.find(leads).cloned()
        })
    }

    fn with<T>(&self, access: impl FnOnce(&mut ClientsState) -> T) -> T {
        access(&mut self.state.lock())
    }

    /// Returns the index of the last acknowledged entry.
    fn newest(&self) -> u64 {
        self.with(|state| state.acknowledged.keys().next_back().copied().unwrap_or(0))
    }

    fn check_read(&self, server: &Consensus, machine: &ListMachine, expected: u64, kind: &str) {
        let applied = machine.applied();
        self.with(|state| {
            state.reads += 1;
            if applied < expected {
                state.stale_read.get_or_insert(format!(
                    "server {} reads entry {applied} under its {kind}, but {expected} was acknowledged",
                    server.id()
                ));
            }
        });
    }

    /// Checks that a leader with a lease has applied all acknowledged entries.
    fn read_with_lease(&self, server: &Consensus, machine: &ListMachine) {
        if server.has_lease() {
            self.check_read(server, machine, self.newest(), "lease");
        }
    }

    /// Checks that a server has applied all entries after a read barrier that were acknowledged before it.
    async fn read(&self, server: &Consensus, machine: &ListMachine) {
        let expected = self.newest();
        if let Ok(Ok(())) = timeout(CLIENT_TIMEOUT, server.read_barrier()).await {
            self.check_read(server, machine, expected, "barrier");
        }
    }

    async fn run(self, number: u64, trace: Trace, mut rng: ChaCha8Rng) {
        let mut count = 0_u64;
        let mut hint = None;
        loop {
            sleep(Duration::from_millis(rng.random_range(1..60))).await;
            let choice = rng.random::<u64>();
            let server = self.with(|state| {
                let hinted = hint.take().and_then(|id| state.live.get(&id));
                let any = || {
                    state
                        .live
                        .values()
                        .nth(usize::try_from(choice % state.live.len().max(1) as u64).ok()?)
                };
                (!state.is_stopping).then(|| hinted.or_else(any).cloned())
            });
            let Some(server) = server else { return };
            let Some(server) = server else { continue };
            let (server, machine) = server;
            self.read_with_lease(&server, &machine);
            if rng.random_bool(0.2) {
                self.read(&server, &machine).await;
                continue;
            }
            count += 1;
            let length = rng.random_range(8..600);
            let mut command = vec![0; length];
            rng.fill(&mut command[..]);
            command[..8].copy_from_slice(&(number << 32 | count).to_le_bytes());
            let command = Bytes::from(command);
            match timeout(CLIENT_TIMEOUT, server.propose(command.clone())).await {
                Ok(Ok(proposed)) => {
                    trace.event("acknowledged", &[&proposed.index.to_le_bytes(), &command]);
                    self.with(|state| state.acknowledged.insert(proposed.index, command));
                    // The clients of a replaced leader wait for their writes there, and would seldom read in time.
                    for (server, machine) in self.with(|state| state.live.clone()).values() {
                        self.read_with_lease(server, machine);
                    }
                }
                Ok(Err(ProposeError::NotLeader { leader })) => {
                    hint = leader.map(|leader| leader.id)
                }
                Ok(Err(error)) => trace.event("refused", &[error.to_string().as_bytes()]),
                Err(_) => trace.event("impatient", &[]),
            }
        }
    }
}

async fn simulate(seed: u64, servers: usize) -> Outcome<Report> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let trace = Trace::begin();
    let network = SimNetwork::new(rng.random(), trace.clone());
    let checker = AgreementChecker::new(trace.clone());
    let clients = Clients::default();
    let operator = Operator::new(clients.clone(), trace.clone());
    let next_id = servers as NodeId + 1;
    let mut cluster = Cluster {
        servers: Vec::new(),
        rng,
        timings: seed.is_multiple_of(MIXED_EVERY).then(|| ChaCha8Rng::seed_from_u64(!seed)),
        network,
        checker,
        trace: trace.clone(),
        operator: operator.clone(),
        next_id,
        report: Report::default(),
    };
    for id in 1..next_id {
        let server = cluster.server(id);
        cluster.servers.push(server);
    }
    for index in 0..cluster.servers.len() {
        cluster.start(index, &clients).await?;
    }
    let voters: Vec<Peer> = cluster.servers.iter().map(|server| peer(server.id)).collect();
    if let Some(first) = &cluster.servers[0].consensus {
        first.bootstrap(voters).await.map_err(|error| format!("bootstrap: {error}"))?;
    }
    let mut proposers = JoinSet::new();
    for number in 0..CLIENTS {
        let rng = ChaCha8Rng::seed_from_u64(cluster.rng.random());
        proposers.spawn(clients.clone().run(number, trace.clone(), rng));
    }
    let mut operations = JoinSet::new();
    operations.spawn(operator.clone().run());
    cluster.inject_faults(&clients).await?;
    cluster.network.heal();
    for index in 0..cluster.servers.len() {
        cluster.servers[index].storage.set_fault(DiskFault::None);
        let has_failed = cluster.servers[index]
            .consensus
            .as_ref()
            .is_none_or(|consensus| consensus.status().state == State::Stopped);
        if has_failed {
            cluster.crash(index, &clients).await;
            cluster.start(index, &clients).await?;
        }
    }
    let slowest = cluster.servers.iter().filter_map(|server| server.mixed_timeout).max();
    let elected = timeout(slowest.unwrap_or(ELECTION_TIMEOUT_MAX) * LEADER_TIMEOUTS, async {
        while clients.leader().is_none() {
            sleep(Duration::from_millis(1)).await;
        }
    });
    if elected.await.is_err() {
        return Err(format!(
            "no leader ten election timeouts after the last fault: {}",
            cluster.describe()
        ));
    }
    clients.with(|state| state.is_stopping = true);
    while proposers.join_next().await.is_some() {}
    timeout(RECOVERY_MAX, cluster.wait_settled(&clients))
        .await
        .map_err(|_| format!("the cluster does not recover: {}", cluster.describe()))?;
    operator.end();
    while operations.join_next().await.is_some() {}
    cluster.report.changes = operator.done();
    if let Some(violation) = cluster.checker.violation() {
        return Err(violation);
    }
    if let Some(stale) = clients.with(|state| state.stale_read.take()) {
        return Err(stale);
    }
    cluster.report.reads = clients.with(|state| state.reads);
    let acknowledged = clients.with(|state| std::mem::take(&mut state.acknowledged));
    cluster.check(&acknowledged, &clients)?;
    cluster.report.acknowledged = acknowledged.len() as u64;
    for index in 0..cluster.servers.len() {
        let server = &mut cluster.servers[index];
        cluster.network.disconnect(server.id);
        if let Some(consensus) = server.consensus.take() {
            cluster.report.checkpoints += u64::from(consensus.status().last_checkpoint_index > 0);
            clients.with(|state| state.live.remove(&server.id));
            consensus.shutdown().await;
        }
    }
    (cluster.report.hash, cluster.report.events) = trace.hash();
    Ok(cluster.report)
}

pub(super) fn peer(id: NodeId) -> Peer {
    Peer { id, address: format!("10.0.0.{id}:8300"), name: format!("server-{id}") }
}

impl Cluster {
    fn server(&mut self, id: NodeId) -> Server {
        Server {
            id,
            storage: Storage::new(&format!("disk {id}"), self.rng.random(), self.trace.clone()),
            machine: ListMachine::new(),
            consensus: None,
            clock_rate: self.rng.random_range(0.99..1.01),
            mixed_timeout: None,
            is_corrupted: false,
        }
    }

    /// Returns the configuration of a server. All durations in the log derive from it, so scaling them simulates clock drift.
    fn config(&mut self, id: NodeId, clock_rate: f64) -> Config {
        let config = Config {
            id,
            address: peer(id).address,
            name: peer(id).name,
            heartbeat_interval: Duration::from_millis(50).mul_f64(clock_rate),
            election_timeout_min: Duration::from_millis(200).mul_f64(clock_rate),
            election_timeout_max: ELECTION_TIMEOUT_MAX.mul_f64(clock_rate),
            // Servers with and without it take part in one cluster.
            fast_failover: self.rng.random_bool(0.8).then(|| FastFailover {
                lease: Duration::from_millis(60).mul_f64(clock_rate),
                silence: Duration::from_millis(100).mul_f64(clock_rate),
            }),
            checkpoint_entries: 32,
            trailing_entries: 8,
            first_segment_bytes: 8 << 10,
            segment_bytes: 8 << 10,
            cache_bytes: 4 << 10,
            seed: self.rng.random(),
            ..Config::default()
        };
        let Some(timings) = &mut self.timings else { return config };
        let (multiplier, is_unset) = MIXED_TIMINGS[timings.random_range(0..MIXED_TIMINGS.len())];
        let timed = Config::timed(multiplier, is_unset);
        let scaled = |time: Duration| time.mul_f64(MIXED_SCALE * clock_rate);
        Config {
            heartbeat_interval: scaled(timed.heartbeat_interval),
            election_timeout_min: scaled(timed.election_timeout_min),
            election_timeout_max: scaled(timed.election_timeout_max),
            lease_max: timed.lease_max.map(scaled),
            fast_failover: timed.fast_failover.map(|FastFailover { lease, silence }| {
                FastFailover { lease: scaled(lease), silence: scaled(silence) }
            }),
            ..config
        }
    }

    async fn start(&mut self, index: usize, clients: &Clients) -> Outcome<()> {
        let id = self.servers[index].id;
        let config = self.config(id, self.servers[index].clock_rate);
        let transport = Arc::new(self.network.transport(id));
        let machine = ListMachine::with_checker(self.checker.clone());
        let server = &mut self.servers[index];
        server.machine = machine.clone();
        server.mixed_timeout = self.timings.is_some().then_some(config.election_timeout_max);
        let disk = Arc::new(server.storage.attach());
        let started = Consensus::start(config, disk, Box::new(machine), transport).await;
        let consensus = match started {
            Ok(consensus) => consensus,
            Err(
                StartError::Damaged { .. }
                | StartError::Missing { .. }
                // A flipped bit may result in a later format version.
                | StartError::NewerFormat { .. },
            ) if server.is_corrupted => {
                // The remedy in the error message: start empty, as a new member.
                self.replace_disk(index);
                return Box::pin(self.start(index, clients)).await;
            }
            Err(error) => return Err(format!("server {id} cannot start: {error}")),
        };
        // The damage was harmless, or it was detected as a lost tail.
        server.is_corrupted = false;
        self.report.lost_tails += u64::from(consensus.status().tail_lost);
        self.network.connect(&consensus);
        clients.with(|state| state.live.insert(id, (consensus.clone(), server.machine.clone())));
        server.consensus = Some(consensus);
        Ok(())
    }

    /// Returns whether all other servers have complete logs.
    fn others_are_intact(&self, index: usize) -> bool {
        let is_intact = |server: &Server| {
            !server.is_corrupted
                && server.consensus.as_ref().is_some_and(|consensus| !consensus.status().tail_lost)
        };
        let mut others = self.servers.iter().enumerate();
        self.operator.is_idle() && others.all(|(other, server)| other == index || is_intact(server))
    }

    /// Replaces the disk of a server by an empty one. The server comes back with a new id and replaces its old member.
    fn replace_disk(&mut self, index: usize) {
        let id = self.next_id;
        self.next_id += 1;
        let new = self.server(id);
        let old = std::mem::replace(&mut self.servers[index], new);
        self.report.replacements += 1;
        self.operator.submit(MembershipJob::Replace { old: old.id, new: id });
    }

    async fn crash(&mut self, index: usize, clients: &Clients) {
        // If two servers lose the tails of their logs at once, there may be no majority left with all acknowledged entries.
        let others_are_whole = self.others_are_intact(index);
        let has_peers = self.servers.len() > 1;
        let corrupts = self.rng.random_bool(0.3);
        let is_killed = self.rng.random_bool(0.25);
        let server = &mut self.servers[index];
        if is_killed {
            // Unsynced writes survive until a power loss.
            server.storage.kill();
        } else {
            server.storage.crash(true);
        }
        if !is_killed && others_are_whole && has_peers && corrupts {
            server.storage.damage_newest_record();
        }
        self.network.disconnect(server.id);
        clients.with(|state| state.live.remove(&server.id));
        if let Some(consensus) = server.consensus.take() {
            consensus.shutdown().await;
        }
        self.report.crashes += 1;
    }

    /// Injects random faults for [`FAULT_DURATION`].
    async fn inject_faults(&mut self, clients: &Clients) -> Outcome<()> {
        let end = Instant::now() + FAULT_DURATION;
        let mut down: Vec<(usize, Instant)> = Vec::new();
        if self.timings.is_some() {
            // Only the first leader is often slower than its followers, since the quickest server wins most elections.
            sleep(ELECTION_TIMEOUT_MAX).await;
            self.isolate(0);
            sleep(ELECTION_TIMEOUT_MAX * 3).await;
        }
        while Instant::now() < end {
            sleep(Duration::from_millis(self.rng.random_range(20..300))).await;
            let now = Instant::now();
            while let Some(due) = down.iter().position(|(_, until)| *until <= now) {
                let (index, _) = down.remove(due);
                self.crash_if_up(index, clients).await;
                self.start(index, clients).await?;
            }
            let index = self.rng.random_range(0..self.servers.len());
            let back = now + Duration::from_millis(self.rng.random_range(10..900));
            let is_up = self.servers[index].consensus.is_some()
                && down.iter().all(|(other, _)| *other != index);
            match self.rng.random_range(0..20) {
                0..=3 if is_up => {
                    self.crash(index, clients).await;
                    self.damage_disk(index);
                    down.push((index, back));
                }
                4 if is_up => {
                    let fault = if self.rng.random_bool(0.5) {
                        DiskFault::SyncFails
                    } else {
                        DiskFault::Full
                    };
                    self.servers[index].storage.set_fault(fault);
                    down.push((index, back));
                }
                5 => self.isolate(index),
                6 => self.split(),
                7 => {
                    let loss = self.rng.random_range(0.0..0.2);
                    let repetition = self.rng.random_range(0.0..0.1);
                    let delay = Duration::from_millis(self.rng.random_range(1..80));
                    self.network.set_quality(loss, repetition, delay);
                }
                8 => {
                    let delay = Duration::from_millis(self.rng.random_range(0..20));
                    self.servers[index].storage.set_sync_delay_max(delay);
                }
                9 if is_up => {
                    if let Some(consensus) = &self.servers[index].consensus {
                        // It may fail because of a disk fault. The state after the next start is checked.
                        let _ = timeout(CLIENT_TIMEOUT, consensus.checkpoint()).await;
                    }
                }
                10 | 11 if is_up => self.stall(index),
                12 if is_up => {
                    let length = Duration::from_millis(self.rng.random_range(50..3000));
                    self.network.pause(self.servers[index].id, length);
                    self.report.pauses += 1;
                    if self.rng.random_bool(0.5) {
                        self.stall(index);
                    }
                }
                13 | 14 => self.change_members(clients).await?,
                _ => {
                    self.network.heal();
                    for server in &self.servers {
                        server.storage.unstall();
                    }
                }
            }
        }
        for (index, _) in down {
            self.crash_if_up(index, clients).await;
            self.start(index, clients).await?;
        }
        Ok(())
    }

    async fn crash_if_up(&mut self, index: usize, clients: &Clients) {
        if self.servers[index].consensus.is_some() {
            self.crash(index, clients).await;
        }
    }

    fn stall(&mut self, index: usize) {
        self.servers[index].storage.stall();
        self.report.stalls += 1;
    }

    /// Damages the disk of a stopped server at random, if all other servers are intact.
    fn damage_disk(&mut self, index: usize) {
        if self.servers.len() < 3
            || !self.others_are_intact(index)
            || self.servers[index].is_corrupted
        {
            return;
        }
        match self.rng.random_range(0..10) {
            0 => self.replace_disk(index),
            1 | 2 => {
                let server = &mut self.servers[index];
                server.is_corrupted = server.storage.flip_random_bit();
                self.report.flips += u64::from(server.is_corrupted);
            }
            // The server must not start without entries that it acknowledged.
            3 => {
                let server = &mut self.servers[index];
                server.is_corrupted = server.storage.remove_newest_segment();
            }
            _ => {}
        }
    }

    /// Submits a random membership change, if all members are intact.
    async fn change_members(&mut self, clients: &Clients) -> Outcome<()> {
        let first = self.servers[0].id;
        if self.servers.len() < 3 || !self.others_are_intact(usize::MAX) {
            return Ok(());
        }
        let Some(leader) = clients.leader() else {
            return Ok(());
        };
        let voters = leader.status().voters;
        let voter = voters.get(self.rng.random_range(0..voters.len().max(1)));
        let id = voter.map_or(first, |voter| voter.id);
        match self.rng.random_range(0..4) {
            0 if self.servers.len() < 3 + EXTRA_SERVERS_MAX => {
                let id = self.next_id;
                self.next_id += 1;
                let server = self.server(id);
                self.servers.push(server);
                self.start(self.servers.len() - 1, clients).await?;
                self.operator.submit(MembershipJob::Add { id });
            }
            1 if voters.len() > 3 => self.operator.submit(MembershipJob::Remove { id }),
            2 => self.operator.submit(MembershipJob::Transfer { to: Some(id) }),
            3 => self.operator.submit(MembershipJob::Transfer { to: None }),
            _ => {}
        }
        Ok(())
    }

    /// Cuts random links, each in one direction.
    fn split(&mut self) {
        for from in &self.servers {
            for to in &self.servers {
                if self.rng.random_bool(0.3) {
                    self.network.cut(from.id, to.id);
                }
            }
        }
    }

    fn isolate(&mut self, index: usize) {
        let id = self.servers[index].id;
        let (inbound, outbound) = (self.rng.random_bool(0.8), self.rng.random_bool(0.8));
        for other in &self.servers {
            if inbound {
                self.network.cut(other.id, id);
            }
            if outbound {
                self.network.cut(id, other.id);
            }
        }
    }

    /// Returns the servers that are voters according to the leader.
    fn members(&self, clients: &Clients) -> Vec<&Server> {
        let Some(leader) = clients.leader() else {
            return Vec::new();
        };
        let voters = leader.status().voters;
        let is_member = |server: &&Server| voters.iter().any(|voter| voter.id == server.id);
        let found: Vec<&Server> = self.servers.iter().filter(is_member).collect();
        // A voter without a server has lost its disk and must be replaced first.
        if found.len() == voters.len() { found } else { Vec::new() }
    }

    /// Returns when all jobs of the operator are done and a write has reached all members.
    async fn wait_settled(&self, clients: &Clients) {
        loop {
            sleep(Duration::from_millis(50)).await;
            if !self.operator.is_idle() {
                continue;
            }
            let Some(leader) = clients.leader() else {
                continue;
            };
            let command = Bytes::from_static(b"the end");
            let Ok(Ok(proposed)) = timeout(CLIENT_TIMEOUT, leader.propose(command)).await else {
                continue;
            };
            let members = self.members(clients);
            let is_intact = |server: &&Server| {
                let whole = server.consensus.as_ref();
                whole.is_some_and(|consensus| !consensus.status().tail_lost)
                    && server.machine.applied() >= proposed.index
            };
            for _ in 0..100 {
                if !members.is_empty() && members.iter().all(is_intact) {
                    return;
                }
                sleep(Duration::from_millis(10)).await;
            }
        }
    }

    fn check(&self, acknowledged: &BTreeMap<u64, Bytes>, clients: &Clients) -> Outcome<()> {
        let members = self.members(clients);
        let Some(first) = members.first() else {
            return Err(String::from("no leader at the end"));
        };
        let reference = first.machine.commands();
        for server in &members {
            let commands: BTreeMap<u64, Bytes> =
                server.machine.commands().iter().cloned().collect();
            for (index, command) in acknowledged {
                if commands.get(index) != Some(command) {
                    return Err(format!(
                        "server {} has lost the acknowledged entry {index}",
                        server.id
                    ));
                }
            }
            // Commands that arrived in a checkpoint were never applied here, and must agree as well.
            let shared = reference.len().min(commands.len());
            if reference
                .iter()
                .take(shared)
                .any(|(index, command)| commands.get(index) != Some(command))
            {
                return Err(format!("server {} differs from server {}", server.id, first.id));
            }
        }
        Ok(())
    }

    fn describe(&self) -> String {
        let describe = |server: &Server| match &server.consensus {
            Some(consensus) => format!("{}: {:?}; ", server.id, consensus.status()),
            None => format!("{}: down; ", server.id),
        };
        self.servers.iter().map(describe).collect()
    }
}
