//! The decisions of a target of key replication: what to read from the source, and what to change for each page.

use model::{Index, KvCursor, KvReplicationStatus, Text};

use crate::tables::kv_replication::{Replica, join};
use crate::view::View;

mod cursor;
mod plan;

pub use cursor::{first_cursor, next_request};

/// The most rows in one list of a page.
const PAGE_ROWS_MAX: usize = 2048;

/// The most bytes of entries in a page, so that its batch fits into a log entry.
pub(crate) const ENTRY_BYTES_MAX: usize = 1 << 20;

/// The most bytes in one list of keys.
pub(crate) const KEY_BYTES_MAX: usize = 256 << 10;

/// The most held keys that a status names.
const HELD_KEYS_SHOWN: usize = 100;

/// The copies under one target prefix, in one version of the state.
#[derive(Debug, Clone)]
pub struct KvReplica {
    view: View,
    target_prefix: Text,
}

impl View {
    /// Returns the replica under this target prefix. It is empty if nothing was copied.
    pub fn kv_replica(&self, target_prefix: &Text) -> KvReplica {
        KvReplica { view: self.clone(), target_prefix: target_prefix.clone() }
    }

    /// Returns the target prefixes of all recorded replicas, sorted.
    pub fn kv_replica_prefixes(&self) -> impl Iterator<Item = &Text> {
        self.state().kv_replicas.by_prefix.keys()
    }
}

impl KvReplica {
    fn record(&self) -> Option<&Replica> {
        self.view.state().kv_replicas.by_prefix.get(&self.target_prefix)
    }

    /// Returns a number that changes with every command on this replica, and with every full restore.
    pub fn revision(&self) -> Index {
        self.view.state().replica_revision(&self.target_prefix)
    }

    /// Returns the cursor of the last batch.
    pub fn cursor(&self) -> Option<&KvCursor> {
        self.record()?.cursor.as_ref()
    }

    /// Returns the number of held deletions.
    pub fn held(&self) -> usize {
        self.record().map_or(0, |replica| replica.held.len())
    }

    /// Returns whether a client has written or deleted a copy. It visits all copies.
    pub fn has_drifted(&self) -> bool {
        let mut suffixes = self.record().into_iter().flat_map(|replica| replica.copies.keys());
        suffixes.any(|suffix| self.view.state().intact_copy(&self.target_prefix, suffix).is_none())
    }

    /// Returns the part of the status that the replicated state contains.
    pub fn status(&self) -> KvReplicationStatus {
        let held = self.record().into_iter().flat_map(|replica| replica.held.iter());
        KvReplicationStatus {
            source: self.cursor().map(|cursor| cursor.source.clone()).unwrap_or_default(),
            target_prefix: self.target_prefix.clone(),
            replicated_index: self.cursor().map_or(0, |cursor| cursor.index),
            keys: self.record().map_or(0, |replica| replica.copies.len() as u64),
            held: self.held() as u64,
            held_keys: held.take(HELD_KEYS_SHOWN).map(|it| join(&self.target_prefix, it)).collect(),
            ..KvReplicationStatus::default()
        }
    }
}

/// Returns the rows that fit into a page, at least one, and the first row that doesn't.
pub(crate) fn take_page<T>(
    rows: impl Iterator<Item = T>,
    limit: usize,
    bytes_max: usize,
    size: impl Fn(&T) -> usize,
) -> (Vec<T>, Option<T>) {
    let (mut page, mut bytes) = (Vec::new(), 0);
    for row in rows {
        bytes += size(&row);
        if !page.is_empty() && (page.len() >= limit.min(PAGE_ROWS_MAX) || bytes > bytes_max) {
            return (page, Some(row));
        }
        page.push(row);
    }
    (page, None)
}

/// Returns whether a key sorts before the end of a range; `None` is an open end.
pub(crate) fn is_before(key: &[u8], end: Option<&[u8]>) -> bool {
    end.is_none_or(|end| key < end)
}
