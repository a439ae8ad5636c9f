//! Tests of the fast failover, with the agent's default timing, and of leases with mixed timings.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{ListMachine, SimNetwork, Storage, Trace};
use consensus::{Config, Consensus, Peer};
use tokio::time::{Instant, sleep};

const fn ms(count: u64) -> Duration {
    Duration::from_millis(count)
}

struct Servers {
    network: SimNetwork,
    all: Vec<Consensus>,
    disks: Vec<Storage>,
}

async fn start_server(network: &SimNetwork, disk: &Storage, config: Config) -> Consensus {
    let (machine, transport) = (Box::new(ListMachine::new()), network.transport(config.id));
    let server = Consensus::start(config, Arc::new(disk.attach()), machine, Arc::new(transport));
    let server = server.await.unwrap();
    network.connect(&server);
    server
}

impl Servers {
    /// Starts a cluster, and waits until a time within the interval of the heartbeats that depends on the seed.
    async fn start(count: u64, seed: u64, prepare: impl Fn(&Consensus)) -> Self {
        Self::with_timings((0..count).map(|_| Config::timed(5, true)), seed, prepare).await
    }

    async fn with_timings(
        timings: impl IntoIterator<Item = Config>,
        seed: u64,
        prepare: impl Fn(&Consensus),
    ) -> Self {
        let trace = Trace::begin();
        let network = SimNetwork::new(seed, trace.clone());
        let (mut all, mut disks) = (Vec::new(), Vec::new());
        for (id, timing) in (1..).zip(timings) {
            let disk = Storage::new("disk", id, trace.clone());
            let server =
                start_server(&network, &disk, Config { id, seed: seed + id, ..timing }).await;
            prepare(&server);
            all.push(server);
            disks.push(disk);
        }
        let peer = |id| Peer { id, address: format!("10.0.0.{id}:8300"), name: format!("s{id}") };
        all[0].bootstrap(all.iter().map(|it| peer(it.id())).collect()).await.unwrap();
        sleep(ms(10_000 + seed * 37)).await;
        Self { network, all, disks }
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

    /// Stops a server, and starts it again with the default timing.
    async fn restart(&mut self, id: u64, seed: u64) {
        let index = usize::try_from(id - 1).unwrap();
        self.all[index].shutdown().await;
        let config = Config { id, seed: seed + id, ..Config::timed(5, true) };
        self.all[index] = start_server(&self.network, &self.disks[index], config).await;
    }

    async fn kill_leader(&self) -> Duration {
        let leader = self.leader();
        self.network.disconnect(leader.id());
        leader.shutdown().await;
        self.replacement_of(leader).await
    }

    /// Makes the network instant and each sync a millisecond long, and writes one entry after the other.
    async fn write_quickly(&self, count: u64) {
        self.network.set_quality(0.0, 0.0, Duration::ZERO);
        for disk in &self.disks {
            disk.set_sync_delay(ms(1)..=ms(1));
        }
        for _ in 0..count {
            self.leader().propose(Bytes::from_static(b"x")).await.unwrap();
        }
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
fn a_leader_is_replaced_as_soon_while_followers_get_batches() {
    each_seed(async |seed| {
        let servers = Servers::start(3 + seed % 2 * 2, seed, |_| {}).await;
        servers.write_quickly(50 + seed).await;
        let taken = servers.kill_leader().await;
        assert!(taken < ms(900), "seed {seed}: {taken:?}");
    });
}

#[test]
fn a_follower_gets_batches_until_the_other_stalls() {
    each_seed(async |seed| {
        let servers = Servers::start(3, seed, |_| {}).await;
        let leader = servers.leader();
        let syncs = || -> u64 { servers.all.iter().map(|server| server.status().syncs).sum() };
        let before = syncs();
        servers.write_quickly(100).await;
        assert!((200..270).contains(&(syncs() - before)), "seed {seed}: {}", syncs() - before);

        sleep(ms(20)).await;
        let last = leader.status().last_log_index;
        assert!(servers.all.iter().all(|server| server.status().applied_index == last));

        servers.write_quickly(10).await;
        // In turn, that is the follower that gets batches, and the one that doesn't.
        let stalled = (leader.id() + seed % 2) % 3 + 1;
        servers.network.pause(stalled, ms(60_000));
        let began = Instant::now();
        servers.write_quickly(20).await;
        assert!(began.elapsed() < ms(60), "seed {seed}: {:?}", began.elapsed());
    });
}

#[test]
fn a_lease_ends_before_followers_with_a_lower_multiplier_elect() {
    each_seed(async |seed| {
        let quick = || Config::timed(1, false);
        let slow = Config::timed(if seed % 3 == 0 { 3 } else { 5 }, seed % 3 == 1);
        let servers = Servers::with_timings([slow, quick(), quick()], seed, |_| {}).await;
        let leader = servers.pause_leader(ms(60_000), true).await;
        assert!(leader.id() == 1 && leader.has_lease(), "seed {seed}");
        servers.replacement_of(leader).await;
    });
}

#[test]
fn a_lease_binds_a_follower_that_restarts_with_a_lower_multiplier() {
    each_seed(async |seed| {
        let (slow, quick) = (|| Config::timed(5, false), || Config::timed(1, false));
        let mut servers = Servers::with_timings([slow(), slow(), quick()], seed, |_| {}).await;
        servers.network.cut(1, 3);
        sleep(ms(3000 + seed * 37)).await;
        // In odd seeds only the restarted server has the last entry, so it is the one that stands.
        servers.pause_leader(ms(60_000), seed % 2 == 1).await;
        servers.all[1].shutdown().await;
        let config = Config { id: 2, seed, ..quick() };
        servers.all[1] = start_server(&servers.network, &servers.disks[1], config).await;
        let taken = servers.replacement_of(&servers.all[0]).await;
        assert!(taken >= ms(600), "seed {seed}: {taken:?}");
    });
}

#[test]
fn a_lease_binds_the_followers_of_a_paused_leader_through_their_restart() {
    each_seed(async |seed| {
        let mut servers = Servers::start(3, seed, |_| {}).await;
        let leader = servers.pause_leader(ms(60_000), true).await.id();
        let paused = Instant::now();
        for id in (1..=3).filter(|id| *id != leader) {
            servers.restart(id, seed).await;
        }
        let old = servers.all.iter().find(|server| server.id() == leader).unwrap();
        servers.replacement_of(old).await;
        assert!(paused.elapsed() >= ms(600), "seed {seed}: {:?}", paused.elapsed());
    });
}

#[test]
fn servers_that_all_restart_elect_a_leader_when_the_longest_lease_has_ended() {
    each_seed(async |seed| {
        let mut servers = Servers::start(3, seed, |_| {}).await;
        servers.leader().propose(Bytes::from_static(b"x")).await.unwrap();
        let began = Instant::now();
        for id in 1..=3 {
            servers.restart(id, seed).await;
        }
        while !servers.all.iter().any(Consensus::has_lease) {
            assert!(began.elapsed() < ms(1200), "seed {seed}: no leader");
            sleep(ms(1)).await;
        }
        assert!(began.elapsed() >= ms(600), "seed {seed}: {:?}", began.elapsed());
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
