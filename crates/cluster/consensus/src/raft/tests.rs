//! Tests a follower with reordered, duplicated and delayed messages of several leaders.

#![allow(clippy::unwrap_used, reason = "a panic reports where the test failed")]

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use openraft::raft::AppendEntriesRequest;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use super::codec::{self, Candidacy, Chunk, Envelope, Request, Response};
use super::{Membership, Node, Vote, to_log_id};
use crate::checkpoint::{self, Meta};
use crate::disk::{Disk, MemoryDisk};
use crate::log::{Body, Entry, EntryId};
use crate::machine::{Committed, Payload, StateMachine as _};
use crate::sim::{ListMachine, Storage, Trace};
use crate::{Config, Consensus, NoTransport};

const LEADER: u64 = 1;
const FOLLOWER: u64 = 2;

/// The log of a leader. Its successor has all committed entries.
struct Leader {
    term: u64,
    log: Vec<Entry>,
    committed: usize,
}

fn members() -> Bytes {
    let nodes: BTreeMap<u64, Node> = (1..=3).map(|id| (id, Node::default())).collect();
    let voters = nodes.keys().copied().collect();
    codec::encode_membership(&Membership::new(vec![voters], nodes).unwrap())
}

impl Leader {
    fn first() -> Self {
        let first = Entry { id: EntryId::default(), body: Body::Membership(members()) };
        let mut leader = Self { term: 1, log: vec![first], committed: 0 };
        leader.write(1);
        leader
    }

    fn write(&mut self, count: usize) {
        for _ in 0..count {
            let id = EntryId { term: self.term, index: self.log.len() as u64 };
            let command = format!("entry {} of term {}", id.index, id.term);
            self.log.push(Entry { id, body: Body::Command(command.into()) });
        }
    }

    /// Elects another leader, which may lack uncommitted entries.
    fn depose(&mut self, rng: &mut ChaCha8Rng) {
        let kept = rng.random_range(self.committed..self.log.len());
        self.log.truncate(kept + 1);
        self.term += 1;
        self.write(1);
    }

    fn commit(&mut self, rng: &mut ChaCha8Rng) {
        let through = rng.random_range(self.committed..self.log.len());
        // Entries of earlier terms are only committed together with one of the current term.
        if self.log[through].id.term == self.term {
            self.committed = through;
        }
    }

    fn vote(&self) -> Vote {
        let mut vote = Vote::new(self.term, LEADER);
        vote.committed = true;
        vote
    }

    fn append(&self, from: usize, to: usize) -> Request {
        let entries = self.log[from..to].iter().cloned();
        Request::Append(AppendEntriesRequest {
            vote: self.vote(),
            prev_log_id: from.checked_sub(1).map(|at| to_log_id(self.log[at].id)),
            entries: entries.map(|entry| codec::from_log_entry(entry).unwrap()).collect(),
            leader_commit: Some(to_log_id(self.log[self.committed].id)),
        })
    }

    /// Returns a request with the checkpoint at an entry as a single chunk.
    fn checkpoint(&self, at: usize) -> Request {
        let mut machine = ListMachine::new();
        let batch = self.log[..=at].iter().map(|entry| Committed {
            index: entry.id.index,
            term: entry.id.term,
            payload: match &entry.body {
                Body::Command(command) => Payload::Command(command.clone()),
                Body::Blank => Payload::Blank,
                Body::Membership(_) => Payload::Membership,
            },
        });
        futures::FutureExt::now_or_never(machine.apply(batch.collect())).unwrap().unwrap();
        let last = self.log[at].id;
        let meta = Meta { last, membership_id: Some(EntryId::default()), membership: members() };
        let file = MemoryDisk::new().create("checkpoint").unwrap();
        let mut writer = checkpoint::Writer::new(Arc::clone(&file), &meta).unwrap();
        machine.view().unwrap().write_to(&mut writer).unwrap();
        writer.finish().unwrap();
        let mut bytes = vec![0; usize::try_from(file.len().unwrap()).unwrap()];
        file.read_at(0, &mut bytes).unwrap();
        Request::Snapshot(Chunk {
            vote: self.vote(),
            last,
            fingerprint: checkpoint::fingerprint(&*file).unwrap(),
            offset: 0,
            is_last: true,
            bytes: bytes.into(),
        })
    }
}

