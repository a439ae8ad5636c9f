//! The plan that `consul snapshot list` prints, against what the uploader then removes.

use std::collections::BTreeSet;
use std::time::SystemTime;

use backup::history::ChangeName;
use backup::stores::Store;
use backup::{Depth, Policy, Rotation, StoreMetadata};
use futures::future::BoxFuture;
use locks::Mutex;
use model::history::Origin;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use storage::sim::{Connection, MemoryBucket, Objects, Operation, Request, Response};

use super::journal::Journal;
use super::*;

const INTERVAL: Duration = Duration::from_secs(60);

/// Longer than any wait for the servers within a rotation.
const QUIET: Duration = Duration::from_secs(1);

/// The time from the note of one snapshot to the next snapshot.
#[derive(Debug)]
struct Round {
    /// The store, before its rotation has changed anything.
    before: Objects,
    removed: BTreeSet<String>,
}

#[derive(Debug)]
struct Recorder {
    bucket: Arc<MemoryBucket>,
    /// The key of the note with which the next round begins.
    awaited_note: Mutex<Option<String>>,
    rounds: Mutex<Vec<Round>>,
    last_request: Mutex<Instant>,
}

impl Connection for Recorder {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        let (key, operation) = (request.key.clone(), request.operation.clone());
        let response = request.execute(None);
        *self.last_request.lock() = Instant::now();
        let is_awaited = self.awaited_note.lock().as_ref() == Some(&key);
        match operation {
            Operation::Publish { .. } if key.parse::<Name>().is_ok() => {
                *self.awaited_note.lock() = Some(format!("{key}.json"));
            }
            Operation::Put(_) if is_awaited => {
                *self.awaited_note.lock() = None;
                let before = self.bucket.objects().clone();
                self.rounds.lock().push(Round { before, removed: BTreeSet::new() });
            }
            Operation::Delete => {
                if let Some(round) = self.rounds.lock().last_mut() {
                    round.removed.insert(key);
                }
            }
            _ => {}
        }
        Box::pin(async { response })
    }
}

fn random_settings(rng: &mut StdRng, store: Store, recipients: &Identities) -> Settings {
    let retention = Retention {
        newest: rng.random_range(1..5),
        hourly: rng.random_range(0..2),
        ..Retention::default()
    };
    let place = Destination::new(Arc::new(store), retention, Defaulted::default(), String::new());
    let retain = INTERVAL * rng.random_range(1..7);
    Settings {
        interval: INTERVAL,
        continuous: rng.random_bool(0.8).then(|| Continuous { retain, ..Continuous::default() }),
        recipients: recipients.recipients(),
        destinations: vec![place],
        ..Settings::default()
    }
}

/// Waits for a third of an interval, and then until the store is quiet, so that no event interrupts a rotation.
async fn pause(recorder: &Recorder) {
    sleep(INTERVAL / 3).await;
    while recorder.last_request.lock().elapsed() < QUIET {
        sleep(QUIET).await;
    }
}

/// Runs agents with changing rules through writes, restores and damage, and returns what each rotation has done.
async fn run_history(seed: u64) -> Vec<Round> {
    let (mut rng, fixture) = (StdRng::seed_from_u64(seed), Fixture::new());
    fixture.cluster.set_history(Some(Journal::finished(1)));
    // Notes without an identity would pass for those of servers.
    let identity = br#"{"ID": "one", "Since": "0"}"#;
    fixture.cluster.journal(|journal| journal.write_value(&["consul-snapshot/cluster"], identity));
    let bucket = MemoryStore::new("shelf").bucket;
    let recorder = Arc::new(Recorder {
        bucket: Arc::clone(&bucket),
        awaited_note: Mutex::default(),
        rounds: Mutex::default(),
        last_request: Mutex::new(Instant::now()),
    });
    let keys = Identities::generate();
    for instance in 0..3 {
        let settings =
            random_settings(&mut rng, Store::new(bucket.connect(recorder.clone())), &keys);
        let agent = fixture.start(fixture.cluster.client("a"), seed * 3 + instance, settings);
        for _ in 0..rng.random_range(10..30) {
            pause(&recorder).await;
            let stored = Vec::from_iter(bucket.objects().iter().map(|(key, _)| key.to_owned()));
            let victim = stored.get(rng.random_range(0..stored.len().max(1)));
            match (rng.random_range(0..20), victim) {
                (0, _) => {
                    fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore))
                }
                (1, Some(key)) if !key.starts_with("owner-") => _ = bucket.objects().remove(key),
                (2, Some(key)) if key.parse::<Name>().is_ok() => bucket.insert(key, "cut".into()),
                (3..6, _) => {}
                _ => _ = fixture.cluster.journal(|journal| journal.write(&["key"])),
            }
        }
        pause(&recorder).await;
        agent.stop().await;
    }
    std::mem::take(&mut *recorder.rounds.lock())
}

async fn listed_plan(objects: Objects) -> (Rotation, usize) {
    let bucket = MemoryBucket::new(Default::default(), || SystemTime::UNIX_EPOCH);
    *bucket.objects() = objects;
    let store = Store::new(bucket.open());
    let metadata = StoreMetadata::read(&store, Depth::All).await.unwrap();
    let rules = Policy::noted_rules(&metadata).unwrap();
    let plan = Rotation::by_the_owner(&store, &metadata, rules).await.unwrap();
    (plan, metadata.snapshots.len())
}

#[tokio::test(start_paused = true)]
async fn the_list_calls_expired_exactly_what_the_rotation_removes() {
    let (mut snapshots, mut changes) = (0, 0);
    for seed in 0..4 {
        for (number, Round { before, removed }) in run_history(seed).await.into_iter().enumerate() {
            let (plan, stored) = listed_plan(before).await;
            let place = format!("seed {seed}, round {number}: {plan:#?}");
            assert_eq!(plan.kept.len() + plan.expired_snapshots.len(), stored, "{place}");
            let gone = Vec::from_iter(removed.iter().filter_map(|key| key.parse::<Name>().ok()));
            assert_eq!(gone, plan.expired_snapshots, "{place}");

            // A merge removes further objects.
            let gone = BTreeSet::from_iter(removed.iter().filter_map(|key| key.parse().ok()));
            let expired = BTreeSet::<ChangeName>::from_iter(plan.expired_changes);
            assert!(expired.is_subset(&gone), "{place}");
            snapshots += plan.expired_snapshots.len();
            changes += expired.len();
        }
    }
    assert!(snapshots > 30 && changes > 10, "{snapshots} snapshots, {changes} change objects");
}
