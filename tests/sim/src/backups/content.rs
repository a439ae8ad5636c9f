//! Inspection of a stored snapshot, for the checker.

use backup::Name;
use snapshots::{KeyDetails, Options};

use super::KEY_PREFIX;
use crate::history::backups::{SnapshotContent, Store};

/// Loads a snapshot as a restore would, and lists the workload's keys in it.
pub(super) fn inspect(store: Store, name: Name, content: &[u8]) -> SnapshotContent {
    let verified = snapshots::verify_restore(content);
    let keys = KeyDetails { depth: 2, filter: KEY_PREFIX.as_bytes().to_vec() };
    let options = Options { keys: Some(keys) };
    let report = snapshots::inspect(content, &options);
    let fault = match (&verified, &report) {
        (Err(reason), _) => Some(reason.to_string()),
        (_, Err(reason)) => Some(reason.to_string()),
        (Ok(_), Ok(_)) => None,
    };
    let keys = report.map(|report| report.keys).unwrap_or_default();
    let keys = keys.iter().filter_map(|key| key.name.strip_prefix(KEY_PREFIX)?.parse().ok());
    let key_count = verified.ok().and_then(|it| it.digest.counts.get("keys").copied()).unwrap_or(0);
    SnapshotContent { store, name, fault, keys: keys.collect(), key_count }
}
