//! An error of the store or of this machine is never a gap, and never leads to another point.

use std::ops::ControlFlow;
use std::sync::Arc;

use backup::history::{self, At, BuildError, Query, ReadError, Source, Timelines};
use backup::stores::{Content, Directory, Store, StoreError, Timeouts, Upload};
use bytes::Bytes;
use futures::future::BoxFuture;
use futures::{FutureExt as _, StreamExt as _, stream};
use model::history::ChangeFilter;
use storage::{Creation, Entry, KeyKind, Storage};

use super::world::{Backup, History};

/// A directory that fails to give one object, at once or after its first byte.
#[derive(Debug)]
struct Failing {
    directory: Directory,
    key: String,
    is_midway: bool,
}

fn failing(backup: &Backup, key: &str, is_midway: bool) -> Store {
    let directory = Directory::new(&backup.path(""), Timeouts::default());
    Store::new(Arc::new(Failing { directory, key: key.to_owned(), is_midway }))
}

impl Storage for Failing {
    fn describe(&self) -> backup::stores::StoreLocation {
        self.directory.describe()
    }

    fn list(&self, query: storage::Query) -> BoxFuture<'_, Result<Vec<Entry>, StoreError>> {
        self.directory.list(query)
    }

    fn get(&self, key: String) -> BoxFuture<'_, Result<Content, StoreError>> {
        if key != self.key {
            return self.directory.get(key);
        }
        let error = StoreError::Unavailable { what: key, why: "busy".to_owned() };
        let opened = match self.is_midway {
            true => Ok(stream::iter([Ok("x".into()), Err(std::io::Error::other(error))]).boxed()),
            false => Err(error),
        };
        async { opened }.boxed()
    }

    fn put(&self, key: String, content: Bytes) -> BoxFuture<'_, Result<(), StoreError>> {
        self.directory.put(key, content)
    }

    fn create_new(
        &self,
        key: String,
        content: Bytes,
    ) -> BoxFuture<'_, Result<Creation, StoreError>> {
        self.directory.create_new(key, content)
    }

    fn begin(
        &self,
        key: String,
        kind: KeyKind,
    ) -> BoxFuture<'_, Result<Box<dyn Upload>, StoreError>> {
        self.directory.begin(key, kind)
    }

    fn delete(&self, key: String) -> BoxFuture<'_, Result<(), StoreError>> {
        self.directory.delete(key)
    }

    fn test_write(&self) -> BoxFuture<'_, Result<(), StoreError>> {
        self.directory.test_write()
    }
}

/// Builds a point, and checks its state. Returns its index.
async fn build(
    store: &Store,
    history: &History,
    timeline: Option<&str>,
    at: At,
) -> Result<u64, BuildError> {
    let timelines = Timelines::read(store).await.unwrap();
    let source = Source { store, timelines: &timelines, timeline, identities: None };
    let built = history::build(source, at, drop).await?;
    history.assert_has(&built);
    Ok(built.point.index)
}

#[tokio::test]
async fn whichever_object_fails_a_point_is_built_or_the_error_is_named() {
    let (history, backup) = (History::new(1, 2, 12), Backup::new());
    // The second base bridges a gap, and the third is the end.
    let bases = [0, 5, 11].map(|at| backup.base(&history, at).to_string());
    let objects = [1..3, 6..8, 8..10].map(|records| backup.object(&history, records).to_string());
    let notes = bases.clone().map(|it| it + ".json");
    let (mut built, mut refused) = (0, 0);
    for (key, is_midway) in
        [bases, objects, notes].concat().iter().flat_map(|it| [(it, false), (it, true)])
    {
        let store = failing(&backup, key, is_midway);
        for timeline in [None, Some("0")] {
            for (at, index) in [
                (At::Latest, 122),
                (At::Index(20), 20),
                (At::Index(90), 90),
                (At::Time(75_000), 70),
            ] {
                match build(&store, &history, timeline, at).await {
                    Ok(found) if found == index => built += 1,
                    Err(BuildError::Read(error)) if error.to_string() == format!("{key}: busy") => {
                        refused += 1
                    }
                    other => panic!("{key}, {timeline:?}, {at:?}: {other:?}"),
                }
            }
        }
    }
    assert!(built > 30 && refused > 30, "{built} built, {refused} refused");
}

#[tokio::test]
async fn an_older_base_stands_in_for_one_that_fails_if_it_gives_the_same_state() {
    let (history, backup) = (History::new(1, 2, 6), Backup::new());
    let [_, newest] = [0, 3].map(|at| backup.base(&history, at));
    backup.object(&history, 1..6);
    let store = failing(&backup, &newest.to_string(), false);
    assert_eq!(build(&store, &history, None, At::Latest).await.unwrap(), 60);
}

#[tokio::test]
async fn a_failing_owner_record_is_no_reason_to_choose_a_timeline() {
    let (history, backup) = (History::new(1, 2, 2), Backup::new());
    backup.base(&history, 1);
    let record = backup::RecordName { number: 1, random: 0 }.to_string();
    std::fs::write(backup.path(&record), "{}").unwrap();
    let refused = build(&failing(&backup, &record, false), &history, None, At::Latest).await;
    std::assert_matches!(refused, Err(BuildError::Read(ReadError::Document(_))));
}

#[tokio::test]
async fn a_list_of_changes_ends_at_an_error() {
    let (history, backup) = (History::new(1, 2, 4), Backup::new());
    backup.base(&history, 0);
    let store = failing(&backup, &backup.object(&history, 1..4).to_string(), false);
    let timelines = Timelines::read(&store).await.unwrap();
    let source = Source { store: &store, timelines: &timelines, timeline: None, identities: None };
    let query = Query { filter: ChangeFilter::default(), since: None };
    let listed = history::list(source, &query, drop, |_| ControlFlow::Continue(())).await;
    std::assert_matches!(listed, Err(BuildError::Read(_)));
}

#[tokio::test]
async fn a_directory_that_vanishes_after_its_listing_has_no_gap() {
    let (history, backup) = (History::new(1, 2, 2), Backup::new());
    backup.base(&history, 1);
    let (store, timelines) = (backup.store(), backup.timelines().await);
    std::fs::remove_dir_all(backup.path("")).unwrap();
    let source = Source { store: &store, timelines: &timelines, timeline: None, identities: None };
    let error = history::build(source, At::Latest, drop).await.unwrap_err();
    std::assert_matches!(
        error,
        BuildError::Read(ReadError::Store(StoreError::Vanished { .. })),
        "{error}"
    );
}
