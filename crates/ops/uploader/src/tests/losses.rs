//! Objects that a store's own records list, and that something else than rotation has removed.

use backup::history::{Flaw, Missing, MissingFinder, PointRange, Timelines, verify_all};
use backup::stores::{Kept, Store};
use futures::future::BoxFuture;
use locks::Mutex;
use model::Index;
use model::history::Origin;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use storage::sim::{self, Connection, Operation, Request, Response};

use super::journal::Journal;
use super::*;

const INTERVAL: Duration = Duration::from_secs(60);

/// Returns settings that keep the `newest` snapshots, and every point of some intervals.
fn rules(stores: &[&MemoryStore], newest: usize, intervals: u32) -> Settings {
    let continuous = Some(Continuous { retain: intervals * INTERVAL, ..Continuous::default() });
    let mut settings = Settings { interval: INTERVAL, continuous, ..settings(stores) };
    for destination in &mut settings.destinations {
        destination.retention = Retention { newest, ..Retention::default() };
    }
    settings
}

impl Fixture {
    /// Writes three times in each interval.
    async fn work(&self, intervals: u32) {
        for _ in 0..3 * intervals {
            sleep(INTERVAL / 6).await;
            self.cluster.journal(|journal| journal.write(&["key"]));
            sleep(INTERVAL / 6).await;
        }
    }

    /// Returns the output of the check of the continuous backup, unless that passes.
    fn failure(&self) -> Option<String> {
        let check = self.cluster.check("a", "Consul Snapshot Agent Continuous Backup").unwrap();
        (check.status != "passing").then_some(check.output)
    }
}

/// Leaves snapshots of the records 2, 8, 14 and 20 in each store, and one object of changes between each two.
async fn backed_up(settings: &Settings) -> Fixture {
    let fixture = Fixture::new();
    fixture.cluster.set_history(Some(Journal::finished(1)));
    let agent = fixture.start(fixture.cluster.client("a"), 1, settings.clone());
    fixture.work(3).await;
    sleep(INTERVAL / 6).await;
    agent.stop().await;
    fixture
}

async fn missing(store: &Store) -> Missing {
    MissingFinder::default().find(store).await.unwrap()
}

fn indexes(ranges: &[PointRange]) -> Vec<(Index, Index)> {
    ranges.iter().map(|range| (range.from, range.to)).collect()
}

/// What is removed, by the positions of the objects, and what the store then lacks.
struct Case {
    snapshots: &'static [usize],
    notes: &'static [usize],
    changes: &'static [usize],
    removes_lists: bool,
    lost_points: &'static [(Index, Index)],
    lost_snapshots: &'static [usize],
}

const NOTHING: Case = Case {
    snapshots: &[],
    notes: &[],
    changes: &[],
    removes_lists: false,
    lost_points: &[],
    lost_snapshots: &[],
};

/// A snapshot has the index after its record, so it restores two points.
const CASES: [Case; 8] = [
    Case { changes: &[0, 1], lost_points: &[(4, 7), (10, 13)], ..NOTHING },
    Case { changes: &[1], lost_points: &[(10, 13)], ..NOTHING },
    Case { snapshots: &[1], lost_snapshots: &[1], ..NOTHING },
    Case { snapshots: &[0, 1], lost_points: &[(3, 13)], lost_snapshots: &[0, 1], ..NOTHING },
    Case { notes: &[0], lost_points: &[(3, 7)], ..NOTHING },
    Case { snapshots: &[0, 1], notes: &[0, 1], lost_points: &[(3, 13)], ..NOTHING },
    Case {
        snapshots: &[0, 1],
        notes: &[0, 1],
        changes: &[0, 1],
        lost_points: &[(3, 13)],
        ..NOTHING
    },
    // Only the owner record is left of them.
    Case {
        snapshots: &[0, 1],
        notes: &[0, 1],
        changes: &[0, 1],
        removes_lists: true,
        lost_points: &[(3, 13)],
        ..NOTHING
    },
];

