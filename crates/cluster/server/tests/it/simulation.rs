//! Seeded simulation of servers under writes, restores and crashes.
//!
//! `SIM_SEEDS=from..to` selects the seeds. A failure prints the seed that reproduces it.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::sim::{DiskFault, SimNetwork, Storage, Trace};
use consensus::{NodeId, Peer};
use locks::Mutex;
use model::{CommandResponse, Error, Index, KvList, Text};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use rpc::{Cluster, Consistency, ReadOptions, RestoreOptions, WriteOptions};
use server::{BootstrapMode, Dependencies, Server, SnapshotExecution, WallClock};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};

use crate::rpc_network::RpcNetwork;
use crate::servers::{address, log_config, peer};
use crate::setup::{self, set, stream};

/// How long faults are injected, in simulated time.
const FAULT_DURATION: Duration = Duration::from_secs(4);

/// How long the servers may take to recover afterwards.
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// How long a client waits for an answer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);

/// The number of concurrent writers.
const WRITERS: u64 = 3;

/// Generations of state that are restored, and the keys that each of them has.
const GENERATIONS: usize = 3;
const GENERATION_KEYS: usize = 40;

/// A wall clock with a random offset on each reading.
struct SkewedClock {
    begun: Instant,
    rng: Mutex<StdRng>,
}

impl WallClock for SkewedClock {
    fn now_ms(&self) -> u64 {
        let off = self.rng.lock().random_range(0..5_000);
        1_700_000_000_000 + u64::try_from(self.begun.elapsed().as_millis()).unwrap() + off
    }
}

struct Host {
    id: NodeId,
    storage: Storage,
    server: Option<Server>,
}

/// The state that the clients share, including their history.
#[derive(Default)]
struct World {
    clusters: BTreeMap<NodeId, Cluster>,
    /// The number of server starts so far, which numbers each server's incarnation.
    starts: u64,
    incarnations: BTreeMap<NodeId, u64>,
    writes: Vec<Write>,
    /// When each restore began and ended; one whose outcome is unknown may still happen later.
    restores: Vec<(Instant, Instant)>,
    restored: u64,
    is_stopping: bool,
}

/// A write that was acknowledged.
struct Write {
    key: String,
    count: u64,
    started: Instant,
    ended: Instant,
}

type Shared = Arc<Mutex<World>>;

/// The summary of one run.
#[derive(Debug, Default, PartialEq, Eq)]
struct Report {
    hash: (u64, u64),
    acknowledged: usize,
    restored: u64,
    crashes: u64,
}

fn run(seed: u64, servers: u64) -> Report {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .unwrap();
    runtime.block_on(Box::pin(simulate(seed, servers)))
}

struct Simulation {
    label: String,
    rng: StdRng,
    trace: Trace,
    network: SimNetwork,
    rpc_network: RpcNetwork,
    begun: Instant,
    hosts: Vec<Host>,
    world: Shared,
    crashes: u64,
}

async fn simulate(seed: u64, servers: u64) -> Report {
    let mut rng = StdRng::seed_from_u64(seed);
    let trace = Trace::begin();
    let hosts = (1..=servers).map(|id| Host {
        id,
        storage: Storage::new(&format!("disk {id}"), rng.random(), trace.clone()),
        server: None,
    });
    let hosts = hosts.collect();
    let mut simulation = Simulation {
        label: format!("seed {seed}, {servers} servers"),
        network: SimNetwork::new(rng.random(), trace.clone()),
        rpc_network: RpcNetwork::new(rng.random()),
        rng,
        trace,
        begun: Instant::now(),
        hosts,
        world: Shared::default(),
        crashes: 0,
    };
    for host in 0..simulation.hosts.len() {
        simulation.start(host).await;
    }
    let voters: Vec<Peer> = simulation.hosts.iter().map(|host| peer(host.id)).collect();
    simulation.hosts[0].server.as_ref().unwrap().consensus().bootstrap(voters).await.unwrap();

    let mut clients = JoinSet::new();
    for number in 0..WRITERS {
        clients.spawn(run_writer(
            number,
            Arc::clone(&simulation.world),
            StdRng::seed_from_u64(simulation.rng.random()),
        ));
    }
    clients.spawn(run_restorer(
        Arc::clone(&simulation.world),
        StdRng::seed_from_u64(simulation.rng.random()),
    ));
    for host in &simulation.hosts {
        let label = simulation.label.clone();
        let rng = StdRng::seed_from_u64(simulation.rng.random());
        clients.spawn(run_reader(host.id, label, Arc::clone(&simulation.world), rng));
    }
    simulation.inject_faults().await;
    simulation.end_faults().await;
    simulation.world.lock().is_stopping = true;
    while let Some(ended) = clients.join_next().await {
        ended.unwrap_or_else(|error| panic!("{}: {error}", simulation.label));
    }
    let settled = timeout(RECOVERY_MAX, simulation.settle()).await;
    let Ok(state) = settled else {
        panic!("{}: the servers do not recover: {}", simulation.label, simulation.describe())
    };
    simulation.check(&state);
    simulation.end().await
}

