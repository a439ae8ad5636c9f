//! The tombstones of deleted keys, which keep the index of a prefix from decreasing when a key is deleted.

use model::{Index, Text};

use crate::digest::{RowSum, hash_tombstone};
use crate::size::rows::tombstone_bytes;
use crate::tables::rows::{Keyed, Rows};

impl Keyed for (Text, Index) {
    fn key(&self) -> &[u8] {
        &self.0
    }

    fn index(&self) -> Index {
        self.1
    }
}

/// The deleted keys with the index of their deletion, until they are reaped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tombstones {
    rows: Rows<(Text, Index)>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl Tombstones {
    /// Records a deletion, and replaces an older one of the same key.
    pub(crate) fn insert(&mut self, key: Text, index: Index) {
        self.sum.add(hash_tombstone(&key, index));
        let bytes = tombstone_bytes(key.len());
        let old = self.rows.insert((key, index));
        if old.is_none() {
            self.bytes += bytes;
        }
        self.sum.subtract(old.map(|(key, index)| hash_tombstone(&key, index)));
    }

    /// Returns the index of the key's last deletion, unless it was reaped.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Index> {
        self.rows.get(key).map(|(_, index)| *index)
    }

    pub(crate) fn rows(&self) -> &Rows<(Text, Index)> {
        &self.rows
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.len() == 0
    }

    /// Returns all tombstones, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, Index)> {
        self.rows.iter().map(|(key, index)| (key, *index))
    }

    /// Returns the tombstones from this key on, sorted by key.
    pub(crate) fn starting_at(&self, key: &[u8]) -> impl Iterator<Item = (&Text, Index)> {
        self.rows.from(key).map(|(key, index)| (key, *index))
    }

    /// Removes the tombstones up to this index. Returns the newest removed index; 0 if there was none.
    ///
    /// This visits all tombstones. Reaping is rare, and an index by age would double the cost of every deletion.
    pub(crate) fn reap(&mut self, upto: Index) -> Index {
        let all = self.clone();
        let expired = || all.iter().filter(|(_, index)| *index <= upto);
        let (count, newest) =
            expired().fold((0, 0), |(count, newest), (_, index)| (count + 1, index.max(newest)));
        if count > all.rows.len() / 2 {
            *self = Self::default();
            for (key, index) in all.iter().filter(|(_, index)| *index > upto) {
                self.insert(key.clone(), index);
            }
        } else {
            for (key, index) in expired().take(count) {
                self.sum.subtract(hash_tombstone(key, index));
                self.bytes -= tombstone_bytes(key.len());
                self.rows.remove(key);
            }
        }
        newest
    }
}
