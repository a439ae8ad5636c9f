//! The result of a dry run of a restore.

use serde::{Deserialize, Serialize};

/// What a restore would change in the objects of one kind.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RestoreChanges {
    /// The kind in the plural, such as `keys`. It is a text so that older agents can show the kinds of later releases.
    pub kind: String,
    /// The objects that only the snapshot has.
    pub added: ChangedNames,
    /// The objects whose contents differ, apart from indexes.
    pub changed: ChangedNames,
    /// The objects that the restore would delete.
    pub removed: ChangedNames,
    /// The number of unchanged objects.
    pub same: u64,
}

impl RestoreChanges {
    /// Returns whether nothing would change.
    pub fn is_empty(&self) -> bool {
        [&self.added, &self.changed, &self.removed].iter().all(|list| list.count == 0)
    }
}

/// Objects that would change in the same way.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct ChangedNames {
    /// The number of objects.
    pub count: u64,
    /// Their names, sorted. A long list is truncated.
    pub names: Vec<String>,
}

/// A token of a snapshot that the cluster has deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DeletedToken {
    /// Its accessor.
    pub accessor: uuid::Uuid,
    /// The beginning of its description.
    pub description: String,
}
