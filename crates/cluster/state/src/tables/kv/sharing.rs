//! What the keys of a kept state share with those of its successor.

use model::{Index, KvEntry};

use super::Kv;
use crate::restore::pairs;
use crate::size::key_size;

/// The memory of an entry's place in a table: its pointer, and its share of the leaf, the separator and the span.
const SLOT_BYTES: u64 = 24;

/// The entries that the newest kept state has alone, because the table has replaced or removed them since.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Outlived {
    /// The entries that were written before this index are in that state too.
    before: Index,
    bytes: u64,
}

impl Outlived {
    /// Notes an entry that leaves the table.
    pub(super) fn note(&mut self, entry: &KvEntry) {
        if entry.modify_index() < self.before {
            self.bytes += key_size(entry).saturating_sub(SLOT_BYTES);
        }
    }
}

impl Kv {
    /// Begins to count the entries from before this index that leave the table. With 0, it counts none.
    pub(crate) fn count_outlived(&mut self, before: Index) {
        self.outlived = Outlived { before, bytes: 0 };
    }

    /// Returns the memory of those entries.
    pub(crate) fn outlived_bytes(&self) -> u64 {
        self.outlived.bytes
    }

    /// Returns the memory that it takes beside another table.
    pub(crate) fn bytes_beyond(&self, other: &Self) -> u64 {
        let (slots, entry_bytes) = self.unshared(other);
        slots * SLOT_BYTES + entry_bytes
    }

    /// Like [`Self::bytes_beyond`], for a table that is still written, and so may copy any leaf.
    pub(crate) fn bytes_beyond_live(&self, live: &Self) -> u64 {
        let (_, entry_bytes) = self.unshared(live);
        self.len() as u64 * SLOT_BYTES + entry_bytes
    }

    /// Returns the number of entries in the leaves that `other` lacks, and the memory of the entries that it lacks.
    fn unshared(&self, other: &Self) -> (u64, u64) {
        let mut slots = 0;
        let mut bytes = 0;
        for leaf in self.rows.leaves_beyond(&other.rows) {
            slots += leaf.len() as u64;
            let mut others = other.starting_at(leaf[0].key()).peekable();
            for entry in leaf {
                while others.next_if(|earlier| earlier.key() < entry.key()).is_some() {}
                if others.next_if(|same| is_shared(entry, same)).is_none() {
                    bytes += key_size(entry).saturating_sub(SLOT_BYTES);
                }
            }
        }
        (slots, bytes)
    }

    /// Returns the same entries in a table that shares its leaves with `base`, if they have most entries in common.
    pub(crate) fn with_leaves_of(self, base: &Self) -> Self {
        let differences = || {
            let all = pairs(base.heads(), self.heads(), |one, other| one.key().cmp(other.key()));
            all.filter(|pair| !matches!(pair, (Some(one), Some(other)) if is_shared(one, other)))
        };
        if differences().nth(self.len() / 4).is_some() {
            return self;
        }
        let mut kv = base.clone();
        for (present, wanted) in differences() {
            if let Some(entry) = wanted {
                kv.insert(entry.clone());
            } else if let Some(entry) = present {
                kv.remove(entry.key());
            }
        }
        kv
    }

    /// Returns all entries in order, and frees the table meanwhile.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = KvEntry> {
        self.rows.into_entries()
    }
}

fn is_shared(one: &KvEntry, other: &KvEntry) -> bool {
    std::ptr::eq(one.key(), other.key())
}
