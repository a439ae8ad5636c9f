//! Tests of membership and leadership changes on the simulated network.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{DiskFault, ListMachine, SimNetwork, SimTransport, Storage, Trace};
use consensus::{
    Config, Consensus, MembershipError, NodeId, Peer, ProposeError, State, Transport,
    TransportFuture,
};
use locks::Mutex;
use tokio::time::{Instant, sleep, timeout};

fn peer(id: NodeId) -> Peer {
    Peer { id, address: format!("10.0.0.{id}:8300"), name: format!("server-{id}") }
}

struct TestCluster {
    network: SimNetwork,
    trace: Trace,
    /// The addresses at which members were called last.
    called: Arc<Mutex<BTreeMap<NodeId, String>>>,
}

/// A transport that records the address at which it calls each member.
struct RecordingTransport {
    inner: SimTransport,
    called: Arc<Mutex<BTreeMap<NodeId, String>>>,
}

impl Transport for RecordingTransport {
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture {
        let mut called = self.called.lock();
        called.insert(peer.id, peer.address.clone());
        self.inner.call(peer, message)
    }
}

/// A server with its state machine and its storage.
struct Server {
    consensus: Consensus,
    machine: ListMachine,
    storage: Storage,
}

impl TestCluster {
    fn config(id: NodeId) -> Config {
        Config { id, seed: id, checkpoint_entries: 32, trailing_entries: 4, ..Config::default() }
    }

    async fn start(&self, id: NodeId) -> (Consensus, ListMachine) {
        let place = self.place(id).await;
        (place.consensus, place.machine)
    }

    async fn place(&self, id: NodeId) -> Server {
        let storage = Storage::new("disk", id, self.trace.clone());
        self.start_on(id, storage).await
    }

    async fn start_on(&self, id: NodeId, storage: Storage) -> Server {
        let machine = ListMachine::new();
        let disk = Arc::new(storage.attach());
        let transport = Arc::new(RecordingTransport {
            inner: self.network.transport(id),
            called: Arc::clone(&self.called),
        });
        let boxed = Box::new(machine.clone());
        let consensus = Consensus::start(Self::config(id), disk, boxed, transport).await.unwrap();
        self.network.connect(&consensus);
        Server { consensus, machine, storage }
    }

    /// Starts a cluster of voters, and returns it with the index of its leader.
    async fn cluster(&self, count: u64) -> (Vec<Server>, usize) {
        let mut places = Vec::new();
        for id in 1..=count {
            places.push(self.place(id).await);
        }
        let voters = (1..=count).map(peer).collect();
        places[0].consensus.bootstrap(voters).await.unwrap();
        let leader = leader(&places, None).await;
        (places, leader)
    }
}

/// Waits for a leader in a term after the given one, and returns its index.
async fn leader(places: &[Server], after: Option<u64>) -> usize {
    let time_limit = Duration::from_secs(30);
    let found = timeout(time_limit, async {
        loop {
            for (place, server) in places.iter().enumerate() {
                let leadership = server.consensus.leadership().borrow().clone();
                if leadership.is_leader && Some(leadership.term) > after {
                    return place;
                }
            }
            sleep(Duration::from_millis(5)).await;
        }
    });
    found.await.expect("no leader")
}

fn ids(peers: &[Peer]) -> Vec<NodeId> {
    peers.iter().map(|peer| peer.id).collect()
}

async fn write(consensus: &Consensus, count: u64) {
    for number in 0..count {
        let command = Bytes::copy_from_slice(&number.to_le_bytes());
        consensus.propose(command).await.unwrap();
    }
}

fn run(life: impl AsyncFnOnce(TestCluster)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async {
        let trace = Trace::begin();
        let network = SimNetwork::new(1, trace.clone());
        life(TestCluster { network, trace, called: Arc::default() }).await;
    });
}

