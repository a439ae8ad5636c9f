//! A persistent sorted map of entries, whose leaves are short sorted arrays.
//!
//! A plain persistent B-tree of entries would keep clones of some entries as separators in its branches.
//! These clones keep overwritten values alive (10 % of all, measured), and copying a branch updates reference counts all over the memory.
//! Here the separators are short keys of their own, one for each leaf.
//! Keys that are inserted in order also fill the leaves, while they leave those of a B-tree half empty.

use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use model::{Index, KvEntry};

use self::separator::Separator;
use self::spans::Spans;

mod range;
mod separator;
mod sharing;
mod spans;
mod versions;

pub(crate) use range::KeyRange;
pub(crate) use versions::OwnLeaves;

/// The maximum length of a leaf. Longer leaves cost more to copy on write, shorter ones need more separators.
pub(super) const LEAF_MAX: usize = 16;

/// The length below which a leaf is merged with the next one, if both fit into one leaf.
const LEAF_MIN: usize = LEAF_MAX / 4;

/// An entry that contains its key.
pub(crate) trait Keyed: Clone {
    fn key(&self) -> &[u8];

    /// Returns the index of its last change.
    fn index(&self) -> Index;

    /// Returns the other bytes that a visit of all entries reads.
    fn value(&self) -> &[u8] {
        &[]
    }
}

impl Keyed for KvEntry {
    #[inline]
    fn key(&self) -> &[u8] {
        Self::key(self)
    }

    fn index(&self) -> Index {
        self.modify_index()
    }

    #[inline]
    fn value(&self) -> &[u8] {
        Self::value(self)
    }
}

/// The entries, sorted by key.
#[derive(Debug, Clone)]
pub(crate) struct Rows<E> {
    /// The leaves by separator. All keys of a leaf are at least its separator, and all keys of earlier leaves are less. No
    /// leaf is empty.
    leaves: OrdMap<Separator, Arc<Vec<E>>>,
    len: usize,
    spans: Spans,
}

/// Where a key is, or where it belongs: the separator of a leaf, and the result of the [`search`] in it.
///
/// It is `None` if the key precedes all leaves. It is valid until the next write.
#[derive(Debug)]
pub(super) struct Place(Option<(Separator, Result<usize, usize>)>);

impl<E> Default for Rows<E> {
    fn default() -> Self {
        Self { leaves: OrdMap::new(), len: 0, spans: Spans::default() }
    }
}

impl<E: Keyed> Rows<E> {
    pub(super) fn len(&self) -> usize {
        self.len
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<&E> {
        let (_, leaf) = self.leaves.get_prev(key)?;
        let at = search(leaf, key).ok()?;
        Some(&leaf[at])
    }

    /// Like [`Self::get`], for a key that may be written next.
    pub(super) fn find(&self, key: &[u8]) -> (Place, Option<&E>) {
        let found = match self.leaves.get_max() {
            // Keys that are written in order, as by an import, need no search for their leaf.
            Some((separator, last)) if key >= separator.as_bytes() => Some((separator, last)),
            Some(_) | None => self.leaves.get_prev(key),
        };
        let Some((separator, leaf)) = found else {
            return (Place(None), None);
        };
        let position = search(leaf, key);
        (Place(Some((separator.clone(), position))), position.ok().map(|at| &leaf[at]))
    }

    #[cfg(test)]
    fn insert(&mut self, entry: E) -> Option<E> {
        let (place, _) = self.find(entry.key());
        self.insert_at(place, entry)
    }

    /// Inserts an entry at the place that [`Self::find`] has given for its key. Returns the one that it replaces.
    pub(super) fn insert_at(&mut self, place: Place, entry: E) -> Option<E> {
        self.spans.note_write(entry.key());
        let Place(Some((separator, position))) = place else {
            self.leaves.insert(Separator::default(), Arc::new(vec![entry]));
            self.len += 1;
            return None;
        };
        let leaf = self.leaves.get_mut(&separator).expect("no write comes between find and insert");
        let leaf = Arc::make_mut(leaf);
        match position {
            Ok(at) => Some(std::mem::replace(&mut leaf[at], entry)),
            Err(at) => {
                let split = (leaf.len() >= LEAF_MAX).then(|| split_leaf(leaf, at));
                match split {
                    None => leaf.insert(at, entry),
                    Some(mut right) => {
                        match at.checked_sub(leaf.len()) {
                            Some(at) if at > 0 || right.is_empty() => right.insert(at, entry),
                            _ => leaf.insert(at, entry),
                        }
                        let separator = separator_between(leaf, &right);
                        self.leaves.insert(separator, Arc::new(right));
                    }
                }
                self.len += 1;
                None
            }
        }
    }

    /// Returns whether entries can become a last leaf: they are in order, and follow all others.
    pub(super) fn can_append(&self, entries: &[E]) -> bool {
        let last = self.leaves.get_max().and_then(|(_, leaf)| leaf.last());
        last.into_iter().chain(entries).is_sorted_by(|one, next| one.key() < next.key())
    }

    /// Adds a leaf for which [`Self::can_append`] holds, without a search for each entry.
    pub(super) fn append(&mut self, entries: Vec<E>) {
        self.spans.note_append(entries.iter().map(E::key));
        let last = self.leaves.get_max().map_or(&[][..], |(_, leaf)| &leaf[..]);
        self.len += entries.len();
        self.leaves.insert(separator_between(last, &entries), Arc::new(entries));
    }

    /// Removes an entry.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<E> {
        let (_, leaf) = self.leaves.get_prev(key)?;
        let at = search(leaf, key).ok()?;
        self.spans.note_removal(key);
        let (separator, leaf) = self.leaves.get_prev_mut(key)?;
        let leaf = Arc::make_mut(leaf);
        let entry = leaf.remove(at);
        self.len -= 1;
        if leaf.len() < LEAF_MIN {
            let is_empty = leaf.is_empty();
            let separator = separator.clone();
            if is_empty {
                self.leaves.remove(&separator);
            } else {
                self.merge_with_next(&separator);
            }
        }
        Some(entry)
    }

