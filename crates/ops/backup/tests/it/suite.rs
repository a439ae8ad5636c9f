//! A test suite for all kinds of stores.

use std::time::{Duration, SystemTime};

use backup::attempts::{Entry, Record};
use backup::history::{ChangeName, ChangeUpload};
use backup::stores::{Inventory, NOTE_SIZE_MAX, Store, StoreError};
use backup::{Branch, Fingerprint, Heartbeat, Name, RecordName, Retention, Rotator, Series};
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use futures::stream::{self, StreamExt, TryStreamExt};

/// A store to test, and the resources that must outlive it.
pub(crate) struct Fixture {
    pub(crate) store: Store,
    pub(crate) resources: Box<dyn std::any::Any>,
}

/// The tests number their snapshots from this time on.
const FIRST_ID: u64 = 1_500_000_000_000_000_000;

/// Lists the tests of the suite: calls another macro with the given arguments and all names.
macro_rules! promises {
    ($made:ident $($given:expr)*) => {
        $made!($($given)*;
            a_new_store_is_empty
            snapshots_round_trip
            nothing_is_shown_before_it_is_published
            an_aborted_upload_leaves_nothing
            concurrent_uploads_are_independent
            notes_are_stored_next_to_snapshots
            a_removed_snapshot_is_gone
            a_thousand_and_more_are_listed_and_rotated
            changes_are_kept_apart_from_snapshots
            changes_are_listed_across_pages
            the_newest_owner_record_is_found
            heartbeats_are_kept_apart_and_a_bucket_tells_its_time
            each_record_of_an_attempt_has_one_writer
            attempts_are_no_backup
        );
    };
}

/// Creates the tests for a kind of store; the second argument is an expression for a new, empty store.
macro_rules! store_suite {
    ($kind:ident, $new:expr) => {
        mod $kind {
            #[allow(unused_imports, reason = "not each kind needs all of what is around it")]
            use super::*;

            promises!(store_tests $new);
        }
    };
}

macro_rules! store_tests {
    ($new:expr; $($test_case:ident)*) => {
        $(
            #[tokio::test]
            async fn $test_case() {
                let fixture: crate::suite::Fixture = $new.await;
                crate::suite::$test_case(&fixture.store).await;
                drop(fixture.resources);
            }
        )*
    };
}

/// A test of the suite; it requires an empty store.
pub(crate) type TestCase = for<'a> fn(&'a Store) -> BoxFuture<'a, ()>;

macro_rules! listed {
    (; $($test_case:ident)*) => {
        /// All tests by name, for stores that aren't created in a test of their own.
        pub(crate) const TEST_CASES: &[(&str, TestCase)] =
            &[$((stringify!($test_case), |store| Box::pin($test_case(store)))),*];
    };
}

promises!(listed);

/// The size of an upload's parts.
pub(crate) const PART: usize = 8 << 20;

pub(crate) fn named(number: u64) -> Name {
    Name { id: FIRST_ID + number, encrypted: false }
}

/// Returns this many bytes of a pattern.
pub(crate) fn content(size: usize) -> Bytes {
    let pattern: Vec<u8> = (0..=250).collect();
    Bytes::from(pattern.repeat(size / pattern.len() + 1)).slice(..size)
}

pub(crate) async fn write(store: &Store, name: Name, content: &[u8]) -> Result<(), StoreError> {
    let mut upload = store.begin_upload(name).await?;
    for piece in content.chunks(1_000_003) {
        if let Err(error) = upload.write(Bytes::copy_from_slice(piece)).await {
            upload.abort().await;
            return Err(error);
        }
    }
    upload.publish().await
}

pub(crate) async fn read(store: &Store, name: Name) -> std::io::Result<Bytes> {
    let content = store.get(name).await.map_err(std::io::Error::other)?;
    let pieces: Vec<Bytes> = content.try_collect().await?;
    Ok(pieces.concat().into())
}

pub(crate) async fn ids(store: &Store) -> Vec<u64> {
    let listed = store.list().await.unwrap();
    listed.iter().map(|stored| stored.name.id - FIRST_ID).collect()
}

