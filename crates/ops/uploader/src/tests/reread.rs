//! The daily reading of stored objects, in buckets whose bytes change.

use super::journal::Journal;
use super::*;
use backup::Note;

const DAY: Duration = Duration::from_secs(24 * 3600);

impl MemoryStore {
    fn notes(&self) -> Vec<Note> {
        self.names().into_iter().map(|name| self.note(name).unwrap()).collect()
    }

    /// Returns the keys of its first snapshot and its first change object.
    fn keys(&self) -> [String; 2] {
        [self.names()[0].to_string(), self.changes()[0].to_string()]
    }
}

/// Returns a destination with the default retention.
fn destination(store: &MemoryStore) -> Destination {
    Destination { retention: Retention::default(), ..place(store) }
}

/// Leaves an encrypted snapshot and a change object in each store.
async fn backed_up(shelves: &[&MemoryStore]) -> (Fixture, Settings) {
    let settings = Settings {
        interval: 100 * DAY,
        recipients: Identities::generate().recipients(),
        continuous: Some(Continuous::default()),
        destinations: shelves.iter().map(|store| destination(store)).collect(),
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
    let shelf = MemoryStore::new("shelf");
    let (fixture, settings) = backed_up(&[&shelf]).await;
    let keys = shelf.keys();
    for key in &keys {
        shelf.flip(key);
    }
    let mut days = Vec::new();
    for day in [1, 2, 9, 10, 20, 28] {
        days.push(on_day(day, &fixture, &settings).await);
    }
    let found =
        |key: &String| fixture.log.count(&format!("{key} differs from its upload; a new snapshot"));
    assert_eq!((keys.each_ref().map(found), days[5].1), ([1, 1], [0, 2]), "{days:?}");
    assert!(days.iter().any(|it| it.0.contains("has damaged stored bytes")), "{days:?}");
    let notes = shelf.notes();
    assert!(notes[0].failure.is_some() && notes.last().unwrap().failure.is_none(), "{notes:?}");

    // An operator puts a good copy back.
    shelf.flip(&keys[0]);
    assert_eq!(on_day(60, &fixture, &settings).await.1, [0, 1]);
    assert_eq!(shelf.notes()[0].failure, None);
}

#[tokio::test(start_paused = true)]
async fn damage_is_repaired_only_from_a_copy_that_has_its_checksum() {
    let [shelf, rotten, sound] = ["shelf", "rotten", "sound"].map(MemoryStore::new);
    let (fixture, mut settings) = backed_up(&[&shelf, &sound]).await;
    let keys = shelf.keys();
    for key in &keys {
        shelf.flip(key);
        rotten.bucket.insert(key, shelf.content(key).into());
    }
    settings.destinations.insert(1, destination(&rotten));
    let (alarm, counts) = on_day(28, &fixture, &settings).await;
    assert!(alarm.contains("it was repaired from sound") && counts == [0, 0], "{alarm} {counts:?}");
    for key in &keys {
        assert_eq!(shelf.content(key), sound.content(key), "{key}");
    }
    assert_eq!(on_day(56, &fixture, &settings).await.1, [0, 0]);
    assert_eq!(fixture.log.count("differs from its upload"), 2);
}

#[tokio::test(start_paused = true)]
async fn an_object_without_a_checksum_or_of_another_uploader_is_unverified() {
    let [shelf, other] = ["shelf", "other"].map(MemoryStore::new);
    let (fixture, settings) = backed_up(&[&shelf, &other]).await;
    let [snapshot, changes] = shelf.keys();
    let note = Note { sha256: None, sha256_copy: None, ..shelf.notes().remove(0) };
    shelf.write_note(snapshot.parse().unwrap(), note.encode().into()).await.unwrap();
    shelf.bucket.insert(&changes, other.content(&changes).into());
    assert_eq!(on_day(28, &fixture, &settings).await, (String::new(), [2, 0]));
}

#[tokio::test(start_paused = true)]
async fn a_wrong_checksum_in_a_note_condemns_only_a_damaged_snapshot() {
    // The wrong digits, whether the note has the copy that release 0.7.0 doesn't write, and the number of stores.
    for (digits, has_copy, stores) in [(64, true, 1), (2, false, 1), (64, false, 2)] {
        for is_damaged in [false, true] {
            let shelves = ["shelf", "other"].map(MemoryStore::new);
            let (fixture, settings) = backed_up(&shelves.each_ref()[..stores]).await;
            let shelf = &shelves[0];
            let (name, sound) = (shelf.names()[0], shelf.notes().remove(0));
            let mut sha256 = sound.sha256.clone().unwrap();
            sha256.replace_range(..digits, &"x".repeat(digits));
            let sha256_copy = sound.sha256_copy.clone().filter(|_| has_copy);
            let wrong = Note { sha256: Some(sha256), sha256_copy, ..sound.clone() };
            shelf.write_note(name, wrong.encode().into()).await.unwrap();
            if is_damaged {
                shelf.flip(name);
            }
            let (alarm, _) = on_day(28, &fixture, &settings).await;
            let case = format!("{digits} {has_copy} {stores} {is_damaged}: {alarm}");
            assert_eq!(alarm.contains("damaged stored bytes"), is_damaged, "{case}");
            assert_eq!(shelf.note(name) == Some(sound), !is_damaged, "{case}");
        }
    }
}
