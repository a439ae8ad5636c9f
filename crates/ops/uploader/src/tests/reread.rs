//! The daily reading of stored objects, in buckets whose bytes change.

use bytes::Bytes;
use futures::TryStreamExt as _;
use storage::Storage;

use super::counted::Counted;
use super::journal::Journal;
use super::*;
use backup::stores::{Layout, Timeouts};
use backup::{Listed, Note};

const DAY: Duration = Duration::from_secs(24 * 3600);

struct Shelf {
    bucket: Arc<dyn Storage>,
    store: Arc<Layout>,
}

impl Shelf {
    fn new(name: &str) -> Self {
        let bucket = storage::Bucket::new(
            Arc::new(Counted::default()),
            "p",
            name.into(),
            Timeouts::default(),
        );
        let bucket: Arc<dyn Storage> = Arc::new(bucket.unwrap());
        Self { store: Arc::new(Layout::new(Arc::clone(&bucket))), bucket }
    }

    async fn read(&self, key: &str) -> Vec<u8> {
        let pieces: Vec<Bytes> =
            self.bucket.get(key.to_owned()).await.unwrap().try_collect().await.unwrap();
        pieces.concat()
    }

    async fn flip(&self, key: &str) {
        let mut bytes = self.read(key).await;
        *bytes.last_mut().unwrap() ^= 1;
        self.bucket.put(key.to_owned(), bytes.into()).await.unwrap();
    }

    async fn notes(&self) -> Vec<Note> {
        let listed = Listed::read_all(&*self.store, self.store.list().await.unwrap()).await;
        listed.iter().map(|it| it.note.present().unwrap().clone()).collect()
    }

    /// Returns the keys of its first snapshot and its first change object.
    async fn keys(&self) -> [String; 2] {
        let (snapshots, changes) =
            (self.store.list().await.unwrap(), self.store.list_changes().await.unwrap());
        [snapshots[0].name.to_string(), changes[0].name.to_string()]
    }
}

/// Leaves an encrypted snapshot and a change object in each store.
async fn backed_up(shelves: &[&Shelf]) -> (Fixture, Settings) {
    let place = |it: &&Shelf| {
        Destination::new(
            it.store.clone(),
            Retention::default(),
            Defaulted::default(),
            String::new(),
        )
    };
    let settings = Settings {
        interval: 100 * DAY,
        recipients: Identities::generate().recipients(),
        continuous: Some(Continuous::default()),
        destinations: shelves.iter().map(place).collect(),
        ..Settings::default()
    };
    let fixture = Fixture::new();
    fixture.cluster.set_history(Some(Journal::finished(1)));
    let agent = fixture.start(fixture.cluster.client("a"), 1, settings.clone());
    sleep(TAKES).await;
    fixture.cluster.journal(|journal| journal.write(&["key"]));
    sleep(TAKES).await;
    agent.stop().await;
    (fixture, settings)
}

/// Runs an agent for a minute on a later day. Returns its alarm, and the numbers of unverified and damaged objects.
async fn on_day(day: i64, fixture: &Fixture, settings: &Settings) -> (String, [u64; 2]) {
    let agent =
        fixture.start(fixture.cluster.client("a"), day.cast_unsigned() + 1, settings.clone());
    agent.offset.store(day * 24 * 3600 * 1_000_000_000, Ordering::Relaxed);
    sleep(MINUTE).await;
    let check = fixture.cluster.check("a", "Consul Snapshot Agent Continuous Backup").unwrap();
    agent.stop().await;
    let reread = settings.destinations[0].reread.lock().unwrap();
    (
        if check.status == "passing" { String::new() } else { check.output },
        [reread.unverified, reread.damaged],
    )
}

#[tokio::test(start_paused = true)]
async fn each_object_has_one_turn_in_a_month_and_damage_causes_a_base() {
    let shelf = Shelf::new("shelf");
    let (fixture, settings) = backed_up(&[&shelf]).await;
    let keys = shelf.keys().await;
    for key in &keys {
        shelf.flip(key).await;
    }
    let mut days = Vec::new();
    for day in [1, 2, 9, 10, 20, 28] {
        days.push(on_day(day, &fixture, &settings).await);
    }
    let found =
        |key: &String| fixture.log.count(&format!("{key} differs from its upload; a new snapshot"));
    assert_eq!((keys.each_ref().map(found), days[5].1), ([1, 1], [0, 2]), "{days:?}");
    assert!(days.iter().any(|it| it.0.contains("has damaged stored bytes")), "{days:?}");
    let notes = shelf.notes().await;
    assert!(notes[0].failure.is_some() && notes.last().unwrap().failure.is_none(), "{notes:?}");

    // An operator puts a good copy back.
    shelf.flip(&keys[0]).await;
    assert_eq!(on_day(60, &fixture, &settings).await.1, [0, 1]);
    assert_eq!(shelf.notes().await[0].failure, None);
}

#[tokio::test(start_paused = true)]
async fn damage_is_repaired_only_from_a_copy_that_has_its_checksum() {
    let [shelf, rotten, sound] = ["shelf", "rotten", "sound"].map(Shelf::new);
    let (fixture, mut settings) = backed_up(&[&shelf, &sound]).await;
    let keys = shelf.keys().await;
    for key in &keys {
        shelf.flip(key).await;
        rotten.bucket.put(key.clone(), shelf.read(key).await.into()).await.unwrap();
    }
    let store = rotten.store.clone();
    settings.destinations.insert(
        1,
        Destination::new(store, Retention::default(), Defaulted::default(), String::new()),
    );
    let (alarm, counts) = on_day(28, &fixture, &settings).await;
    assert!(alarm.contains("it was repaired from sound") && counts == [0, 0], "{alarm} {counts:?}");
    for key in &keys {
        assert_eq!(shelf.read(key).await, sound.read(key).await, "{key}");
    }
    assert_eq!(on_day(56, &fixture, &settings).await.1, [0, 0]);
    assert_eq!(fixture.log.count("differs from its upload"), 2);
}

#[tokio::test(start_paused = true)]
async fn an_object_without_a_checksum_or_of_another_uploader_is_unverified() {
    let [shelf, other] = ["shelf", "other"].map(Shelf::new);
    let (fixture, settings) = backed_up(&[&shelf, &other]).await;
    let [snapshot, changes] = shelf.keys().await;
    let note = Note { sha256: None, ..shelf.notes().await.remove(0) };
    shelf.store.write_note(snapshot.parse().unwrap(), note.encode().into()).await.unwrap();
    shelf.bucket.put(changes.clone(), other.read(&changes).await.into()).await.unwrap();
    assert_eq!(on_day(28, &fixture, &settings).await, (String::new(), [2, 0]));
}