impl Case {
    fn apply(&self, store: &MemoryStore) {
        let (names, changes) = (store.names(), store.changes());
        let mut keys: Vec<String> =
            self.snapshots.iter().map(|&at| names[at].to_string()).collect();
        keys.extend(self.notes.iter().map(|&at| format!("{}.json", names[at])));
        keys.extend(self.changes.iter().map(|&at| changes[at].to_string()));
        let mut objects = store.bucket.objects();
        if self.removes_lists {
            let all = objects.iter().map(|(key, _)| key.to_owned());
            keys.extend(all.filter(|key| key.starts_with("checksums/")));
        }
        for key in keys {
            objects.remove(&key);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_loss_fails_the_check_and_the_verification_until_it_is_given_up() {
    for (number, case) in CASES.iter().enumerate() {
        let store = MemoryStore::new("shelf");
        let settings = rules(&[&store], 30, 100);
        let fixture = backed_up(&settings).await;
        let names = store.names();
        case.apply(&store);

        let check = verify_all(&store, None, drop).await.unwrap();
        assert_eq!(indexes(&check.lost), case.lost_points, "{number}");
        let flaw = |&at: &usize| (Kept::Snapshot(names[at]), Flaw::Missing);
        assert_eq!(check.flaws, Vec::from_iter(case.lost_snapshots.iter().map(flaw)), "{number}");

        let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
        sleep(INTERVAL / 4).await;
        let failure = fixture.failure().unwrap();
        assert!(failure.contains("has lost what its rules keep"), "{number}: {failure}");
        for range in &check.lost {
            assert!(failure.contains(&range.to_string()), "{number}: {failure}");
        }
        fixture.work(2).await;
        assert_eq!(fixture.failure(), Some(failure), "{number}");

        missing(&store).await.release(&store).await.unwrap();
        fixture.work(1).await;
        assert_eq!(fixture.failure(), None, "{number}");
        assert!(verify_all(&store, None, drop).await.unwrap().is_sound(), "{number}");
    }
}

#[tokio::test(start_paused = true)]
async fn another_store_repairs_a_loss_after_a_start_or_an_audit() {
    for (number, case) in CASES.iter().enumerate() {
        let [store, other] = ["shelf", "other"].map(MemoryStore::new);
        let settings = rules(&[&store, &other], 30, 100);
        let fixture = backed_up(&settings).await;
        let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
        if number % 2 == 0 {
            fixture.work(1).await;
        }
        case.apply(&store);
        fixture.work(1).await;

        let failure = fixture.failure().unwrap();
        assert!(
            failure.contains("copied from other") && !failure.contains("has lost"),
            "{failure}"
        );
        let reached = Timelines::read(&store).await.unwrap().all[0].reached();
        assert!(reached.len() == 1 && reached[0].from == 2, "{number}: {reached:?}");
        assert!(verify_all(&store, None, drop).await.unwrap().is_sound(), "{number}");
        // The warning ends alike in all cases, and that takes long.
        if number < testkit::size(2, CASES.len()) {
            fixture.work(11).await;
            assert_eq!(fixture.failure(), None, "{number}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_damaged_copy_repairs_no_loss() {
    let [store, other] = ["shelf", "other"].map(MemoryStore::new);
    let settings = rules(&[&store, &other], 30, 100);
    let fixture = backed_up(&settings).await;
    let (snapshot, changes) = (other.names()[1], other.changes()[1]);
    Case { snapshots: &[1], changes: &[1], ..NOTHING }.apply(&store);
    other.flip(snapshot);
    other.flip(changes);
    let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
    fixture.work(1).await;
    assert!(!store.names().contains(&snapshot) && !store.changes().contains(&changes));
    let failure = fixture.failure().unwrap();
    assert!(failure.contains("the indexes 9 to 13"), "{failure}");
}

#[tokio::test(start_paused = true)]
async fn a_loss_expires_under_the_rules() {
    // Without rotation, it is the bucket's own rules that remove old objects.
    for newest in [4, 0] {
        let store = MemoryStore::new("shelf");
        let settings = rules(&[&store], newest, 6);
        let fixture = backed_up(&settings).await;
        Case { snapshots: &[0, 1], changes: &[0, 1], ..NOTHING }.apply(&store);
        let _agent = fixture.start(fixture.cluster.client("a"), 2, settings);
        fixture.work(1).await;
        assert!(fixture.failure().unwrap().contains("has lost"), "{newest}");
        fixture.work(7).await;
        assert_eq!(fixture.failure(), None, "{newest}");
    }
}

/// Refuses some removals, and loses the responses to others.
#[derive(Debug)]
struct Interrupter(Mutex<StdRng>);

impl Connection for Interrupter {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        let fault = match (&request.operation, self.0.lock().random_range(0..8)) {
            (Operation::Delete, 0) => Some(sim::Fault::Refused),
            (Operation::Delete, 1) => Some(sim::Fault::ResponseLost),
            _ => None,
        };
        Box::pin(async move { request.execute(fault) })
    }
}

/// Gives every request some time, in which an uploader goes on.
#[derive(Debug)]
struct Slow;

impl Connection for Slow {
    fn send(&self, request: Request) -> BoxFuture<'_, Result<Response, StoreError>> {
        Box::pin(async move {
            if matches!(request.operation, Operation::List(_)) {
                sleep(INTERVAL / 7).await;
            }
            request.execute(None)
        })
    }
}

#[tokio::test(start_paused = true)]
async fn no_rotation_looks_like_a_loss() {
    let mut removals = 0;
    for seed in 0..4 {
        let mut rng = StdRng::seed_from_u64(seed);
        let fixture = Fixture::new();
        fixture.cluster.set_history(Some(Journal::finished(1)));
        let store = MemoryStore::new("shelf");
        let interrupter = Arc::new(Interrupter(Mutex::new(StdRng::seed_from_u64(seed))));
        let slow = Store::new(store.bucket.connect(Arc::new(Slow)));
        for instance in 0..4 {
            let intervals = [1, 2, 5, 50][rng.random_range(0..4)];
            let mut settings = rules(&[&store], rng.random_range(1..5), intervals);
            let destination = &mut settings.destinations[0];
            destination.retention.hourly = rng.random_range(0..3);
            destination.store = Arc::new(Store::new(store.bucket.connect(interrupter.clone())));
            let agent = fixture.start(fixture.cluster.client("a"), seed * 4 + instance, settings);
            fixture.work(1).await;
            for _ in 0..rng.random_range(1..5) {
                if rng.random_bool(0.2) {
                    fixture.cluster.journal(|journal| journal.start_timeline(Origin::Restore));
                }
                let before = store.changes();
                let ((), check) = tokio::join!(fixture.work(2), verify_all(&slow, None, drop));
                let check = check.unwrap();
                assert!(check.is_sound(), "seed {seed}: {check:?}");
                removals += usize::from(before.first() != store.changes().first());
            }
            agent.stop().await;
        }
        assert_eq!(fixture.log.count("has lost"), 0, "seed {seed}");
    }
    assert!(removals > 5, "{removals}");
}
