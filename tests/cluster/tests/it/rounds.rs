//! Rounds of random faults: `cargo xtask cluster --rounds N --seed S`.

use std::time::{Duration, Instant};

use cluster::relay::Link;
use cluster::{Clients, Cluster, ClusterConfig, Rng, Workload, env_number, wait_until};

/// A fault to inject.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Fault {
    KillLeader,
    KillFollower,
    KillAll,
    LoseQuorum,
    Pause,
    Wipe,
    Isolate,
    Cut,
    OneWay,
    Lossy,
    Nothing,
}

const FAULTS: [Fault; 11] = [
    Fault::KillLeader,
    Fault::KillFollower,
    Fault::KillAll,
    Fault::LoseQuorum,
    Fault::Pause,
    Fault::Wipe,
    Fault::Isolate,
    Fault::Cut,
    Fault::OneWay,
    Fault::Lossy,
    Fault::Nothing,
];

/// The number of faults per round. Each round starts a new cluster.
const FAULTS_PER_ROUND: u64 = 4;

#[test]
fn history_is_consistent_under_random_faults() {
    let rounds = env_number("CLUSTER_ROUNDS").unwrap_or(1);
    let mut rng = Rng::seeded();
    for round in 0..rounds {
        let servers = if rng.percent(25) { 5 } else { 3 };
        println!("round {round}: {servers} servers");
        run_round(&mut rng, servers);
    }
}

/// The set-up that we recommend, with all traffic through client agents.
#[test]
fn the_production_set_up_survives_a_series_of_faults() {
    let length = Duration::from_secs(testkit::size(25, 60));
    let mut rng = Rng::seeded();
    let mut cluster = Cluster::form(&ClusterConfig::servers(3).clients(2).with_relays());
    let refused =
        cluster::request(cluster.addresses()[3], "PUT", "/v1/kv/a", b"", cluster::TIMEOUT);
    assert_eq!(refused.unwrap().status, 403, "a write without a token");
    let clients = Clients::start_at_client_agents(&cluster, Workload::ALL, &mut rng);
    let (start, mut left) = (Instant::now(), Vec::new());
    while start.elapsed() < length {
        // No fault is repeated before all have had their turn. A wiped server would wait for its name to become free.
        if left.is_empty() {
            left.extend(FAULTS.iter().filter(|it| ![Fault::Wipe, Fault::Nothing].contains(it)));
        }
        let fault = left.swap_remove(rng.index(left.len()));
        survive(&mut cluster, &mut rng, &clients, fault);
    }
    verify(&cluster, clients);
}

fn run_round(rng: &mut Rng, servers: usize) {
    let mut cluster =
        Cluster::form(&ClusterConfig::servers(servers).plain().clients(1).with_relays());
    cluster.wait_for_voters(&Vec::from_iter(0..servers));
    let clients = Clients::start(&cluster.addresses(), servers, Workload::ALL, rng);
    for _ in 0..FAULTS_PER_ROUND {
        let fault = FAULTS[rng.index(FAULTS.len())];
        survive(&mut cluster, rng, &clients, fault);
    }
    verify(&cluster, clients);
}

/// Injects a fault under load, and heals the cluster.
fn survive(cluster: &mut Cluster, rng: &mut Rng, clients: &Clients, fault: Fault) {
    clients.wait_for_writes(rng.between(20, 150));
    println!("  {fault:?}");
    let before = clients.errors().len();
    inject(cluster, rng, clients, fault);
    clients.avoid(None);
    if let Some(relays) = &cluster.relays {
        relays.heal();
    }
    for index in 0..cluster.servers {
        if !cluster.agents[index].is_running() {
            cluster.start(index);
        }
    }
    cluster.wait_until_writable();
    cluster.wait_for_voters(&Vec::from_iter(0..cluster.servers));
    clients.wait_for_write_after(clients.now());
    for error in clients.errors().iter().skip(before) {
        println!("    {error:?}");
    }
}

fn verify(cluster: &Cluster, clients: Clients) {
    let (restores, saves) = clients.restores_and_saves();
    println!("  {restores} restores, {saves} snapshots, {} without an answer", clients.unknown());
    clients.stop_restores();
    clients.verify(cluster);
}

fn inject(cluster: &mut Cluster, rng: &mut Rng, clients: &Clients, fault: Fault) {
    let leader = cluster.leader();
    let victim = rng.index(cluster.servers);
    let follower = (leader + 1 + rng.index(cluster.servers - 1)) % cluster.servers;
    let relays = cluster.relays.as_ref().expect("a cluster with relays");
    let writes = rng.between(20, 100);
    let wait_for_progress = || {
        clients.wait_for_write_after(clients.now());
        clients.wait_for_writes(writes);
    };
    match fault {
        Fault::KillLeader => {
            cluster.agents[leader].kill();
            wait_for_progress();
        }
        Fault::KillFollower => {
            cluster.agents[follower].kill();
            wait_for_progress();
        }
        Fault::KillAll => {
            for index in 0..cluster.servers {
                cluster.agents[index].kill();
            }
        }
        Fault::LoseQuorum => {
            for step in 1..cluster.servers {
                cluster.agents[(victim + step) % cluster.servers].kill();
            }
            wait_until(cluster::TIMEOUT, "the last server has no leader", || {
                let leader = cluster.agents[victim].try_get_json("/v1/status/leader")?;
                if leader == "" { Ok(()) } else { Err(leader.to_string()) }
            });
        }
        Fault::Pause => {
            cluster.agents[victim].pause();
            clients.avoid(Some(victim));
            wait_for_progress();
            cluster.agents[victim].resume();
        }
        Fault::Wipe => {
            cluster.agents[follower].kill();
            cluster.agents[follower].wipe();
            wait_for_progress();
        }
        Fault::Isolate => {
            relays.isolate(victim, Link::STALLED);
            clients.avoid(Some(victim));
            wait_for_progress();
        }
        Fault::Cut => {
            relays.isolate(victim, Link::CUT);
            clients.avoid(Some(victim));
            wait_for_progress();
        }
        Fault::OneWay => {
            let drop_inbound = rng.percent(50);
            for other in (0..cluster.servers).filter(|index| *index != leader) {
                if drop_inbound {
                    relays.set(other, leader, Link::STALLED);
                } else {
                    relays.set(leader, other, Link::STALLED);
                }
            }
            clients.avoid(Some(leader));
            wait_for_progress();
        }
        Fault::Lossy => {
            relays.set_all(Link::LOSSY);
            wait_for_progress();
        }
        Fault::Nothing => wait_for_progress(),
    }
}