pub(crate) async fn a_new_store_is_empty(store: &Store) {
    assert_eq!(store.list().await.unwrap(), []);
    let got = store.get(named(1)).await.map(|_| ());
    std::assert_matches!(got, Err(StoreError::NotFound(_)));
    assert_eq!(store.read_note(named(1)).await.unwrap(), None);
    store.remove(named(1)).await.unwrap();
    assert_ne!(store.describe().name(), "");
}

pub(crate) async fn snapshots_round_trip(store: &Store) {
    // No bytes, less than a part, a whole part, and more parts than are sent at once.
    for (id, size) in [(4, 0), (3, 10), (1, PART), (2, 2 * PART + 1)] {
        write(store, named(id), &content(size)).await.unwrap();
        assert!(read(store, named(id)).await.unwrap() == content(size), "{size}");
    }
    let listed: Vec<(u64, u64)> = (store.list().await.unwrap().iter())
        .map(|stored| (stored.name.id - FIRST_ID, stored.size))
        .collect();
    let sizes = [(1, PART as u64), (2, 2 * PART as u64 + 1), (3, 10), (4, 0)];
    assert_eq!(listed, sizes);
    let encrypted = Name { encrypted: true, ..named(3) };
    write(store, encrypted, b"sealed").await.unwrap();
    assert_eq!(read(store, encrypted).await.unwrap(), &b"sealed"[..]);
    assert_eq!(ids(store).await, [1, 2, 3, 3, 4]);
}

pub(crate) async fn nothing_is_shown_before_it_is_published(store: &Store) {
    for size in [10, 2 * PART + 10] {
        let mut upload = store.begin_upload(named(1)).await.unwrap();
        upload.write(content(size)).await.unwrap();
        assert_eq!(store.list().await.unwrap(), []);
        assert!(store.get(named(1)).await.is_err());
        upload.publish().await.unwrap();
        let listed = store.list().await.unwrap();
        assert_eq!((listed.len(), listed[0].size), (1, size as u64));
        let age = listed[0].modified_at.elapsed().unwrap_or_default();
        assert!(age.as_secs() < 600, "{age:?}");
        store.remove(named(1)).await.unwrap();
    }
}

pub(crate) async fn an_aborted_upload_leaves_nothing(store: &Store) {
    for size in [10, 2 * PART + 10] {
        let mut upload = store.begin_upload(named(1)).await.unwrap();
        upload.write(content(size)).await.unwrap();
        upload.abort().await;
        let mut upload = store.begin_upload(named(2)).await.unwrap();
        upload.write(content(size)).await.unwrap();
        drop(upload);
    }
    assert_eq!(store.list().await.unwrap(), []);
    assert!(store.get(named(1)).await.is_err());
    // A new upload with the same name succeeds.
    write(store, named(1), b"now").await.unwrap();
    assert_eq!(read(store, named(1)).await.unwrap(), &b"now"[..]);
}

pub(crate) async fn concurrent_uploads_are_independent(store: &Store) {
    let written = (1..=2).map(|id| async move {
        let size = PART + usize::try_from(id).unwrap();
        write(store, named(id), &content(size)).await.unwrap();
    });
    join_all(written).await;
    for id in 1..=2 {
        let size = PART + usize::try_from(id).unwrap();
        assert_eq!(read(store, named(id)).await.unwrap().len(), size);
    }
}

