//! The entries in which two versions of [`Rows`] may differ.

use std::sync::Arc;

use imbl::ordmap::DiffItem;

use super::{Keyed, Rows};

/// The leaves of one version that another version lacks, in order. It takes a word for each leaf.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct OwnLeaves<E>(Vec<Arc<Vec<E>>>);

impl<E: Keyed> OwnLeaves<E> {
    /// Returns the entries whose key is at least `key`.
    pub(crate) fn starting_at<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = &'a E> {
        let is_before = move |entry: &E| entry.key() < key;
        let first = self.0.partition_point(|leaf| leaf.last().is_some_and(is_before));
        let entries = self.0[first..].iter().flat_map(|leaf| leaf.iter());
        entries.skip_while(move |entry| is_before(entry))
    }
}

impl<E: Keyed + Eq> Rows<E> {
    /// Returns the own leaves of this version and of a later one. It skips what the two share.
    pub(crate) fn compare(&self, later: &Self) -> (OwnLeaves<E>, OwnLeaves<E>) {
        let mut before = Vec::new();
        let mut after = Vec::new();
        for item in self.leaves.diff(&later.leaves) {
            match item {
                DiffItem::Add(_, leaf) => after.push(Arc::clone(leaf)),
                DiffItem::Remove(_, leaf) => before.push(Arc::clone(leaf)),
                DiffItem::Update { old: (_, old), new: (_, new) } => {
                    before.push(Arc::clone(old));
                    after.push(Arc::clone(new));
                }
            }
        }
        (OwnLeaves(before), OwnLeaves(after))
    }
}
