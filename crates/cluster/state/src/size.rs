//! The memory that the state takes, by which the leader refuses writes before a server runs out.
//!
//! Each table adds and subtracts the [size of a row](rows) where it changes its digest. The size of a row follows from its
//! fields, and not from the allocations that it happens to have, so all servers count the same. It is never stored.
//!
//! Caches that reads fill are not counted, except compiled templates, which count from the start.

use model::{KvEntry, StateSize};

use crate::state::State;
use crate::view::View;

mod growth;
pub(crate) mod memory;
pub(crate) mod rows;
mod small;
mod snapshot;

pub(crate) use snapshot::SnapshotSize;

/// Returns the bytes that a key adds to [`StateSize::keys`].
pub fn key_size(entry: &KvEntry) -> u64 {
    rows::key_bytes(&entry.parts())
}

impl State {
    pub(crate) fn size(&self) -> StateSize {
        let acls = self.acls.bytes + self.acl_definitions.bytes() + self.acl_replica.bytes();
        StateSize {
            keys: self.kv.bytes + self.kv_replicas.bytes(),
            catalog: self.catalog.bytes() + self.coordinates.bytes,
            sessions: self.sessions.bytes + self.lock_delays.bytes(),
            tokens: acls + self.trust.bytes,
            queries: self.queries.bytes,
            deletions: self.tombstones.bytes() + self.changes.bytes + self.removed_tokens.bytes(),
            kept: self.kept_memory(),
        }
    }
}

impl View {
    /// Returns the memory that the state takes, without visiting the rows.
    ///
    /// Reaping doesn't bring [`StateSize::deletions`] to 0: each node and service name keeps the index of its last change,
    /// and the newest removed tokens stay.
    pub fn size(&self) -> StateSize {
        self.state().size()
    }
}