pub(crate) async fn notes_are_stored_next_to_snapshots(store: &Store) {
    for id in 1..=3 {
        write(store, named(id), b"x").await.unwrap();
    }
    assert_eq!(store.read_note(named(2)).await.unwrap(), None);
    // Notes can be replaced, and have a maximum size.
    for note in [b"{\"a\":1}".to_vec(), vec![b' '; NOTE_SIZE_MAX], b"{}".to_vec()] {
        let note = Bytes::from(note);
        store.write_note(named(2), note.clone()).await.unwrap();
        assert_eq!(store.read_note(named(2)).await.unwrap(), Some(note));
    }
    let long = Bytes::from(vec![b' '; NOTE_SIZE_MAX + 1]);
    store.write_note(named(3), long).await.unwrap_err();
    let noted: Vec<(u64, bool)> = (store.list().await.unwrap().iter())
        .map(|stored| (stored.name.id - FIRST_ID, stored.has_note))
        .collect();
    assert_eq!(noted, [(1, false), (2, true), (3, false)]);
    store.remove(named(2)).await.unwrap();
    assert_eq!(store.read_note(named(2)).await.unwrap(), None);
    assert_eq!(ids(store).await, [1, 3]);
}

pub(crate) async fn a_removed_snapshot_is_gone(store: &Store) {
    for id in 1..=3 {
        write(store, named(id), b"x").await.unwrap();
    }
    store.remove(named(2)).await.unwrap();
    store.remove(named(2)).await.unwrap();
    assert_eq!(ids(store).await, [1, 3]);
    let got = store.get(named(2)).await.map(|_| ());
    std::assert_matches!(got, Err(StoreError::NotFound(_)));
}

pub(crate) async fn a_thousand_and_more_are_listed_and_rotated(store: &Store) {
    let all: Vec<u64> = (1_479_503_772_000_000_000..).take(1_050).collect();
    stream::iter(&all)
        .for_each_concurrent(16, |id| async move {
            write(store, named(*id), b"x").await.unwrap();
        })
        .await;
    assert_eq!(ids(store).await, all);
    let retention = Retention { newest: 1_020, ..Retention::default() };
    let names: Vec<Name> = all.iter().copied().map(named).collect();
    for expired in retention.expired(&names) {
        store.remove(expired).await.unwrap();
    }
    assert_eq!(ids(store).await, all[30..]);
}

pub(crate) fn changes(timeline: u128, after: u64) -> ChangeName {
    let timeline = uuid::Uuid::from_u128(timeline);
    ChangeName::new(timeline, after, after + 1)
}

async fn change_names(store: &Store) -> Vec<ChangeName> {
    store.list_changes().await.unwrap().iter().map(|stored| stored.name).collect()
}

pub(crate) async fn changes_are_kept_apart_from_snapshots(store: &Store) {
    let (small, large) = (changes(1, 9), changes(u128::MAX, 0));
    assert_eq!(change_names(store).await, []);
    write(store, named(1), b"x").await.unwrap();
    let mut upload = store.begin_changes(large).await.unwrap();
    upload.write(content(PART + 1)).await.unwrap();
    assert_eq!(change_names(store).await, []);
    upload.publish().await.unwrap();
    ChangeUpload::begin(store, changes(2, 0), &[]).await.unwrap().abort().await;
    // A second upload of a name replaces the first.
    let first = ChangeUpload::put(store, small, b"first", &[]).await.unwrap();
    first.read_back(store).await.unwrap();
    let second = ChangeUpload::put(store, small, b"the second", &[]).await.unwrap();
    second.read_back(store).await.unwrap();
    first.read_back(store).await.unwrap_err();
    let listed = store.list_changes().await.unwrap();
    let listed: Vec<_> = listed.iter().map(|stored| (stored.name, stored.size)).collect();
    assert_eq!(listed, [(small, second.size), (large, PART as u64 + 1)]);
    for _ in 0..2 {
        store.remove_changes(small).await.unwrap();
    }
    let got = store.get_changes(small).await.map(|_| ());
    std::assert_matches!(got, Err(StoreError::NotFound(_)));
    assert_eq!((ids(store).await, change_names(store).await), (vec![1], vec![large]));
}

pub(crate) async fn changes_are_listed_across_pages(store: &Store) {
    let all: Vec<_> = (0..1_050).map(|after| changes(u128::from(after / 700), after)).collect();
    stream::iter(&all)
        .for_each_concurrent(16, |name| async move {
            ChangeUpload::put(store, *name, b"x", &[]).await.unwrap();
        })
        .await;
    assert_eq!(change_names(store).await, all);
    assert_eq!(store.list().await.unwrap(), []);
    for (after, expected) in [(697, &all[698..703]), (1_047, &all[1_048..])] {
        let page = store.list_changes_after(Some(all[after]), 5).await.unwrap();
        assert_eq!(Vec::from_iter(page.iter().map(|stored| stored.name)), expected);
    }
}