async fn send(follower: &Consensus, request: Request) -> Response {
    let envelope = Envelope { to: FOLLOWER, request };
    Response::decode(&follower.handle(envelope.encode()).await).unwrap()
}

async fn run_seed(seed: u64) -> Result<(), String> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let storage = Storage::new("disk", seed, Trace::begin());
    // With a slow disk other requests arrive while a checkpoint is being installed.
    let delay = [0, 2, 8, 60][rng.random_range(0..4)];
    storage.set_sync_delay_max(Duration::from_millis(delay));
    let machine = ListMachine::new();
    let config = Config { id: FOLLOWER, seed, ..Config::default() };
    let disk = Arc::new(storage.attach());
    let state = Box::new(machine.clone());
    let follower = Consensus::start(config, disk, state, Arc::new(NoTransport)).await;
    let follower = follower.map_err(|error| error.to_string())?;
    let mut leader = Leader::first();
    let mut calls = JoinSet::new();
    for _ in 0..rng.random_range(10..120) {
        let request = match rng.random_range(0..16) {
            0..=2 => {
                leader.write(rng.random_range(1..8));
                continue;
            }
            3..=5 => {
                leader.commit(&mut rng);
                continue;
            }
            6 => {
                leader.depose(&mut rng);
                continue;
            }
            7 => {
                sleep(Duration::from_millis(rng.random_range(1..10))).await;
                continue;
            }
            8 | 9 => leader.checkpoint(rng.random_range(0..=leader.committed)),
            _ => {
                let from = rng.random_range(0..leader.log.len());
                let to = rng.random_range(from..=leader.log.len());
                // Without entries, a leader names only an entry that the follower has acknowledged.
                let acknowledged = usize::try_from(machine.applied()).unwrap();
                let (from, to) = match acknowledged {
                    _ if from < to => (from, to),
                    0 => (0, 0),
                    applied => (applied + 1, applied + 1),
                };
                leader.append(from, to)
            }
        };
        let delay = Duration::from_micros(rng.random_range(0..4000));
        let (follower, is_late) = (follower.clone(), rng.random_bool(0.4));
        let waits = rng.random_bool(0.8);
        calls.spawn(async move {
            if is_late {
                sleep(delay).await;
            }
            if waits {
                send(&follower, request).await;
            } else {
                // The sender cancels the call.
                let _ = timeout(delay, send(&follower, request)).await;
            }
        });
        for _ in 0..rng.random_range(0..6) {
            tokio::task::yield_now().await;
        }
    }
    leader.depose(&mut rng);
    leader.committed = leader.log.len() - 1;
    let last = leader.committed as u64;
    let catch_up = async {
        while machine.applied() < last {
            send(&follower, leader.append(0, leader.log.len())).await;
            sleep(Duration::from_millis(20)).await;
        }
    };
    let caught_up = timeout(Duration::from_secs(20), catch_up).await;
    let status = follower.status();
    if caught_up.is_err() || status.failure.is_some() {
        return Err(format!("{last} entries were committed: {status:?}"));
    }
    let commands = machine.commands();
    for entry in &leader.log[1..] {
        let found = commands.iter().find(|(index, _)| *index == entry.id.index);
        if found.map(|(_, command)| &command[..]) != Some(entry.body.bytes()) {
            return Err(format!("{:?} is {found:?}", entry.id));
        }
    }
    follower.shutdown().await;
    Ok(())
}

