//! Tests that this server could take over the backup: that it sees what the leader has saved to each store, and can write there.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use backup::Name;
use backup::stores::{Store, StoreError};
use futures::future::join_all;
use model::backup::Settings;
use server::Backups;
use tokio::time::{Instant, timeout};

use super::places::{PlaceError, Places};

/// The interval at which the settings are looked at.
const TICK: Duration = Duration::from_secs(2);

/// The time between two tests of a directory or of a failing store, and that for a bucket, whose requests cost money.
const INTERVAL: Duration = Duration::from_secs(15);
const BUCKET_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// How long a store has to answer.
const TIMEOUT: Duration = Duration::from_secs(25);

/// How long a new store has to answer, while an operator waits.
const NEW_TIMEOUT: Duration = Duration::from_secs(15);

#[derive(Debug, thiserror::Error)]
pub(super) enum Failure {
    #[error(transparent)]
    Place(#[from] PlaceError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "it doesn't see the leader's snapshots there, so that is another store; check the endpoint"
    )]
    OtherBucket,
    #[error("it doesn't see the cluster's snapshots there; mount the same share on every server")]
    OtherDirectory,
    #[error(
        "it is inside the data directory, and would be lost with it; choose a store on another machine"
    )]
    InsideData,
    #[error("no response within {0:?}; check the network and the store's server")]
    Timeout(Duration),
    #[error("the test has not run; see the server's log")]
    NotRun,
}

/// One server's tests.
pub(super) struct Probe {
    pub(super) backups: Backups,
    pub(super) places: Arc<Places>,
}

impl Probe {
    /// Tests the cluster's stores. Never returns.
    pub(super) async fn run(self: Arc<Self>) {
        let mut current = Arc::<Settings>::default();
        loop {
            let number = self.backups.wanted_test(None).await;
            let tests =
                join_all(current.stores.iter().map(|store| self.watch(&current, store, number)));
            let changed = async {
                loop {
                    let is_asked = tokio::select! {
                        biased;
                        _ = self.backups.wanted_test(Some(number)) => true,
                        () = scheduler::grid::sleep(TICK) => false,
                    };
                    let settings = self.backups.settings().unwrap_or_else(|| Arc::clone(&current));
                    if is_asked || settings != current {
                        return settings;
                    }
                }
            };
            let next = tokio::select! {
                biased;
                next = changed => next,
                _ = tests, if !current.stores.is_empty() => return,
            };
            current = next;
        }
    }

    /// Tests one store again and again, after the request with this number.
    async fn watch(self: &Arc<Self>, settings: &Settings, store: &str, number: u64) {
        let backups = &self.backups;
        let is_encrypted = !settings.recipients.is_empty();
        loop {
            let began = Instant::now();
            let newest = backups.newest_snapshot(store);
            let probe = Arc::clone(self);
            let url = settings.url(store);
            let has_saved = backups.has_saved(store);
            // The table forgets the use of a store that was just removed, whose directory must not be created again.
            let is_removed = backups
                .settings()
                .is_some_and(|now| now.stores.iter().all(|present| present != store));
            let testing = super::on_thread(async move || {
                let store = probe.places.open(&url)?;
                store.expect_backup(has_saved || is_removed);
                let newest = newest.map(|id| Name { id, encrypted: is_encrypted });
                timeout(TIMEOUT, test(&store, newest, probe.places.data_dir.as_deref()))
                    .await
                    .unwrap_or(Err(Failure::Timeout(TIMEOUT)))
            });
            let failure =
                testing.await.unwrap_or(Err(Failure::NotRun)).err().map(|error| error.to_string());
            backups.set_tested(store, number, failure.as_deref());
            let due = began
                + if store.starts_with('/') || failure.is_some() {
                    INTERVAL
                } else {
                    BUCKET_INTERVAL
                };
            while Instant::now() < due
                && (newest.is_some() || backups.newest_snapshot(store).is_none())
            {
                scheduler::grid::sleep(TICK).await;
            }
        }
    }
}

/// Tests a store that is not yet in the settings.
pub(super) async fn test_new(places: Arc<Places>, store: String) -> Result<(), Failure> {
    let testing = super::on_thread(async move || {
        let store = places.open(&store)?;
        let both = async {
            test(&store, None, places.data_dir.as_deref()).await?;
            Ok(store.inventory().await.map(drop)?)
        };
        timeout(NEW_TIMEOUT, both).await.unwrap_or(Err(Failure::Timeout(NEW_TIMEOUT)))
    });
    testing.await.unwrap_or(Err(Failure::NotRun))
}

/// Returns whether a store has no snapshot, no owner and no changes.
pub(super) async fn is_empty(places: Arc<Places>, store: String) -> Result<bool, Failure> {
    let listing = super::on_thread(async move || {
        let store = places.open(&store)?;
        let list = async {
            let inventory = store.inventory().await?;
            let changes = store.list_changes_after(None, 1).await?;
            Ok(inventory.snapshots.is_empty() && inventory.record.is_none() && changes.is_empty())
        };
        timeout(NEW_TIMEOUT, list).await.unwrap_or(Err(Failure::Timeout(NEW_TIMEOUT)))
    });
    listing.await.unwrap_or(Err(Failure::NotRun))
}

/// Looks for the leader's newest snapshot, and stores a small object.
async fn test(store: &Store, newest: Option<Name>, data_dir: Option<&Path>) -> Result<(), Failure> {
    if let Some((directory, data_dir)) = store.directory().zip(data_dir)
        && directory.is_within(data_dir).await?
    {
        return Err(Failure::InsideData);
    }
    match futures::future::OptionFuture::from(newest.map(|name| has_snapshot(store, name))).await {
        None | Some(Ok(true)) => Ok(store.test_write().await?),
        Some(Ok(false)) if store.directory().is_none() => Err(Failure::OtherBucket),
        Some(Ok(false) | Err(StoreError::Vanished { .. })) => Err(Failure::OtherDirectory),
        Some(Err(error)) => Err(error.into()),
    }
}

async fn has_snapshot(store: &Store, name: Name) -> Result<bool, StoreError> {
    let mut denial = None;
    for encrypted in [name.encrypted, !name.encrypted] {
        match store.read_note(Name { encrypted, ..name }).await {
            Ok(Some(_)) => return Ok(true),
            Ok(None) => {}
            // Without the right to list, S3 answers so for a name that doesn't exist.
            Err(error @ StoreError::AccessDenied { .. }) => denial = Some(error),
            Err(error) => return Err(error),
        }
    }
    match denial {
        Some(error) => Err(error),
        // It may have been rotated away since.
        None => Ok(store.list().await?.iter().any(|snapshot| snapshot.name.id >= name.id)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_directory_must_be_the_leaders_and_outside_the_data() {
        let shared = tempfile::tempdir().unwrap();
        let own = tempfile::tempdir().unwrap();
        let newest = Some(Name { id: 1_479_503_772_206_993_731, encrypted: false });
        std::fs::write(shared.path().join("consul-1479503772206993731.snap"), "").unwrap();
        test(&Store::local(shared.path()), newest, Some(own.path())).await.unwrap();
        assert_eq!(std::fs::read_dir(shared.path()).unwrap().count(), 1);
        let other = test(&Store::local(own.path()), newest, None).await;
        std::assert_matches!(other, Err(Failure::OtherDirectory));
        std::os::unix::fs::symlink(shared.path(), own.path().join("link")).unwrap();
        let inside =
            test(&Store::local(&own.path().join("link")), newest, Some(shared.path())).await;
        std::assert_matches!(inside, Err(Failure::InsideData));
    }
}
