//! Removes old snapshots after a new one was saved.

use std::time::Duration;

use tokio::time::Instant;

use super::Destination;
use super::leader_lock::LeaderLock;
use super::take::{LONG_STORE_TIMEOUT, STORE_TIMEOUT, with_timeout};
use crate::Name;

/// The time after which a rotation leaves the rest to the next one.
const ROTATION_TIMEOUT: Duration = Duration::from_secs(15 * 60);

/// Removes the snapshots that the retention rules don't keep, as long as the lock is held.
///
/// `saved` and all newer snapshots are kept in any case.
pub(super) async fn rotate(
    place: &Destination,
    saved: Name,
    lock: &LeaderLock<'_>,
    newest: &mut Option<u64>,
) -> Result<(), String> {
    if place.retention.keeps_all() {
        return Ok(());
    }
    let store = &place.store;
    let stored = with_timeout(LONG_STORE_TIMEOUT, store, store.list()).await?;
    let names: Vec<Name> = stored.iter().map(|stored| stored.name).collect();
    // Another instance may have saved a newer snapshot; the next id must be greater.
    *newest = (*newest).max(names.iter().map(|name| name.id).max());
    let mut failures = Vec::new();
    let begun = Instant::now();
    for name in place.retention.expired(&names) {
        if name >= saved {
            continue;
        }
        // After the lock is lost, the new leader decides what to remove.
        if !lock.is_held() {
            break;
        }
        // A snapshot under a legal hold doesn't prevent the removal of others.
        match with_timeout(STORE_TIMEOUT, store, store.remove(name)).await {
            Ok(()) => tracing::debug!("Removed snapshot {}", name.id),
            Err(error) => failures.push(error),
        }
        if begun.elapsed() > ROTATION_TIMEOUT {
            break;
        }
    }
    match failures.as_slice() {
        [] => Ok(()),
        [error] => Err(error.clone()),
        [error, others @ ..] => {
            Err(format!("{error}; {} more old snapshots could not be removed", others.len()))
        }
    }
}