#[test]
fn a_member_whose_vote_has_moved_follows_as_a_learner() {
    run(async |world| {
        let (servers, place) = world.cluster(3).await;
        let (leader, demoted) = (&servers[place].consensus, &servers[(place + 1) % 3].consensus);
        let _standby = world.place(4).await;
        leader.add_learner(peer(4)).await.unwrap();
        let before = BTreeSet::from([1, 2, 3]);
        let after = BTreeSet::from_iter((1..=4).filter(|id| *id != demoted.id()));
        leader.move_votes(&before, &after).await.unwrap();
        leader.move_votes(&before, &after).await.unwrap();
        let outdated = leader.move_votes(&before, &BTreeSet::from([1, 2, 3, 4])).await;
        std::assert_matches!(outdated, Err(MembershipError::Refused(_)));

        write(leader, 3).await;
        // Returns when it has all entries.
        leader.add_learner(peer(demoted.id())).await.unwrap();
        let (voters, learners) = demoted.members().await.unwrap();
        assert_eq!(ids(&voters), Vec::from_iter(after));
        assert_eq!(ids(&learners), [demoted.id()]);
    });
}

#[test]
fn a_cluster_grows_to_three_and_shrinks_to_one() {
    run(async |world| {
        let (one, _) = world.start(1).await;
        one.bootstrap(vec![peer(1)]).await.unwrap();
        assert_eq!(one.bootstrap(vec![peer(1)]).await, Err(MembershipError::AlreadyBootstrapped));
        one.leadership().wait_for(|leadership| leadership.is_leader).await.unwrap();
        // Write enough to compact the log, so that the new members get a checkpoint.
        for number in 0..300_u64 {
            one.propose(Bytes::copy_from_slice(&number.to_le_bytes())).await.unwrap();
        }
        let mut others = Vec::new();
        for id in [2, 3] {
            let (other, machine) = world.start(id).await;
            assert!(!other.initialized().await);
            one.add_learner(peer(id)).await.unwrap();
            // The member has all entries; it learns the commit index from the next message.
            while machine.commands().len() < 300 {
                tokio::time::sleep(std::time::Duration::from_millis(10)).await;
            }
            assert!(other.status().last_checkpoint_index > 0, "it was sent a checkpoint");
            others.push((other, machine));
        }
        one.change_voters(BTreeSet::from([1, 2, 3])).await.unwrap();
        assert_eq!(one.status().voters, vec![peer(1), peer(2), peer(3)]);
        let refused = others[0].0.propose(Bytes::from_static(b"no")).await.err();
        assert_eq!(refused, Some(ProposeError::NotLeader { leader: Some(peer(1)) }));
        one.read_barrier().await.unwrap();
        assert!(one.has_lease());
        assert!(!others[0].0.has_lease());

        one.transfer_leadership(2).await.unwrap();
        let two = others[0].0.clone();
        two.leadership().wait_for(|leadership| leadership.is_leader).await.unwrap();
        one.leadership().wait_for(|leadership| leadership.leader == Some(peer(2))).await.unwrap();
        two.propose(Bytes::from_static(b"from two")).await.unwrap();
        two.remove(1).await.unwrap();
        two.remove(3).await.unwrap();
        assert_eq!(two.status().voters, vec![peer(2)]);
        two.propose(Bytes::from_static(b"alone")).await.unwrap();
        assert_eq!(two.status().state, State::Leader);
        assert_eq!(others[0].1.commands().len(), 302);
    });
}

#[test]
fn a_message_for_another_server_is_refused() {
    run(async |world| {
        let (one, _) = world.start(1).await;
        let answer = one.handle(Bytes::from_static(b"nonsense")).await;
        assert!(String::from_utf8_lossy(&answer).contains("malformed message"));
        let mut message = vec![1];
        message.extend_from_slice(&2_u64.to_le_bytes());
        message.push(6);
        message.extend_from_slice(&3_u64.to_le_bytes());
        let answer = one.handle(Bytes::from(message)).await;
        assert!(String::from_utf8_lossy(&answer).contains("this is server 1, not 2"));
    });
}

#[test]
fn a_follower_reports_its_last_contact_with_the_leader() {
    run(async |world| {
        let alone = world.place(9).await;
        assert_eq!(alone.consensus.last_contact(), None);
        let (places, leader) = world.cluster(3).await;
        sleep(Duration::from_secs(2)).await;
        let follower = (leader + 1) % 3;
        assert_eq!(places[leader].consensus.last_contact(), Some(Duration::ZERO));
        let age = places[follower].consensus.last_contact().unwrap();
        assert!(age <= Duration::from_millis(170), "{age:?}");
        let (from, to) = (places[leader].consensus.id(), places[follower].consensus.id());
        world.network.cut(from, to);
        sleep(Duration::from_secs(3)).await;
        let age = places[follower].consensus.status().last_contact.unwrap();
        let expected = Duration::from_millis(2800)..Duration::from_millis(3200);
        assert!(expected.contains(&age), "{age:?}");
    });
}

