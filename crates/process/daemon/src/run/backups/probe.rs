//! Tests that this server could take over the backup: that it may use each store, and sees there what the leader has saved.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup::Name;
use backup::stores::{Store, StoreError, StoreSettings};
use futures::future::join_all;
use locks::Mutex;
use server::Backups;
use tokio::time::{Instant, timeout};

use super::places::{PlaceError, Places};

/// The interval at which the settings are looked at.
const TICK: Duration = Duration::from_secs(2);

/// The time between two tests of a directory or of a failing store, and that for a bucket, whose requests cost money.
const INTERVAL: Duration = Duration::from_secs(15);
const BUCKET_INTERVAL: Duration = Duration::from_secs(15 * 60);

/// How long a store has to answer.
const TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, thiserror::Error)]
enum Failure {
    #[error(transparent)]
    Place(#[from] PlaceError),
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(
        "it doesn't see the leader's snapshots there, so that is another store; share the directory, or check the endpoint"
    )]
    OtherStore,
    #[error("no response within {TIMEOUT:?}")]
    Timeout,
    #[error("the test has not run; see the server's log")]
    NotRun,
}

/// Tests the configured stores. `wanted` are those of this server's `-backup`. Never returns.
pub(super) async fn run(backups: Backups, places: Arc<Places>, mut wanted: Vec<String>) {
    let mut stores = Vec::new();
    loop {
        let failures = Mutex::new(BTreeMap::new());
        let tests =
            join_all(stores.iter().map(|it: &String| watch(&backups, &places, it, &failures)));
        let changed = async {
            let mut ticks = 0_u32;
            loop {
                scheduler::grid::sleep(TICK).await;
                let Some(settings) = backups.settings() else { continue };
                // A server that has just joined may not have applied them yet.
                ticks = ticks.saturating_add(1);
                if ticks > 5 {
                    for store in wanted.drain(..).filter(|it| !settings.stores.contains(it)) {
                        tracing::warn!(
                            "the cluster is not backed up to {store}, since -backup only allows it here; run 'consul snapshot configure {store}'"
                        );
                    }
                }
                if settings.stores != stores {
                    return settings.stores.clone();
                }
            }
        };
        let next = tokio::select! {
            biased;
            next = changed => next,
            _ = tests, if !stores.is_empty() => return,
        };
        stores = next;
    }
}

/// Tests one store again and again. A test that hangs is not repeated before it ends.
async fn watch(
    backups: &Backups,
    places: &Arc<Places>,
    store: &str,
    failures: &Mutex<BTreeMap<String, String>>,
) {
    let publish = |failure: Option<&Failure>| {
        let mut failures = failures.lock();
        match failure {
            Some(failure) => failures.insert(store.to_owned(), failure.to_string()),
            None => failures.remove(store),
        };
        backups.set_failures(&failures);
    };
    let is_bucket = places.parse(store).is_ok_and(|it| !matches!(it, StoreSettings::Local(_)));
    loop {
        let newest = backups.newest_snapshot(store);
        let (places, name) = (Arc::clone(places), store.to_owned());
        let mut testing =
            super::on_thread(async move || test(&*places.open(&name)?.0, newest).await);
        let outcome = match timeout(TIMEOUT, &mut testing).await {
            Ok(outcome) => outcome,
            Err(_) => {
                publish(Some(&Failure::Timeout));
                testing.await
            }
        };
        let failure = outcome.unwrap_or(Err(Failure::NotRun)).err();
        publish(failure.as_ref());
        let due = Instant::now()
            + if is_bucket && failure.is_none() { BUCKET_INTERVAL } else { INTERVAL };
        while Instant::now() < due && (newest.is_some() || backups.newest_snapshot(store).is_none())
        {
            scheduler::grid::sleep(TICK).await;
        }
    }
}

/// Looks for the leader's newest snapshot, and begins an upload. It leaves nothing in the store, which may forbid deletions.
async fn test(store: &dyn Store, newest: Option<u64>) -> Result<(), Failure> {
    if let Some(id) = newest
        && !has_snapshot(store, id).await?
    {
        return Err(Failure::OtherStore);
    }
    store.begin_upload(Name { id: 0, encrypted: false }).await?.abort().await;
    Ok(())
}

async fn has_snapshot(store: &dyn Store, id: u64) -> Result<bool, StoreError> {
    let mut denial = None;
    for encrypted in [true, false] {
        match store.read_note(Name { id, encrypted }).await {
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
        None => Ok(store.list().await?.iter().any(|it| it.name.id >= id)),
    }
}

#[cfg(test)]
mod tests {
    use backup::stores::Local;

    use super::*;

    #[tokio::test]
    async fn a_directory_of_the_same_name_is_not_the_same_store() {
        let (shared, own) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        std::fs::write(shared.path().join("consul-7.snap"), "").unwrap();
        test(&Local::new(shared.path()), Some(7)).await.unwrap();
        assert_eq!(std::fs::read_dir(shared.path()).unwrap().count(), 1);
        let other = test(&Local::new(own.path()), Some(7)).await;
        assert!(matches!(other, Err(Failure::OtherStore)), "{other:?}");
    }
}