    /// Removes the entries with a key prefix, and passes them to `removed` in order. Whole leaves go in one step.
    pub(super) fn remove_prefix(&mut self, prefix: &[u8], mut removed: impl FnMut(&E)) {
        self.spans.note_removal_of_prefix(prefix);
        let has_prefix = |entry: &E| entry.key().starts_with(prefix);
        loop {
            let Some(first) = self.from(prefix).next().filter(|entry| has_prefix(entry)).cloned()
            else {
                return;
            };
            match self.leaves.get_prev(first.key()) {
                Some((separator, leaf)) if leaf.iter().all(has_prefix) => {
                    leaf.iter().for_each(&mut removed);
                    self.len -= leaf.len();
                    let separator = separator.clone();
                    self.leaves.remove(&separator);
                }
                Some(_) | None => {
                    removed(&first);
                    self.remove(first.key());
                }
            }
        }
    }

    /// Merges a short leaf with the next one, if both fit into one leaf.
    fn merge_with_next(&mut self, separator: &Separator) {
        let after = (Bound::Excluded(separator), Bound::Unbounded);
        let Some((next, _)) = self.leaves.range::<_, Separator>(after).next() else {
            return;
        };
        let next = next.clone();
        let len = |separator: &Separator| self.leaves.get(separator).map_or(0, |leaf| leaf.len());
        if len(separator) + len(&next) > LEAF_MAX {
            return;
        }
        if let Some(rest) = self.leaves.remove(&next)
            && let Some(leaf) = self.leaves.get_mut(separator)
        {
            Arc::make_mut(leaf).extend(rest.iter().cloned());
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &E> {
        self.leaves.values().flat_map(|leaf| {
            // The processor finds the rest of a longer value by itself.
            let lines =
                prefetched(leaf).iter().flat_map(|it| it.value().iter().step_by(64).take(8));
            std::hint::black_box(lines.fold(0, |sum, byte| sum ^ byte));
            leaf.iter()
        })
    }

    /// Like [`Self::iter`], for a visit that reads no value.
    pub(super) fn heads(&self) -> impl Iterator<Item = &E> {
        self.leaves.values().flat_map(|leaf| leaf.iter())
    }

    /// Returns the entries whose key is at least `key`.
    pub(crate) fn from<'a>(&'a self, key: &[u8]) -> impl Iterator<Item = &'a E> + use<'a, E> {
        let first = self.leaves.get_prev(key).map_or(key, |(separator, _)| separator.as_bytes());
        let skipped =
            self.leaves.get(first).map_or(0, |leaf| search(leaf, key).unwrap_or_else(|at| at));
        self.leaves
            .range::<_, [u8]>((Bound::Included(first), Bound::Unbounded))
            .flat_map(|(_, leaf)| leaf.iter())
            .skip(skipped)
    }
}

/// Returns the position of a key in a leaf, or the position at which to insert it as an error.
fn search<E: Keyed>(leaf: &[E], key: &[u8]) -> Result<usize, usize> {
    prefetched(leaf).binary_search_by(|entry| entry.key().cmp(key))
}

/// Reads the end of each key, so that the processor waits for the memory of all entries at once, and not in turn.
fn prefetched<E: Keyed>(leaf: &[E]) -> &[E] {
    std::hint::black_box(leaf.iter().fold(0, |sum, it| sum ^ it.key().last().unwrap_or(&0)));
    leaf
}

/// Splits a full leaf before an entry is inserted at position `at`.
///
/// Inserting at the end splits there, so that keys inserted in order leave full leaves behind.
fn split_leaf<E>(leaf: &mut Vec<E>, at: usize) -> Vec<E> {
    let keep = if at == leaf.len() { at } else { leaf.len() / 2 };
    leaf.split_off(keep)
}

/// Returns the shortest separator between two leaves.
fn separator_between<E: Keyed>(left: &[E], right: &[E]) -> Separator {
    let (Some(left), Some(right)) = (left.last(), right.first()) else {
        return Separator::default();
    };
    let shared =
        left.key().iter().zip(right.key()).take_while(|(left, right)| left == right).count();
    let end = right.key().len().min(shared + 1);
    Separator::from(&right.key()[..end])
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use model::KvParts;
    use proptest::prelude::*;

    use super::*;

    fn entry(key: &[u8], modify_index: u64) -> KvEntry {
        KvEntry::new(&KvParts { key, modify_index, ..KvParts::default() })
    }

    /// Keys that often repeat, some of them too long for an inline separator.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        (any::<bool>(), proptest::collection::vec(0u8..4, 1..6)).prop_map(|(is_long, tail)| {
            let mut key = if is_long { vec![1; 44] } else { Vec::new() };
            key.extend(tail);
            key
        })
    }

    #[test]
    fn keys_in_order_fill_the_leaves() {
        let mut rows = Rows::default();
        for number in 0..10 * LEAF_MAX {
            rows.insert(entry(&number.to_be_bytes(), 1));
        }
        let capacities: Vec<usize> = rows.leaves.values().map(|leaf| leaf.capacity()).collect();
        assert_eq!(capacities, [LEAF_MAX; 10]);
    }

    proptest! {
        #[test]
        fn behaves_like_btree_map(
            steps in proptest::collection::vec((any::<bool>(), key()), 0..600),
            probe in proptest::collection::vec(0u8..4, 0..4),
        ) {
            let mut rows = Rows::<KvEntry>::default();
            let mut plain = BTreeMap::new();
            let mut versions = Vec::new();
            for (number, (is_insert, key)) in (1u64..).zip(steps) {
                if is_insert {
                    let before = rows.insert(entry(&key, number));
                    prop_assert_eq!(before.map(|entry| entry.modify_index()), plain.insert(key, number));
                } else {
                    let before = rows.remove(&key);
                    prop_assert_eq!(before.map(|entry| entry.modify_index()), plain.remove(&key));
                }
                if number % 100 == 0 {
                    versions.push((rows.clone(), plain.clone()));
                }
                if number % 250 == 0 {
                    let mut removed = Vec::new();
                    rows.remove_prefix(&probe, |entry| removed.push(entry.key().to_vec()));
                    let expected = plain.extract_if(.., |key, _| key.starts_with(&probe));
                    prop_assert_eq!(removed, expected.map(|(key, _)| key).collect::<Vec<_>>());
                }
            }
            versions.push((rows, plain));
            for (rows, plain) in versions {
                prop_assert_eq!(rows.len(), plain.len());
                let all: Vec<_> = rows.iter().map(|entry| (entry.key().to_vec(), entry.modify_index())).collect();
                let expected: Vec<_> = plain.clone().into_iter().collect();
                prop_assert_eq!(all, expected);
                let from: Vec<_> = rows.from(&probe).map(|entry| entry.key().to_vec()).collect();
                let expected: Vec<_> = plain.range(probe.clone()..).map(|(key, _)| key.clone()).collect();
                prop_assert_eq!(from, expected);
                for (key, number) in plain {
                    prop_assert_eq!(rows.get(&key).map(|entry| entry.modify_index()), Some(number));
                }
            }
        }
    }
}