#[test]
fn concurrent_read_barriers_share_a_round() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let consensus = &places[leader].consensus;
        write(consensus, 1).await;
        let before = consensus.status().barrier_rounds;
        let mut reads = tokio::task::JoinSet::new();
        for _ in 0..64 {
            let consensus = consensus.clone();
            reads.spawn(async move { consensus.read_barrier().await });
        }
        assert!(reads.join_all().await.iter().all(Result::is_ok));
        let rounds = consensus.status().barrier_rounds - before;
        // The first barrier has its own round; all others share the second.
        assert!((1..=2).contains(&rounds), "{rounds} rounds");
    });
}

#[test]
fn a_moved_member_is_reached_at_its_new_address() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let moved = places[(leader + 1) % 3].consensus.id();
        let new = Peer { address: String::from("10.9.9.9:1"), ..peer(moved) };
        let consensus = &places[leader].consensus;
        consensus.update_peer(new.clone()).await.unwrap();
        assert!(consensus.status().voters.contains(&new));
        let written = consensus.status().last_log_index;
        consensus.update_peer(new.clone()).await.unwrap();
        assert_eq!(consensus.status().last_log_index, written);
        // This id is not a member.
        consensus.update_peer(peer(77)).await.unwrap();
        assert_eq!(consensus.status().last_log_index, written);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(world.called.lock()[&moved], new.address);
        // The other members use the new address too when they stand for election.
        world.called.lock().clear();
        let term = consensus.status().term;
        world.network.disconnect(consensus.id());
        consensus.shutdown().await;
        let next = self::leader(&places, Some(term)).await;
        let called = world.called.lock().get(&moved).cloned();
        assert!(called == Some(new.address) || places[next].consensus.id() == moved);
    });
}

#[test]
fn a_server_that_lost_its_disk_is_replaced() {
    run(async |world| {
        let (mut places, leader) = world.cluster(3).await;
        let consensus = places[leader].consensus.clone();
        write(&consensus, 200).await;
        let gone = places.remove((leader + 1) % 3);
        let old = gone.consensus.id();
        world.network.disconnect(old);
        gone.consensus.shutdown().await;
        let (new, machine) = world.start(4).await;
        for _ in 0..2 {
            consensus.replace(old, peer(4)).await.unwrap();
            let status = consensus.status();
            assert!(!ids(&status.voters).contains(&old));
            assert!(ids(&status.voters).contains(&4) && status.voters.len() == 3);
            assert_eq!(status.learners, []);
        }
        let written = consensus.status().last_log_index;
        consensus.replace(old, peer(4)).await.unwrap();
        assert_eq!(consensus.status().last_log_index, written, "nothing to do");
        write(&consensus, 1).await;
        sleep(Duration::from_secs(1)).await;
        assert_eq!(machine.commands().len(), 201);
        std::assert_matches!(
            consensus.replace(consensus.id(), peer(5)).await,
            Err(MembershipError::Refused(_))
        );
        new.shutdown().await;
    });
}

#[test]
fn membership_changes_end_in_bounded_time() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let consensus = &places[leader].consensus;
        // No server responds under this id.
        let begun = Instant::now();
        let behind = consensus.add_learner(peer(8)).await;
        std::assert_matches!(behind, Err(MembershipError::Behind { id: 8, .. }));
        assert!(begun.elapsed() < Duration::from_secs(60));
        consensus.remove(8).await.unwrap();
        consensus.remove(8).await.unwrap();
        // With one of three down, removing another would leave two voters of which only one responds.
        let (away, other) = ((leader + 1) % 3, (leader + 2) % 3);
        let (away, other) = (places[away].consensus.id(), places[other].consensus.id());
        world.network.disconnect(away);
        sleep(Duration::from_secs(2)).await;
        let refused = consensus.remove(other).await;
        std::assert_matches!(refused, Err(MembershipError::Refused(_)));
        assert_eq!(consensus.status().voters.len(), 3);
        consensus.remove(away).await.unwrap();
        assert_eq!(consensus.status().voters.len(), 2);
        let voters = BTreeSet::from([consensus.id(), other]);
        consensus.change_voters(voters).await.unwrap();
        write(consensus, 1).await;
        let follower = places.iter().find(|place| place.consensus.id() == other).unwrap();
        std::assert_matches!(
            follower.consensus.remove(1).await,
            Err(MembershipError::NotLeader { leader: Some(_) })
        );
        // A change without a quorum terminates too.
        world.network.disconnect(other);
        let begun = Instant::now();
        assert!(consensus.force_remove(consensus.id()).await.is_err());
        assert!(begun.elapsed() < Duration::from_secs(60));
    });
}

