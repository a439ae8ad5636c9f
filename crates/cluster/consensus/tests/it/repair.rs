//! Tests of servers whose history the cluster has given up, or whose disks return wrong data.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use consensus::sim::{ListMachine, SimNetwork, Storage, Trace};
use consensus::{Config, Consensus, NodeId, Peer, StateMachine};
use tokio::time::{sleep, timeout};

fn peer(id: NodeId) -> Peer {
    Peer { id, address: format!("10.0.0.{id}:8300"), name: format!("server-{id}") }
}

fn config(id: NodeId) -> Config {
    Config {
        id,
        seed: id,
        trailing_entries: 0,
        first_segment_bytes: 8 << 10,
        segment_bytes: 8 << 10,
        cache_bytes: 1 << 10,
        ..Config::default()
    }
}

struct Server {
    consensus: Consensus,
    machine: ListMachine,
    storage: Storage,
}

impl Server {
    fn id(&self) -> NodeId {
        self.consensus.id()
    }

    async fn write(&self, tag: u8, count: usize) {
        for _ in 0..count {
            self.consensus.propose(Bytes::from(vec![tag; 400])).await.unwrap();
        }
    }

    async fn failure(&self) -> String {
        timeout(Duration::from_secs(30), self.consensus.failed()).await.expect("it keeps running")
    }

    async fn catches_up_with(&self, leader: &Self) {
        until(|| {
            self.machine.commands() == leader.machine.commands()
                && !self.consensus.status().tail_lost
        })
        .await;
    }

    fn checkpoint(&self) -> String {
        let status = self.consensus.status();
        let (index, term) = (status.last_checkpoint_index, status.last_checkpoint_term);
        format!("checkpoint-{index:016x}-{term:016x}")
    }
}

struct Lab(SimNetwork);

impl Lab {
    async fn start(&self, id: NodeId, storage: Storage) -> Server {
        self.start_with(config(id), storage).await
    }

    async fn start_with(&self, config: Config, storage: Storage) -> Server {
        let machine = ListMachine::new();
        let (disk, transport) = (Arc::new(storage.attach()), Arc::new(self.0.transport(config.id)));
        let consensus = Consensus::start(config, disk, Box::new(machine.clone()), transport);
        let consensus = consensus.await.unwrap();
        self.0.connect(&consensus);
        Server { consensus, machine, storage }
    }

    async fn empty(&self, id: NodeId) -> Server {
        self.start(id, Storage::new("disk", id, Trace::begin())).await
    }

    async fn stop(&self, server: Server) -> Storage {
        self.0.disconnect(server.id());
        server.consensus.shutdown().await;
        server.storage
    }

    /// Returns the servers 1, 2 and 3 of a cluster that grew from the first, which leads.
    async fn three(&self) -> [Server; 3] {
        let servers = [self.empty(1).await, self.empty(2).await, self.empty(3).await];
        servers[0].consensus.bootstrap(vec![peer(1)]).await.unwrap();
        leader(&[&servers[0]]).await.write(0, 3).await;
        for id in [2, 3] {
            servers[0].consensus.add_voter(peer(id)).await.unwrap();
        }
        servers
    }

    /// Returns the disks of three stopped servers. The last lacks ten writes.
    async fn outage(&self) -> [Storage; 3] {
        let [one, two, three] = self.three().await;
        sleep(Duration::from_secs(1)).await;
        let three = self.stop(three).await;
        one.write(1, 10).await;
        sleep(Duration::from_secs(1)).await;
        [self.stop(one).await, self.stop(two).await, three]
    }

    /// Returns the disks of three servers that were killed in the same write, after ten others.
    async fn torn(&self) -> [Storage; 3] {
        let servers = self.three().await;
        servers[0].write(1, 10).await;
        sleep(Duration::from_secs(1)).await;
        servers.iter().for_each(|it| it.storage.tear_next_write(Some(3000)));
        let write = servers[0].consensus.propose(Bytes::from(vec![9; 3000]));
        assert!(timeout(Duration::from_millis(100), write).await.is_err());
        for server in &servers {
            assert!(server.storage.has_torn_write());
            server.storage.kill();
        }
        let [one, two, three] = servers;
        [self.stop(one).await, self.stop(two).await, self.stop(three).await]
    }