impl Simulation {
    async fn start(&mut self, host: usize) {
        let id = self.hosts[host].id;
        let log = consensus::Config { seed: self.rng.random(), ..log_config(id) };
        let config = server::Config {
            seed: Some(self.rng.random()),
            snapshot_execution: SnapshotExecution::InPlace,
            step_rows_max: server::Config::STEP_ROWS_MAX,
            level: rpc::FeatureLevel::NEWEST,
            rpc_hold_timeout: Duration::from_millis(100),
            ..setup::config(&peer(id).name)
        };
        let clock = SkewedClock {
            begun: self.begun,
            rng: Mutex::new(StdRng::seed_from_u64(self.rng.random())),
        };
        let dependencies = Dependencies {
            disk: Arc::new(self.hosts[host].storage.attach()),
            history_disk: None,
            transport: Arc::new(self.network.transport(id)),
            calls: Arc::new(self.rpc_network.client(address(id))),
            clock: Arc::new(clock),
            gossip: None,
            wan: None,
        };
        let server = Server::start(config, log, dependencies, BootstrapMode::Join)
            .await
            .unwrap_or_else(|error| panic!("{}: server {id} cannot start: {error}", self.label));
        self.network.connect(server.consensus());
        self.rpc_network.connect(address(id), server.serve());
        let mut world = self.world.lock();
        world.starts += 1;
        let incarnation = world.starts;
        world.incarnations.insert(id, incarnation);
        world.clusters.insert(id, server.cluster());
        drop(world);
        self.hosts[host].server = Some(server);
    }

    async fn crash(&mut self, host: usize) {
        // If several servers lose their log tails at once, no quorum may hold the committed
        // entries.
        let others_are_whole = self.hosts.iter().enumerate().all(|(other, at)| {
            other == host
                || at.server.as_ref().is_some_and(|server| !server.consensus().status().tail_lost)
        });
        let Host { id, storage, server } = &mut self.hosts[host];
        storage.crash(others_are_whole);
        self.network.disconnect(*id);
        self.rpc_network.disconnect(address(*id));
        self.world.lock().clusters.remove(id);
        if let Some(server) = server.take() {
            server.shutdown().await;
        }
        self.crashes += 1;
    }

    async fn inject_faults(&mut self) {
        let end = Instant::now() + FAULT_DURATION;
        while Instant::now() < end {
            sleep(Duration::from_millis(self.rng.random_range(30..300))).await;
            let host = self.rng.random_range(0..self.hosts.len());
            match self.rng.random_range(0..8) {
                0..=2 => {
                    self.crash(host).await;
                    sleep(Duration::from_millis(self.rng.random_range(1..300))).await;
                    self.start(host).await;
                }
                3 => {
                    let id = self.hosts[host].id;
                    for other in &self.hosts {
                        self.network.cut(other.id, id);
                        self.network.cut(id, other.id);
                        self.rpc_network.cut(address(other.id), address(id));
                        self.rpc_network.cut(address(id), address(other.id));
                    }
                }
                4 => {
                    let loss = self.rng.random_range(0.0..0.2);
                    let delay = Duration::from_millis(self.rng.random_range(1..60));
                    self.network.set_quality(loss, 0.05, delay);
                    self.rpc_network.set_quality(loss, delay);
                }
                5 => {
                    let delay = Duration::from_millis(self.rng.random_range(0..20));
                    self.hosts[host].storage.set_sync_delay_max(delay);
                }
                6 => {
                    self.hosts[host].storage.set_fault(DiskFault::SyncFails);
                    sleep(Duration::from_millis(self.rng.random_range(1..100))).await;
                    self.crash(host).await;
                    self.hosts[host].storage.set_fault(DiskFault::None);
                    self.start(host).await;
                }
                _ => self.heal(),
            }
        }
    }