#[test]
fn a_follower_handles_messages_in_any_order() {
    let count = std::env::var("FOLLOWER_SEEDS").map_or(100, |text| text.parse().unwrap());
    let mut failures = Vec::new();
    for seed in 0..count {
        let runtime =
            tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build();
        if let Err(error) = runtime.unwrap().block_on(run_seed(seed)) {
            failures.push(format!("seed {seed}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{}: {:#?}", failures.len(), &failures[..failures.len().min(5)]);
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_waits_until_earlier_entries_are_on_disk() {
    let (storage, machine) = (Storage::new("disk", 1, Trace::begin()), ListMachine::new());
    let config = Config { id: FOLLOWER, ..Config::default() };
    let (disk, state) = (Arc::new(storage.attach()), Box::new(machine.clone()));
    let follower = Consensus::start(config, disk, state, Arc::new(NoTransport)).await.unwrap();
    let mut leader = Leader::first();
    leader.write(8);
    send(&follower, leader.append(0, 2)).await;
    sleep(Duration::from_secs(1)).await;

    // Only the sync of the next entries is slow, and the leader stops waiting for it.
    storage.set_sync_delay(Duration::from_secs(1)..=Duration::from_secs(1));
    let slow = timeout(Duration::from_millis(10), send(&follower, leader.append(2, 5))).await;
    assert!(slow.is_err());
    storage.set_sync_delay_max(Duration::ZERO);
    send(&follower, leader.checkpoint(9)).await;
    assert_eq!((machine.applied(), follower.status().entries_written), (9, 5));
}

/// Returns a follower that has applied all entries of its leader, and whose lease for it has ended.
async fn idle_follower(storage: &Storage) -> (Consensus, Leader) {
    let config = Config { id: FOLLOWER, ..Config::default() };
    let (disk, state) = (Arc::new(storage.attach()), Box::new(ListMachine::new()));
    let follower = Consensus::start(config, disk, state, Arc::new(NoTransport)).await.unwrap();
    let mut leader = Leader::first();
    leader.committed = 1;
    send(&follower, leader.append(0, 2)).await;
    sleep(Duration::from_secs(60)).await;
    assert_eq!(follower.status().applied_index, 1);
    (follower, leader)
}

/// Asks for a vote in a later term, and returns whether it is granted.
async fn votes_for_rival(follower: &Consensus) -> bool {
    let last = to_log_id(EntryId { term: 8, index: 100 });
    match send(follower, Request::Vote(Candidacy::new(Vote::new(9, 3), Some(last)))).await {
        Response::Vote(response) => response.vote_granted,
        other => panic!("{other:?}"),
    }
}

fn vote_of(response: Response) -> Vote {
    match response {
        Response::SnapshotDone { vote } => vote,
        other => panic!("{other:?}"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_checkpoint_that_the_follower_has_renews_the_lease() {
    for term in [1, 2] {
        let (follower, mut leader) = idle_follower(&Storage::new("disk", 1, Trace::begin())).await;
        leader.term = term;
        assert_eq!(vote_of(send(&follower, leader.checkpoint(1)).await), leader.vote());
        assert!(!votes_for_rival(&follower).await, "term {term}");
        sleep(Duration::from_secs(60)).await;
        assert!(votes_for_rival(&follower).await, "term {term}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_leader_that_is_deposed_while_its_checkpoint_is_checked_is_told_so() {
    let storage = Storage::new("disk", 1, Trace::begin());
    let (follower, mut leader) = idle_follower(&storage).await;
    leader.write(3);
    let checkpoint = leader.checkpoint(4);
    (leader.term, leader.committed) = (2, 4);
    storage.set_sync_delay(Duration::from_secs(5)..=Duration::from_secs(5));
    let successor = async {
        sleep(Duration::from_millis(10)).await;
        storage.set_sync_delay_max(Duration::ZERO);
        send(&follower, leader.append(2, 5)).await
    };
    let (response, _) = tokio::join!(send(&follower, checkpoint), successor);
    assert_eq!(vote_of(response), leader.vote());
}