    async fn recover(&self, id: NodeId, storage: Storage, voters: &[NodeId]) -> Server {
        let voters = voters.iter().map(|id| peer(*id)).collect();
        Consensus::recover(&config(id), Arc::new(storage.attach()), voters).await.unwrap();
        self.start(id, storage).await
    }
}

async fn until(mut holds: impl FnMut() -> bool) {
    let wait = async {
        while !holds() {
            sleep(Duration::from_millis(1)).await;
        }
    };
    timeout(Duration::from_secs(30), wait).await.expect("the condition never holds");
}

async fn leader<'a>(servers: &[&'a Server]) -> &'a Server {
    let find = || servers.iter().find(|it| it.consensus.leadership().borrow().is_leader);
    until(|| find().is_some()).await;
    find().unwrap()
}

fn run(life: impl AsyncFnOnce(Lab)) {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
    runtime.unwrap().block_on(async { life(Lab(SimNetwork::new(1, Trace::begin()))).await });
}

#[test]
fn lost_servers_that_return_together_are_fenced_off_and_rejoin_empty() {
    run(async |lab| {
        let [one, two, three] = lab.outage().await;
        let kept = lab.recover(3, three, &[3]).await;
        leader(&[&kept]).await.write(2, 20).await;
        let term = kept.consensus.status().term;
        let (one, two) = (lab.start(1, one).await, lab.start(2, two).await);
        let failure = tokio::select! {
            failure = one.failure() => failure,
            failure = two.failure() => failure,
        };
        assert!(failure.contains("recovered with raft/peers.json"), "{failure}");
        for lost in [one, two] {
            let id = lost.id();
            lost.failure().await;
            let back = lab.start(id, lab.stop(lost).await).await;
            assert!(back.machine.commands().is_empty() && back.consensus.status().tail_lost);
            assert!(back.storage.read("log-0000000000000001.superseded").is_some());
            kept.consensus.add_learner(peer(id)).await.unwrap();
            back.catches_up_with(&kept).await;
        }
        assert_eq!((kept.consensus.status().term, kept.machine.commands().len()), (term, 23));
    });
}

#[test]
fn a_leader_cannot_add_a_server_from_before_its_recovery() {
    run(async |lab| {
        let [one, _, three] = lab.outage().await;
        let kept = lab.recover(3, three, &[3]).await;
        leader(&[&kept]).await.write(2, 1).await;
        // It never stands for election, so only the leader's messages can reach it.
        let patient = Config { election_timeout_max: Duration::from_secs(600), ..config(1) };
        let lost = lab.start_with(patient, one).await;
        sleep(Duration::from_millis(700)).await;
        assert!(kept.consensus.add_voter(peer(1)).await.is_err());
        assert!(lost.failure().await.contains("without this server"));
        assert!(lost.consensus.status().term < 1000);
    });
}

#[test]
fn a_listed_server_that_starts_late_with_more_entries_takes_the_leaders_state() {
    run(async |lab| {
        let [one, two, three] = lab.three().await;
        sleep(Duration::from_secs(1)).await;
        let (old_two, three) = (two.storage.fork(), lab.stop(three).await);
        one.write(1, 10).await;
        sleep(Duration::from_secs(1)).await;
        let one = lab.stop(one).await;
        lab.stop(two).await;
        let two = lab.recover(2, old_two, &[1, 2, 3]).await;
        let three = lab.recover(3, three, &[1, 2, 3]).await;
        let leader = leader(&[&two, &three]).await;
        leader.write(2, 20).await;
        let late = lab.recover(1, one, &[1, 2, 3]).await;
        let failure = late.failure().await;
        assert!(failure.contains("which this server has applied"), "{failure}");
        lab.start(1, lab.stop(late).await).await.catches_up_with(leader).await;
        assert_eq!(leader.machine.commands().len(), 23);
    });
}