    fn heal(&self) {
        self.network.heal();
        self.rpc_network.heal();
    }

    async fn end_faults(&mut self) {
        self.heal();
        // Let the writers continue, so that some writes follow the last restore.
        sleep(Duration::from_secs(2)).await;
    }

    /// Waits until the servers converge after a final write, and returns their state.
    async fn settle(&self) -> Vec<(Vec<u8>, Vec<u8>)> {
        let clusters: Vec<Cluster> = self.world.lock().clusters.values().cloned().collect();
        loop {
            sleep(Duration::from_millis(50)).await;
            let mut written = false;
            for cluster in &clusters {
                let write = cluster.write(set("the-end", "x"), WriteOptions::default());
                written |= matches!(timeout(REQUEST_TIMEOUT, write).await, Ok(Ok(_)));
            }
            if !written {
                continue;
            }
            sleep(Duration::from_secs(1)).await;
            let mut states = Vec::new();
            for cluster in &clusters {
                let found = everything(cluster).await;
                states.push(
                    found
                        .1
                        .iter()
                        .map(|entry| (entry.key().to_vec(), entry.value().to_vec()))
                        .collect(),
                );
            }
            let first: Vec<(Vec<u8>, Vec<u8>)> = states.swap_remove(0);
            if states.iter().all(|state| *state == first) {
                return first;
            }
        }
    }

    fn check(&self, state: &[(Vec<u8>, Vec<u8>)]) {
        one_generation(&self.label, state);
        let world = self.world.lock();
        let last_restore = world.restores.iter().map(|(_, ended)| *ended).max();
        for write in &world.writes {
            // A concurrent or later restore may have overwritten the write.
            if last_restore.is_some_and(|ended| ended >= write.started) {
                continue;
            }
            let found = state.iter().find(|(key, _)| key == write.key.as_bytes());
            let count = found
                .map_or(0, |(_, value)| String::from_utf8_lossy(value).parse::<u64>().unwrap());
            assert!(
                count >= write.count,
                "{}: {} was acknowledged as {} at {:?} and is {count}",
                self.label,
                write.key,
                write.count,
                write.ended - self.begun
            );
        }
    }

    fn describe(&self) -> String {
        let status = |host: &Host| host.server.as_ref().map(|server| server.consensus().status());
        self.hosts.iter().map(|host| format!("{}: {:?}; ", host.id, status(host))).collect()
    }

    async fn end(mut self) -> Report {
        for host in &mut self.hosts {
            self.network.disconnect(host.id);
            self.rpc_network.disconnect(address(host.id));
            if let Some(server) = host.server.take() {
                server.shutdown().await;
            }
        }
        let world = self.world.lock();
        Report {
            hash: self.trace.hash(),
            acknowledged: world.writes.len(),
            restored: world.restored,
            crashes: self.crashes,
        }
    }
}

/// Asserts that the state holds one complete generation or none.
fn one_generation(label: &str, state: &[(Vec<u8>, Vec<u8>)]) {
    let of_generations: Vec<&(Vec<u8>, Vec<u8>)> =
        state.iter().filter(|(key, _)| key.starts_with(b"gen/")).collect();
    let Some((_, first)) = of_generations.first() else {
        return;
    };
    assert_eq!(of_generations.len(), GENERATION_KEYS, "{label}: part of a restore");
    assert!(of_generations.iter().all(|(_, value)| value == first), "{label}: a mix of restores");
}

async fn everything(cluster: &Cluster) -> (Index, Vec<model::KvEntry>) {
    let options = ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() };
    let found = cluster.read(KvList { prefix: Text::default() }, options).await.unwrap();
    (found.meta.index, found.response)
}

/// Picks a random running server.
fn any(world: &Shared, rng: &mut StdRng) -> Option<Cluster> {
    let draw: usize = rng.random_range(0..64);
    let world = world.lock();
    let count = world.clusters.len().max(1);
    world.clusters.values().nth(draw % count).cloned()
}

fn is_stopping(world: &Shared) -> bool {
    world.lock().is_stopping
}

