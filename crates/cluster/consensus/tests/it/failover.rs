//! Tests of the fast failover, with the agent's default timing.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{ListMachine, SimNetwork, Storage, Trace};
use consensus::{Config, Consensus, FastFailover, Peer};
use tokio::time::{Instant, sleep};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct Servers {
    network: SimNetwork,
    all: Vec<Consensus>,
}

impl Servers {
    /// Starts a cluster, and waits until a time within the interval of the heartbeats that depends on the seed.
    async fn start(count: u64, seed: u64, prepare: impl Fn(&Consensus)) -> Self {
        let trace = Trace::begin();
        let (network, mut all) = (SimNetwork::new(seed, trace.clone()), Vec::new());
        for id in 1..=count {
            let config = Config {
                id,
                seed: seed + id,
                heartbeat_interval: ms(500),
                election_timeout_min: ms(2000),
                election_timeout_max: ms(3000),
                fast_failover: Some(FastFailover { lease: ms(600), silence: ms(1600) }),
                ..Config::default()
            };
            let disk = Arc::new(Storage::new("disk", id, trace.clone()).attach());
            let (machine, transport) = (Box::new(ListMachine::new()), network.transport(id));
            let server =
                Consensus::start(config, disk, machine, Arc::new(transport)).await.unwrap();
            prepare(&server);
            network.connect(&server);
            all.push(server);
        }
        let peer = |id| Peer { id, address: format!("10.0.0.{id}:8300"), name: format!("s{id}") };
        all[0].bootstrap((1..=count).map(peer).collect()).await.unwrap();
        sleep(ms(10_000 + seed * 37)).await;
        Self { network, all }
    }

    fn leader(&self) -> &Consensus {
        self.all.iter().find(|it| it.leadership().borrow().is_leader).unwrap()
    }

    /// Returns the time until another server than `old` commits. No two servers have a lease meanwhile.
    async fn replacement_of(&self, old: &Consensus) -> Duration {
        let began = Instant::now();
        loop {
            assert!(began.elapsed() < ms(30_000), "no leader");
            let mut others = self.all.iter().filter(|it| it.id() != old.id());
            if let Some(new) = others.find(|it| it.has_lease()) {
                assert!(!old.has_lease());
                new.propose(Bytes::from_static(b"x")).await.unwrap();
                return began.elapsed();
            }
            sleep(ms(1)).await;
        }
    }

    async fn kill_leader(&self) -> Duration {
        let leader = self.leader();
        self.network.disconnect(leader.id());
        leader.shutdown().await;
        self.replacement_of(leader).await
    }

    /// Pauses the leader, right after a write or wherever it is between two heartbeats.
    async fn pause_leader(&self, length: Duration, writes: bool) -> &Consensus {
        let leader = self.leader();
        if writes {
            leader.propose(Bytes::from_static(b"x")).await.unwrap();
        }
        self.network.pause(leader.id(), length);
        leader
    }
}

fn each_seed(life: impl AsyncFn(u64)) {
    for seed in 0..14 {
        let mut runtime = tokio::runtime::Builder::new_current_thread();
        runtime.enable_time().start_paused(true).build().unwrap().block_on(life(seed));
    }
}

#[test]
fn a_killed_leader_is_replaced_when_its_lease_has_ended() {
    each_seed(async |seed| {
        let servers = Servers::start(3 + seed % 2 * 2, seed, |_| {}).await;
        servers.leader().propose(Bytes::from_static(b"x")).await.unwrap();
        let taken = servers.kill_leader().await;
        assert!((ms(590)..ms(900)).contains(&taken), "seed {seed}: {taken:?}");
    });
}

#[test]
fn a_silent_leader_is_replaced_but_not_one_that_pauses() {
    each_seed(async |seed| {
        let servers = Servers::start(3, seed, |_| {}).await;
        let term = servers.leader().status().term;
        servers.pause_leader(ms(1490), seed % 2 == 0).await;
        sleep(ms(40_000)).await;
        assert_eq!(servers.leader().status().term, term, "seed {seed}");
        let leader = servers.pause_leader(ms(60_000), seed % 2 == 0).await;
        let taken = servers.replacement_of(leader).await;
        assert!(taken < ms(2450), "seed {seed}: {taken:?}");
    });
}

#[test]
fn stalls_make_followers_wait_longer() {
    each_seed(async |seed| {
        let servers = Servers::start(3, seed, |_| {}).await;
        let term = servers.leader().status().term;
        for length in [1400, 3000, 3500] {
            servers.pause_leader(ms(length), true).await;
            sleep(ms(length + 1000)).await;
        }
        assert_eq!(servers.leader().status().term, term, "seed {seed}");
    });
}

#[test]
fn one_follower_that_suspects_the_leader_replaces_nobody() {
    each_seed(async |seed| {
        let servers = Servers::start(3, seed, |_| {}).await;
        let (leader, term) = (servers.leader(), servers.leader().status().term);
        let follower = leader.id() % 3 + 1;
        servers.network.cut(leader.id(), follower);
        servers.network.cut(follower, leader.id());
        sleep(ms(20_000)).await;
        assert!(servers.all.iter().all(|it| it.status().term == term), "seed {seed}");
    });
}

#[test]
fn beside_older_servers_the_election_timeout_and_the_long_lease_stay() {
    each_seed(async |seed| {
        let servers = Servers::start(3, seed, |server| server.allow_short_leases(false)).await;
        let leader = servers.pause_leader(ms(1800), true).await;
        sleep(ms(1700)).await;
        assert!(leader.has_lease(), "seed {seed}");
        sleep(ms(1000)).await;
        let taken = servers.kill_leader().await;
        assert!(taken > ms(4400), "seed {seed}: {taken:?}");
    });
}