#[test]
fn a_follower_whose_disk_went_back_catches_up_before_it_votes() {
    for is_idle in [true, false] {
        run(async |lab| {
            let [one, two, _three] = lab.three().await;
            two.catches_up_with(&one).await;
            let older = two.storage.fork();
            one.write(1, 20).await;
            two.catches_up_with(&one).await;
            lab.stop(two).await;
            one.write(2, if is_idle { 0 } else { 5 }).await;
            let two = lab.start(2, older).await;
            until(|| two.consensus.status().tail_lost).await;
            assert_eq!(two.consensus.state_age(), None);
            two.catches_up_with(&one).await;
            until(|| two.consensus.state_age().is_some()).await;
        });
    }
}

#[test]
fn damage_at_a_start_is_repaired_from_the_leader() {
    type Damage = fn(&Storage, &[String], &[String]) -> bool;
    let damages: [Damage; 7] = [
        |disk, segments, _| disk.damage(&segments[0], 200, 1),
        |disk, segments, _| disk.damage(&segments[0], 20, 1),
        |disk, segments, _| disk.damage(&segments[segments.len() - 1], 100, 1),
        |disk, segments, _| disk.truncate(&segments[1], 1000),
        |disk, segments, _| disk.remove_file(&segments[1]),
        |disk, _, _| disk.remove_newest_segment(),
        |disk, _, checkpoints| checkpoints.iter().all(|name| disk.damage(name, 300, 1)),
    ];
    for (number, damage) in damages.into_iter().enumerate() {
        for has_checkpoints in [false, true] {
            run(async |lab| {
                println!("damage {number}, checkpoints: {has_checkpoints}");
                // The first server is the only voter at the beginning of its log.
                let [one, two, three] = lab.three().await;
                let mut checkpoints = Vec::new();
                for _ in 0..2 {
                    one.write(1, 45).await;
                    if has_checkpoints {
                        one.consensus.checkpoint().await.unwrap();
                        checkpoints.push(one.checkpoint());
                    }
                }
                one.write(1, 10).await;
                let disk = lab.stop(one).await;
                assert!(damage(&disk, &disk.segments(), &checkpoints));
                let one = lab.start(1, disk).await;
                let is_damaged = has_checkpoints || number < 6;
                assert_eq!(one.consensus.status().tail_lost, is_damaged);
                // A restart in the middle of the repair changes nothing.
                let one = lab.start(1, lab.stop(one).await).await;
                assert_eq!(one.consensus.status().tail_lost, is_damaged);
                if number < 2 {
                    assert!(!one.consensus.has_state(), "little is left before early damage");
                }
                let leader = leader(&[&one, &two, &three]).await;
                leader.write(2, 1).await;
                one.catches_up_with(leader).await;
                assert_eq!(one.machine.commands().len(), 104);
                let one = lab.start(1, lab.stop(one).await).await;
                assert!(!one.consensus.status().tail_lost);
            });
        }
    }
}

#[test]
fn servers_that_tore_the_same_write_elect_a_leader() {
    run(async |lab| {
        let [one, two, three] = lab.torn().await;
        let servers = [lab.start(1, one).await, lab.start(2, two).await, lab.start(3, three).await];
        assert!(servers.iter().all(|it| !it.consensus.status().tail_lost));
        let leader = leader(&servers.each_ref()).await;
        leader.write(2, 1).await;
        for server in &servers {
            server.catches_up_with(leader).await;
            assert_eq!(server.machine.commands().len(), 14);
        }
    });
}

/// Writes the marker that release 0.6.0 wrote for a torn write, which has ended the second newest segment.
fn mark_as_lost(disk: &Storage) {
    let names = disk.segments();
    let [.., torn, newest] = &names[..] else { panic!("{names:?}") };
    let offset = u64::from_le_bytes(disk.read(newest).unwrap()[40..48].try_into().unwrap());
    let cause = format!("{torn} at offset {offset}: the checksum does not match").into_bytes();
    let length = u32::try_from(cause.len()).unwrap().to_le_bytes();
    let checksum = crc32fast::hash(&cause).to_le_bytes();
    disk.write("lost-tail", &[&b"consfil1"[..], &checksum, &length, &cause].concat());
}

#[test]
fn a_torn_write_that_an_older_release_took_for_a_loss_costs_no_vote() {
    run(async |lab| {
        let [disk, ..] = lab.torn().await;
        let disk = lab.stop(lab.start(1, disk).await).await;
        mark_as_lost(&disk);
        let in_repair = disk.fork();
        let one = lab.start(1, disk).await;
        assert!(!one.consensus.status().tail_lost);
        assert_eq!(lab.stop(one).await.read("lost-tail"), None);
        in_repair.write("needs-leader", &[]);
        assert!(lab.start(1, in_repair).await.consensus.status().tail_lost);
    });
}

