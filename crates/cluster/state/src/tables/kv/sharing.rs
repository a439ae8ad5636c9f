//! What the keys of a kept state share with those of its successor.

use std::iter::Peekable;

use model::{Index, KvEntry, KvParts};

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

/// Makes the entries of a snapshot, and takes a table's own in place of an equal new one.
///
/// Most restores go back to an earlier state of the same cluster, so most keys need no second copy.
pub(crate) struct Interner<'a> {
    table: &'a Kv,
    /// The entries after the last key. Snapshots have their keys in order, and a key that is out of order is just copied.
    following: Peekable<Entries<'a>>,
}

type Entries<'a> = Box<dyn Iterator<Item = &'a KvEntry> + 'a>;

impl<'a> Interner<'a> {
    pub(crate) fn of(table: &'a Kv) -> Self {
        let all: Entries<'a> = Box::new(table.heads());
        Self { table, following: all.peekable() }
    }

    pub(crate) fn entry(&mut self, parts: &KvParts<'_>) -> KvEntry {
        if self.following.peek().is_some_and(|next| next.key() < parts.key) {
            let table = self.table;
            let rest: Entries<'a> = Box::new(table.rows.from(parts.key));
            self.following = rest.peekable();
        }
        match self.following.next_if(|next| next.key() == parts.key) {
            Some(present) if present.parts() == *parts => present.clone(),
            Some(_) | None => KvEntry::new(parts),
        }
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

/// Returns whether two entries are the same allocation.
pub(crate) fn is_shared(one: &KvEntry, other: &KvEntry) -> bool {
    std::ptr::eq(one.key(), other.key())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_entries_are_taken_from_the_table() {
        let keys = Vec::from_iter((100..200).map(|number| number.to_string()));
        let mut table = Kv::default();
        for key in keys.iter().filter(|key| !key.ends_with('7')) {
            table.insert(KvEntry::new(&KvParts { key: key.as_bytes(), ..KvParts::default() }));
        }
        let mut interner = Interner::of(&table);
        for key in keys.iter().filter(|key| !key.starts_with("14")) {
            let mut parts = KvParts { key: key.as_bytes(), ..KvParts::default() };
            if key.ends_with('3') {
                parts.value = b"changed";
            } else if key.ends_with('5') {
                parts.modify_index = 1;
            }
            let entry = interner.entry(&parts);
            assert_eq!(entry.parts(), parts);
            let is_taken = table.get(parts.key).is_some_and(|present| is_shared(present, &entry));
            assert_eq!(is_taken, !key.ends_with(['3', '5', '7']), "{key}");
        }
        let out_of_order = KvParts { key: b"100", ..KvParts::default() };
        assert_eq!(interner.entry(&out_of_order).parts(), out_of_order);
    }
}
