//! What two versions of the rows have in common.

use std::sync::Arc;

use super::{Keyed, Rows};
use crate::restore::pairs;

impl<E: Keyed> Rows<E> {
    /// Returns the leaves that `other` doesn't share.
    pub(crate) fn leaves_beyond<'a>(&'a self, other: &'a Self) -> impl Iterator<Item = &'a [E]> {
        let both =
            pairs(self.leaves.iter(), other.leaves.iter(), |own, others| own.0.cmp(others.0));
        both.filter_map(|(own, others)| {
            let (_, leaf) = own?;
            let is_shared = others.is_some_and(|(_, same)| Arc::ptr_eq(leaf, same));
            (!is_shared).then_some(&leaf[..])
        })
    }

    /// Returns all entries in order. Each leaf that no other version has is freed once it is read.
    pub(crate) fn into_entries(self) -> impl Iterator<Item = E> {
        self.leaves.into_iter().flat_map(|(_, leaf)| Arc::unwrap_or_clone(leaf))
    }
}