#[test]
fn a_torn_write_does_not_end_the_wait_for_a_lost_tail() {
    for is_marker_replaced in [false, true] {
        run(async |lab| {
            let [disk, ..] = lab.outage().await;
            assert!(disk.damage_newest_record());
            let disk = lab.stop(lab.start(1, disk).await).await;
            // Only a later sector of the next write has reached the disk.
            assert!(disk.damage(&disk.segments().pop().unwrap(), 1000, 0xff));
            let disk = lab.stop(lab.start(1, disk).await).await;
            if is_marker_replaced {
                mark_as_lost(&disk);
            }
            assert!(lab.start(1, disk).await.consensus.status().tail_lost);
        });
    }
}

#[test]
fn a_deposed_leader_does_not_complete_a_damaged_log() {
    for went_back in [false, true] {
        run(async |lab| {
            let [deposed, two, three] = lab.three().await;
            sleep(Duration::from_secs(1)).await;
            let (older_two, older_three) = (two.storage.fork(), three.storage.fork());
            for id in [2, 3] {
                lab.0.cut(1, id);
                lab.0.cut(id, 1);
            }
            let is_second = leader(&[&two, &three]).await.id() == 2;
            let (successor, follower, older) =
                if is_second { (two, three, older_three) } else { (three, two, older_two) };
            successor.write(1, 45).await;
            let (successor_id, follower_id) = (successor.id(), follower.id());
            let newer = lab.stop(follower).await;
            assert!(newer.remove_newest_segment());
            let damaged = if went_back { older } else { newer };

            // It knows the later term either from its disk or from a leader that it can't answer.
            lab.0.cut(follower_id, successor_id);
            if !went_back {
                lab.0.cut(successor_id, follower_id);
            }
            let follower = lab.start(follower_id, damaged).await;
            sleep(Duration::from_secs(1)).await;
            assert!(follower.consensus.status().tail_lost, "{went_back}");
            let whole = lab.stop(successor).await;

            // The deposed leader knows of no later term.
            lab.0.heal();
            sleep(Duration::from_secs(30)).await;
            assert!(follower.consensus.status().tail_lost, "{went_back}");

            let successor = lab.start(successor_id, whole).await;
            let leader = leader(&[&deposed, &follower, &successor]).await;
            leader.write(2, 1).await;
            follower.catches_up_with(leader).await;
            assert_eq!(follower.machine.commands().len(), 49);
        });
    }
}

#[test]
fn a_follower_without_any_segment_gets_the_log_from_its_leader() {
    run(async |lab| {
        let [one, two, _three] = lab.three().await;
        one.write(1, 10).await;
        let disk = lab.stop(two).await;
        assert!(disk.segments().iter().all(|name| disk.remove_file(name)));
        let two = lab.start(2, disk).await;
        assert!(two.consensus.status().tail_lost);
        two.catches_up_with(&one).await;
        assert_eq!(two.machine.commands().len(), 13);
    });
}

/// Returns the disk of a stopped leader whose log begins behind its checkpoints, and their names.
async fn compacted_leader(lab: &Lab, leader: Server) -> (Storage, Vec<String>) {
    let mut checkpoints = Vec::new();
    for _ in 0..2 {
        leader.write(1, 45).await;
        leader.consensus.checkpoint().await.unwrap();
        checkpoints.push(leader.checkpoint());
    }
    assert!(leader.consensus.save_current_at(1));
    leader.write(1, 1).await;
    (lab.stop(leader).await, checkpoints)
}

#[test]
fn a_last_leader_without_any_list_of_members_remembers_that_it_has_peers() {
    run(async |lab| {
        let [one, two, three] = lab.three().await;
        let (disk, checkpoints) = compacted_leader(&lab, one).await;
        assert!(checkpoints.iter().all(|name| disk.remove_file(name)));
        let one = lab.start(1, disk).await;
        one.catches_up_with(leader(&[&two, &three]).await).await;
    });
}