#[test]
fn the_most_up_to_date_voter_takes_over() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let consensus = &places[leader].consensus;
        let (late, near) = ((leader + 1) % 3, (leader + 2) % 3);
        let (from, to) = (consensus.id(), places[late].consensus.id());
        world.network.cut(from, to);
        write(consensus, 20).await;
        assert!(consensus.has_lease());
        let begun = Instant::now();
        let successor = consensus.transfer_to_any().await.unwrap();
        assert!(begun.elapsed() < Duration::from_millis(500), "{:?}", begun.elapsed());
        assert_eq!(successor, places[near].consensus.id());
        assert!(!consensus.has_lease());
        assert_eq!(self::leader(&places, Some(1)).await, near);
        world.network.heal();
        // Leadership is not transferred to an unresponsive server.
        let consensus = &places[near].consensus;
        write(consensus, 1).await;
        sleep(Duration::from_secs(2)).await;
        world.network.disconnect(to);
        sleep(Duration::from_secs(2)).await;
        std::assert_matches!(
            consensus.transfer_leadership(to).await,
            Err(MembershipError::Refused(_))
        );
        assert_eq!(consensus.transfer_to_any().await, Ok(from));
        std::assert_matches!(
            consensus.transfer_to_any().await,
            Err(MembershipError::NotLeader { .. })
        );
    });
}

#[test]
fn a_lease_ends_before_another_leader_has_one() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let consensus = places[leader].consensus.clone();
        write(&consensus, 1).await;
        let mut transfer = tokio::task::JoinSet::new();
        transfer.spawn({
            let consensus = consensus.clone();
            async move { consensus.transfer_to_any().await }
        });
        // The lease must have expired by the earliest time at which another server could lead.
        while !places
            .iter()
            .any(|place| place.consensus.id() != consensus.id() && place.consensus.has_lease())
        {
            sleep(Duration::from_micros(100)).await;
        }
        assert!(!consensus.has_lease());
        transfer.join_next().await.unwrap().unwrap().unwrap();
    });
}

#[test]
fn a_leader_whose_disk_hangs_steps_down() {
    run(async |world| {
        let (places, leader) = world.cluster(3).await;
        let stuck = &places[leader];
        write(&stuck.consensus, 3).await;
        let term = stuck.consensus.status().term;
        stuck.storage.set_fault(DiskFault::SyncStalls);
        let begun = Instant::now();
        // The followers form a quorum, so this write is acknowledged.
        let _ = timeout(
            Duration::from_secs(1),
            stuck.consensus.propose(Bytes::from_static(b"in between")),
        )
        .await;
        let next = self::leader(&places, Some(term)).await;
        // Detection takes the minimum election timeout plus a heartbeat, and the transfer one more round.
        let took = begun.elapsed();
        assert!(took < Duration::from_millis(600 + 150 + 200), "{took:?}");
        assert_ne!(next, leader);
        assert!(!stuck.consensus.has_lease());
        assert!(!stuck.consensus.leadership().borrow().is_leader);
        let refused = stuck.consensus.propose(Bytes::from_static(b"no")).await;
        assert_eq!(refused.err(), Some(ProposeError::NotLeader { leader: None }));
        assert!(stuck.consensus.read_barrier().await.is_err());
        // A follower whose disk hangs doesn't block the cluster.
        let begun = Instant::now();
        write(&places[next].consensus, 20).await;
        assert!(begun.elapsed() < Duration::from_secs(1), "{:?}", begun.elapsed());
        // It catches up when its disk works again.
        stuck.storage.set_fault(DiskFault::None);
        write(&places[next].consensus, 1).await;
        let all = places[next].machine.commands().len();
        let time_limit = Duration::from_secs(10);
        let caught_up = timeout(time_limit, async {
            while stuck.machine.commands().len() < all {
                sleep(Duration::from_millis(10)).await;
            }
        });
        caught_up.await.expect("it does not come back");
        assert_eq!(stuck.consensus.status().state, State::Follower);
        let held = stuck.consensus.leadership().borrow().leader.clone();
        assert_eq!(held.map(|peer| peer.id), Some(places[next].consensus.id()));
    });
}