pub(crate) async fn the_newest_owner_record_is_found(store: &Store) {
    assert_eq!(store.inventory().await.unwrap().record, None);
    let [old, new] = [(9, u64::MAX), (10, 0)].map(|(number, random)| RecordName { number, random });
    store.append_record(new, "new".into()).await.unwrap();
    store.append_record(old, "old".into()).await.unwrap();
    let inventory = store.inventory().await.unwrap();
    assert_eq!((inventory.record, inventory.snapshots), (Some(new), vec![]));
    assert_eq!(store.read_record(new).await.unwrap(), "new");
}

pub(crate) async fn heartbeats_are_kept_apart_and_a_bucket_tells_its_time(store: &Store) {
    // A directory takes a heartbeat only beside a backup.
    let record = RecordName { number: 1, random: 1 };
    store.append_record(record, Bytes::from_static(b"{}")).await.unwrap();
    let before = store.inventory().await.unwrap();
    let generation = Branch::Generation(1);
    let cluster = Fingerprint::new("root", "dc1");
    let series = Series { cluster, generation, writer: Rotator::Servers };
    let beat = |counter| Heartbeat { counter, generation, node: "s1".to_owned(), oldest: 9 };
    for counter in [9, 10] {
        store.write_heartbeat(series, &beat(counter)).await.unwrap();
    }
    let [newest] = store.list_heartbeats().await.unwrap()[..] else { panic!("not one series") };
    assert_eq!(Heartbeat::decode(&store.read_heartbeat(newest).await.unwrap()), Some(beat(10)));
    assert_eq!(store.inventory().await.unwrap(), before);
    assert_eq!(store.list_changes().await.unwrap(), []);

    if store.directory().is_none() {
        let now = store.now().await.unwrap();
        let margin = Duration::from_secs(600);
        assert!((now - margin..now + margin).contains(&SystemTime::now()), "{now:?}");
    }
}

pub(crate) fn claim(attempt: u128) -> Record {
    Record::Claim { attempt: uuid::Uuid::from_u128(attempt), node: "s1".to_owned() }
}

pub(crate) async fn each_record_of_an_attempt_has_one_writer(store: &Store) {
    assert_eq!(store.last_attempt().await.unwrap(), None);
    for tested in join_all([store.has_conditional_create(), store.has_conditional_create()]).await {
        assert!(tested.unwrap());
    }
    let claims = [1, 2, 3].map(claim);
    for number in 1..=2 {
        let outcomes =
            join_all(claims.iter().map(|claim| store.append_attempt(number, claim))).await;
        let outcomes = Vec::from_iter(outcomes.into_iter().map(Result::unwrap));
        let last = store.last_attempt().await.unwrap().unwrap();
        assert_eq!(last.number, number);
        for (claim, has_won) in claims.iter().zip(outcomes) {
            assert_eq!(has_won, *claim == last.record);
            assert_eq!(store.append_attempt(number, claim).await.unwrap(), has_won);
        }
    }
    assert!(store.append_attempt(10, &Record::Added).await.unwrap());
    assert!(!store.append_attempt(9, &claim(4)).await.unwrap());
    assert_eq!(
        store.last_attempt().await.unwrap(),
        Some(Entry { number: 10, record: Record::Added })
    );
}

pub(crate) async fn attempts_are_no_backup(store: &Store) {
    assert!(store.append_attempt(1, &claim(1)).await.unwrap());
    assert!(store.has_conditional_create().await.unwrap());
    assert_eq!(store.inventory().await.unwrap(), Inventory::default());
    assert_eq!(store.list_changes().await.unwrap(), []);
    assert_eq!(store.list_heartbeats().await.unwrap(), []);
}