#[test]
fn a_server_that_has_lost_its_state_is_not_recovered_alone() {
    type Damage = fn(&Storage, &str) -> bool;
    let damages: [Damage; 2] = [|disk, name| disk.damage(name, 300, 1), Storage::remove_file];
    for damage in damages {
        run(async |lab| {
            let [one, _two, _three] = lab.three().await;
            let (disk, checkpoints) = compacted_leader(&lab, one).await;
            assert!(checkpoints.iter().all(|name| damage(&disk, name)));
            let recovered =
                Consensus::recover(&config(1), Arc::new(disk.attach()), vec![peer(1)]).await;
            let error = recovered.unwrap_err().to_string();
            assert!(error.contains("has lost its state (entries 0 to "), "{error}");
            assert_eq!(disk.read("recovered"), None);
        });
    }
}

#[test]
fn a_leader_replaces_damaged_files_that_a_follower_needs() {
    for is_checkpoint in [true, false] {
        run(async |lab| {
            let [one, _two, three] = lab.three().await;
            let away = lab.stop(three).await;
            for _ in 0..2 {
                one.write(1, 30).await;
                if is_checkpoint {
                    one.consensus.checkpoint().await.unwrap();
                }
            }
            let file =
                if is_checkpoint { one.checkpoint() } else { one.storage.segments().remove(1) };
            assert!(one.storage.damage(&file, 3000, 4));
            lab.start(3, away).await.catches_up_with(&one).await;
            assert_eq!(one.consensus.status().failure, None);
        });
    }
}

#[test]
fn the_daily_pass_repairs_the_files_of_a_single_server() {
    run(async |lab| {
        let slow = Config {
            heartbeat_interval: Duration::from_secs(10),
            election_timeout_min: Duration::from_secs(300),
            election_timeout_max: Duration::from_secs(600),
            ..config(1)
        };
        let server = lab.start_with(slow, Storage::new("disk", 1, Trace::begin())).await;
        server.consensus.bootstrap(vec![peer(1)]).await.unwrap();
        leader(&[&server]).await.write(1, 25).await;
        server.consensus.checkpoint().await.unwrap();
        server.write(1, 5).await;
        let files = [server.checkpoint(), String::from("vote"), String::from("identity")];
        for file in files.iter().chain(&server.storage.segments()) {
            assert!(server.storage.damage(file, if file.len() > 10 { 100 } else { 20 }, 4));
        }
        sleep(Duration::from_secs(24 * 60 * 60 + 60)).await;
        let server = lab.start(1, lab.stop(server).await).await;
        assert_eq!(server.machine.commands().len(), 30);
    });
}

#[test]
fn a_rebuilt_follower_has_the_leaders_state_also_after_a_restart() {
    for is_idle in [true, false] {
        run(async |lab| {
            let [one, two, _three] = lab.three().await;
            two.catches_up_with(&one).await;
            // The same index, and no commands.
            let wrong = [two.machine.applied().to_le_bytes(), [0; 8]].concat();
            two.machine.clone().install(&mut &wrong[..]).unwrap();
            let writes = one.write(1, if is_idle { 0 } else { 50 });
            let (rebuilt, ()) = tokio::join!(two.consensus.rebuild_state(), writes);
            rebuilt.unwrap();
            two.catches_up_with(&one).await;
            assert!(two.storage.read("checkpoint.diverged").is_some());
            let two = lab.start(2, lab.stop(two).await).await;
            assert!(!two.consensus.status().tail_lost);
            two.catches_up_with(&one).await;
            assert!(one.consensus.rebuild_state().await.is_err());
        });
    }
}

#[test]
fn the_last_contact_counts_even_if_no_entry_is_known_to_be_committed() {
    run(async |lab| {
        let [_one, two, _three] = lab.three().await;
        until(|| two.consensus.save_current_at(7)).await;
        let contact = lab.stop(two).await.read("last-contact").unwrap();
        let disk = lab.stop(lab.empty(4).await).await;
        disk.write("last-contact", &contact);
        let Server { consensus, .. } = lab.start(4, disk).await;
        assert_eq!((consensus.contact_at_start(), consensus.current_at_start()), (Some(7), None));
        assert!(!consensus.has_state());
    });
}
