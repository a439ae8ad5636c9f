//! Finds the stores that earlier releases have named in another way.

use backup::Depth;
use backup::location::{self, InvalidLocation};
use backup::stores::StoreSettings;
use daemon::snapshot_agent::StorageSettings;

use super::stores::read;
use crate::console::Console;

/// Returns the store with a question mark in its prefix, if a release before 0.6.0 has saved to one of that name.
pub(super) fn literal(
    text: &str,
    error: &InvalidLocation,
    depth: Depth,
    storage: &StorageSettings,
    console: &Console<'_>,
) -> Option<StoreSettings> {
    let url = location::parse_store(&format!("{text}?"), &storage.env_lookup())
        .ok()
        .filter(|_| !error.has_secret)?;
    let listing = read(storage.complete(url.clone()).ok()?.0, depth, console).ok()?;
    (!listing.metadata.snapshots.is_empty()).then_some(url)
}
