//! The contents of a store in memory. The fake stores of the tests and of the simulation add their faults to it.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;

use crate::Name;
use crate::history::ChangeName;
use crate::stores::{StoredChanges, StoredSnapshot};

/// The objects of a store. A clone shares their bytes.
#[derive(Debug, Clone, Default)]
pub struct Objects {
    /// The snapshots.
    pub snapshots: BTreeMap<Name, Object>,
    /// The notes of the snapshots.
    pub notes: BTreeMap<Name, Bytes>,
    /// The change objects.
    pub changes: BTreeMap<ChangeName, Object>,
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
    /// Lists the snapshots, oldest first.
    pub fn list(&self) -> Vec<StoredSnapshot> {
        let stored = |(&name, object): (&Name, &Object)| StoredSnapshot {
            name,
            size: object.content.len() as u64,
            modified_at: object.modified_at,
            has_note: self.notes.contains_key(&name),
        };
        self.snapshots.iter().map(stored).collect()
    }

    /// Lists the change objects by name.
    pub fn list_changes(&self) -> Vec<StoredChanges> {
        let stored = |(&name, object): (&ChangeName, &Object)| StoredChanges {
            name,
            size: object.content.len() as u64,
            modified_at: object.modified_at,
        };
        self.changes.iter().map(stored).collect()
    }

    /// Removes a snapshot and its note.
    pub fn remove(&mut self, name: Name) {
        self.snapshots.remove(&name);
        self.notes.remove(&name);
    }
}
