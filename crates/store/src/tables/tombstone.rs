//! The tombstones of deleted keys, which keep the index of a prefix from decreasing when a key is deleted.

use std::ops::Bound;

use imbl::{OrdMap, OrdSet};
use model::{Index, Text};

/// The deleted keys with the index of their deletion, until they are reaped.
#[derive(Debug, Clone, Default)]
pub(crate) struct Tombstones {
    rows: OrdMap<Text, Index>,
    /// The same by index, so that reaping only visits the tombstones that it removes.
    by_index: OrdSet<(Index, Text)>,
}

impl Tombstones {
    /// Records a deletion, and replaces an older one of the same key.
    pub(crate) fn insert(&mut self, key: Text, index: Index) {
        if let Some(older) = self.rows.insert(key.clone(), index) {
            self.by_index.remove(&(older, key.clone()));
        }
        self.by_index.insert((index, key));
    }

    /// Returns the index of the key's last deletion, unless it was reaped.
    pub(crate) fn get(&self, key: &[u8]) -> Option<Index> {
        self.rows.get(key).copied()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Returns all tombstones, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, Index)> {
        self.rows.iter().map(|(key, index)| (key, *index))
    }

    /// Returns the index of the newest deletion of a key with this prefix; 0 if there is none.
    pub(crate) fn newest_with_prefix(&self, prefix: &[u8]) -> Index {
        self.rows
            .range::<_, [u8]>((Bound::Included(prefix), Bound::Unbounded))
            .take_while(|(key, _)| key.starts_with(prefix))
            .map(|(_, index)| *index)
            .max()
            .unwrap_or(0)
    }

    /// Removes the tombstones up to this index. Returns the newest removed index; 0 if there was none.
    pub(crate) fn reap(&mut self, upto: Index) -> Index {
        let mut newest = 0;
        while let Some((index, key)) = self.by_index.get_min().filter(|(index, _)| *index <= upto) {
            let (index, key) = (*index, key.clone());
            self.rows.remove(&key);
            self.by_index.remove(&(index, key));
            newest = index;
        }
        newest
    }
}
