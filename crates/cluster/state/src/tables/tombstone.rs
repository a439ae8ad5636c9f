//! The tombstones of deleted keys, which keep the index of a prefix from decreasing when a key is deleted.

use model::{Index, Text};

use crate::digest::{RowSum, hash_tombstone};
use crate::tables::packed::PackedKeys;

/// The deleted keys with the index of their deletion, until they are reaped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tombstones {
    rows: PackedKeys,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
}

impl Tombstones {
    /// Records a deletion, and replaces an older one of the same key.
    pub(crate) fn insert(&mut self, key: &[u8], index: Index) {
        self.sum.add(hash_tombstone(key, index));
        let old = self.rows.insert(key, index);
        self.sum.subtract(old.map(|index| hash_tombstone(key, index)));
    }

    /// Returns the index of the key's last deletion, unless it was reaped.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Index> {
        self.rows.get(key)
    }

    pub(crate) fn rows(&self) -> &PackedKeys {
        &self.rows
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    /// Returns the memory of the rows.
    pub(crate) fn bytes(&self) -> u64 {
        self.rows.bytes()
    }

    /// Returns all tombstones, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Text, Index)> {
        self.rows.iter()
    }

    /// Removes the tombstones up to this index. Returns the newest removed index; 0 if there was none.
    ///
    /// This visits all tombstones. Reaping is rare, and an index by age would double the cost of every deletion.
    pub(crate) fn reap(&mut self, upto: Index) -> Index {
        let all = self.rows.clone();
        let expired = || all.numbers().filter(|index| *index <= upto);
        if expired().count() > all.len() / 2 {
            *self = Self::default();
            for (key, index) in all.numbered(|index| index > upto) {
                self.insert(&key, index);
            }
        } else {
            for (key, index) in all.numbered(|index| index <= upto) {
                self.sum.subtract(hash_tombstone(&key, index));
                self.rows.remove(&key);
            }
        }
        expired().max().unwrap_or(0)
    }
}
