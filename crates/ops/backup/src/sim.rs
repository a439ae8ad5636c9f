//! The contents of a store in memory. The fake stores of the tests and of the simulation add their faults to it.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::SystemTime;

use bytes::Bytes;

use crate::history::ChangeName;
use crate::stores::{Inventory, StoreError, StoredChanges, StoredSnapshot};
use crate::{Name, RecordName};

/// The objects of a store. A clone shares their bytes.
#[derive(Debug, Clone, Default)]
pub struct Objects {
    /// The snapshots.
    pub snapshots: BTreeMap<Name, Object>,
    /// The notes of the snapshots.
    pub notes: BTreeMap<Name, Bytes>,
    /// The change objects.
    pub changes: BTreeMap<ChangeName, Object>,
    /// The owner records.
    pub records: BTreeMap<RecordName, Bytes>,
}

/// A snapshot or a change object.
#[derive(Debug, Clone)]
pub struct Object {
    /// Its bytes.
    pub content: Bytes,
    /// When it was stored.
    pub modified_at: SystemTime,
}

impl Objects {
    /// Lists the snapshots, and finds the newest owner record.
    pub fn inventory(&self) -> Inventory {
        let stored = |(&name, object): (&Name, &Object)| StoredSnapshot {
            name,
            size: object.content.len() as u64,
            modified_at: object.modified_at,
            has_note: self.notes.contains_key(&name),
        };
        let snapshots = self.snapshots.iter().map(stored).collect();
        Inventory { snapshots, record: self.records.keys().next_back().copied() }
    }

    /// Reads an owner record.
    ///
    /// # Errors
    /// If there is none with this name.
    pub fn read_record(&self, name: RecordName) -> Result<Bytes, StoreError> {
        self.records.get(&name).cloned().ok_or_else(|| StoreError::NotFound(name.to_string()))
    }

    /// Stores an owner record.
    ///
    /// # Panics
    /// If it would overwrite one.
    pub fn append_record(&mut self, name: RecordName, record: Bytes) {
        assert!(self.records.insert(name, record).is_none(), "{name} was overwritten");
    }

    /// Lists the first `limit` change objects behind a name.
    pub fn list_changes(&self, after: Option<ChangeName>, limit: usize) -> Vec<StoredChanges> {
        let stored = |(&name, object): (&ChangeName, &Object)| StoredChanges {
            name,
            size: object.content.len() as u64,
            modified_at: object.modified_at,
        };
        let start = after.map_or(Bound::Unbounded, Bound::Excluded);
        self.changes.range((start, Bound::Unbounded)).take(limit).map(stored).collect()
    }

    /// Removes a snapshot and its note.
    pub fn remove(&mut self, name: Name) {
        self.snapshots.remove(&name);
        self.notes.remove(&name);
    }
}
