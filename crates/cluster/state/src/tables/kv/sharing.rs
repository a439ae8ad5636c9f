//! What the keys of a kept state share with those of its successor.

use model::{Index, KvEntry};

use super::{Kv, SortedKeys};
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

    /// Returns the entries of the leaves that `other` doesn't share, in order. All further entries are in both tables.
    pub(crate) fn entries_beyond<'a>(
        &'a self,
        other: &'a Self,
    ) -> impl Iterator<Item = &'a KvEntry> {
        self.rows.leaves_beyond(&other.rows).flatten()
    }

    /// Returns the same entries in a table that shares its leaves with `base`, if they have most entries in common.
    pub(crate) fn with_leaves_of(self, base: &Self) -> Self {
        let mut edits = Edits::of(base);
        for (present, wanted) in
            pairs(base.heads(), self.into_entries(), |one, other| one.key().cmp(other.key()))
        {
            edits.push(present, wanted);
        }
        edits.finish()
    }

    /// Returns all entries in order, and frees the table meanwhile.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = KvEntry> {
        self.rows.into_entries()
    }
}

/// The differences between a table and its successor, in the order of their keys.
pub(crate) struct Edits<'a> {
    base: &'a Kv,
    written: Vec<KvEntry>,
    removed: Vec<&'a KvEntry>,
}

impl<'a> Edits<'a> {
    pub(crate) fn of(base: &'a Kv) -> Self {
        Self { base, written: Vec::new(), removed: Vec::new() }
    }

    /// Takes the next key: its entry in the base, and that in the successor.
    pub(crate) fn push(&mut self, present: Option<&'a KvEntry>, wanted: Option<KvEntry>) {
        match (present, wanted) {
            (Some(present), Some(wanted)) if is_shared(present, &wanted) => {}
            (_, Some(wanted)) => self.written.push(wanted),
            (Some(present), None) => self.removed.push(present),
            (None, None) => {}
        }
    }

    /// Returns the successor. It shares the leaves of the base, unless so many keys differ that a new table is cheaper.
    pub(crate) fn finish(self) -> Kv {
        let Self { base, written, removed } = self;
        if written.len() + removed.len() <= base.len() / 4 {
            let mut kv = base.clone();
            for entry in removed {
                kv.remove(entry.key());
            }
            for entry in written {
                kv.insert(entry);
            }
            return kv;
        }

        let mut removed = removed.into_iter().peekable();
        let remaining =
            base.heads().filter(|entry| removed.next_if(|gone| is_shared(gone, entry)).is_none());
        let mut kv = Kv::default();
        let mut sorted = SortedKeys::default();
        for (present, wanted) in
            pairs(remaining, written.into_iter(), |one, other| one.key().cmp(other.key()))
        {
            if let Some(entry) = wanted.or_else(|| present.cloned()) {
                sorted.push(&mut kv, entry);
            }
        }
        sorted.flush(&mut kv);
        kv
    }
}

fn is_shared(one: &KvEntry, other: &KvEntry) -> bool {
    std::ptr::eq(one.key(), other.key())
}