#[test]
fn a_single_server_waits_for_its_disk() {
    run(async |world| {
        let (places, _) = world.cluster(1).await;
        let only = &places[0];
        only.storage.set_fault(DiskFault::SyncStalls);
        let proposal = only.consensus.propose(Bytes::from_static(b"late"));
        let (proposed, ()) = tokio::join!(proposal, async {
            sleep(Duration::from_secs(10)).await;
            assert!(only.consensus.leadership().borrow().is_leader);
            only.storage.set_fault(DiskFault::None);
        });
        proposed.unwrap();
    });
}

#[test]
fn a_server_that_lost_its_whole_log_learns_the_leaders_address() {
    run(async |world| {
        let (mut places, leader) = world.cluster(3).await;
        write(&places[leader].consensus, 5).await;
        let lost = places.remove((leader + 1) % 3);
        let id = lost.consensus.id();
        world.network.disconnect(id);
        lost.consensus.shutdown().await;
        // The membership is lost too, and with it the addresses of the peers.
        assert!(lost.storage.truncate("log-0000000000000001", 80));
        let again = world.start_on(id, lost.storage).await;
        let status = again.consensus.status();
        assert!(status.tail_lost && status.voters.is_empty(), "{status:?}");
        let time_limit = timeout(Duration::from_secs(5), async {
            while again.consensus.status().tail_lost {
                sleep(Duration::from_millis(10)).await;
            }
        });
        time_limit.await.expect("the server did not catch up");
        assert_eq!(again.machine.commands().len(), 5);
    });
}

#[test]
fn a_leader_without_responses_steps_down() {
    run(async |world| {
        let (places, old) = world.cluster(3).await;
        let deposed = &places[old].consensus;
        let term = deposed.status().term;
        write(deposed, 1).await;
        for other in places.iter().map(|place| place.consensus.id()) {
            if other != deposed.id() {
                world.network.cut(other, deposed.id());
            }
        }
        let begun = Instant::now();
        // A proposal in flight fails with an unknown outcome.
        let proposed = deposed.propose(Bytes::from_static(b"lost?")).await;
        std::assert_matches!(
            proposed,
            Err(ProposeError::OutcomeUnknown | ProposeError::NotLeader { .. })
        );
        assert!(!deposed.leadership().borrow().is_leader);
        assert_eq!(deposed.status().leader, None);
        assert!(deposed.last_contact() > Some(Duration::ZERO));
        let new = leader(&places, Some(term)).await;
        assert_ne!(new, old);
        let longest = TestCluster::config(1).election_timeout_max;
        assert!(begun.elapsed() < longest * 10, "{:?}", begun.elapsed());
        write(&places[new].consensus, 3).await;

        world.network.heal();
        let applied = places[new].machine.applied();
        let caught_up = timeout(longest * 10, async {
            while places[old].machine.applied() < applied {
                sleep(Duration::from_millis(10)).await;
            }
        });
        caught_up.await.expect("the deposed leader does not follow");
    });
}

#[test]
fn an_isolated_cluster_elects_a_leader_after_the_partition() {
    run(async |world| {
        let (places, old) = world.cluster(3).await;
        let lonely = &places[old].consensus;
        let others: Vec<NodeId> = places
            .iter()
            .map(|place| place.consensus.id())
            .filter(|id| *id != lonely.id())
            .collect();
        for other in &others {
            world.network.cut(*other, lonely.id());
            world.network.cut(lonely.id(), *other);
            for another in &others {
                world.network.cut(*other, *another);
            }
        }
        let longest = TestCluster::config(1).election_timeout_max;
        // The leader pauses and resumes its messages several times; no server can be elected meanwhile.
        sleep(longest * 20).await;
        assert!(!lonely.leadership().borrow().is_leader);
        assert_eq!(lonely.status().state, State::Follower);
        world.network.heal();
        let begun = Instant::now();
        let now = leader(&places, None).await;
        write(&places[now].consensus, 1).await;
        assert!(begun.elapsed() < longest * 10, "{:?}", begun.elapsed());
    });
}