/// Writes increasing counters to this writer's keys and records the acknowledged writes.
async fn run_writer(number: u64, world: Shared, mut rng: StdRng) {
    for count in 1.. {
        sleep(Duration::from_millis(rng.random_range(1..80))).await;
        if is_stopping(&world) {
            return;
        }
        let Some(cluster) = any(&world, &mut rng) else {
            continue;
        };
        let key = format!("writer/{number}/{}", count % 3);
        let started = Instant::now();
        let write = cluster.write(set(&key, &count.to_string()), WriteOptions::default());
        let answer = timeout(REQUEST_TIMEOUT, write).await;
        if let Ok(Ok(reply)) = answer {
            assert_eq!(reply, CommandResponse::Applied(true));
            world.lock().writes.push(Write { key, count, started, ended: Instant::now() });
        }
        // A write with an unknown outcome may still apply, but its count exceeds all earlier ones.
    }
}

/// Restores random generations until fault injection ends.
async fn run_restorer(world: Shared, mut rng: StdRng) {
    let archives: Vec<Vec<u8>> = (0..GENERATIONS).map(archive).collect();
    let end = Instant::now() + FAULT_DURATION;
    while Instant::now() < end {
        sleep(Duration::from_millis(rng.random_range(100..900))).await;
        let archive = archives[rng.random_range(0..GENERATIONS)].clone();
        let Some(cluster) = any(&world, &mut rng) else {
            continue;
        };
        let started = Instant::now();
        let restore = cluster.restore(RestoreOptions::default(), stream(archive));
        let done = timeout(REQUEST_TIMEOUT, restore).await;
        let mut world = world.lock();
        match done {
            Ok(Ok(_)) => {
                world.restored += 1;
                world.restores.push((started, Instant::now()));
            }
            Ok(Err(Error::NoLeader)) => {}
            // It may have been committed, or may yet be.
            Ok(Err(_)) | Err(_) => {
                world.restores.push((started, Instant::now() + Duration::from_secs(1)))
            }
        }
    }
}

/// Polls one server and asserts that generations never mix and the index never decreases.
async fn run_reader(id: NodeId, label: String, world: Shared, mut rng: StdRng) {
    let mut last = 0;
    let mut last_incarnation = 0;
    while !is_stopping(&world) {
        sleep(Duration::from_millis(rng.random_range(5..60))).await;
        let running = {
            let world = world.lock();
            world.clusters.get(&id).cloned().zip(world.incarnations.get(&id).copied())
        };
        let Some((cluster, incarnation)) = running else {
            continue;
        };
        let (index, entries) = everything(&cluster).await;
        let state: Vec<(Vec<u8>, Vec<u8>)> =
            entries.iter().map(|entry| (entry.key().to_vec(), entry.value().to_vec())).collect();
        one_generation(&label, &state);
        // A server that was started again may be behind where it was.
        assert!(
            index >= last || incarnation != last_incarnation,
            "{label}: server {id} went back from {last} to {index}"
        );
        (last, last_incarnation) = (index, incarnation);
    }
}

/// A snapshot of a generation.
fn archive(generation: usize) -> Vec<u8> {
    // One of them takes several chunks, the others are quick.
    let length = if generation == 0 { 30_000 } else { 300 };
    setup::generation(generation, GENERATION_KEYS, length)
}

/// The seeds that the environment asks for, or a few.
fn seeds() -> std::ops::Range<u64> {
    let Ok(text) = std::env::var("SIM_SEEDS") else {
        return 1..7;
    };
    let bounds =
        text.split_once("..").and_then(|(from, to)| Some(from.parse().ok()?..to.parse().ok()?));
    bounds.unwrap_or_else(|| panic!("SIM_SEEDS must be like 1..1000, not {text:?}"))
}

#[allow(clippy::print_stdout, reason = "a long run says what it saw")]
fn run_seeds(servers: u64) {
    let mut total = Report::default();
    for seed in seeds() {
        let report = run(seed, servers);
        total.acknowledged += report.acknowledged;
        total.restored += report.restored;
        total.crashes += report.crashes;
    }
    println!("{servers} servers: {total:?}");
    assert!(total.acknowledged > 0 && total.restored > 0 && total.crashes > 0);
}

#[test]
fn invariants_hold_with_one_server() {
    run_seeds(1);
}

#[test]
fn invariants_hold_with_three_servers() {
    run_seeds(3);
}

#[test]
fn runs_are_deterministic() {
    for servers in [1, 3] {
        let seed = seeds().start;
        assert_eq!(run(seed, servers), run(seed, servers), "seed {seed}, {servers} servers");
    }
}
