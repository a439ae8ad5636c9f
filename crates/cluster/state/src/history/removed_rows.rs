//! The changes of an entry that removes very many rows other than keys, with a pointer for each of those.

use std::cmp::Ordering;

use model::history::{Image, RowChange, Slot};

use super::RowKey;

/// A change in a large record.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum CompactChange {
    /// The last version of a removed row. Its name follows from it.
    Removed(Image),
    Other(Box<RowChange>),
}

impl CompactChange {
    pub(super) fn expand(&self) -> RowChange {
        match self {
            Self::Removed(image) => RowChange {
                kind: image.kind(),
                name: RowKey::of(image).into_name(image),
                before: Slot::Present(image.clone()),
                after: Slot::Absent,
            },
            Self::Other(change) => RowChange::clone(change),
        }
    }

    /// Compares by kind and name, as records are sorted.
    fn order(&self, other: &Self) -> Ordering {
        // The names of sessions sort as their ids do, and a node may have millions.
        if let (Self::Removed(Image::Session(one)), Self::Removed(Image::Session(other))) =
            (self, other)
        {
            return one.id.cmp(&other.id);
        }
        let (one, other) = (self.expand(), other.expand());
        (one.kind, one.name).cmp(&(other.kind, other.name))
    }

    fn removed_row(&self) -> Option<RowKey> {
        match self {
            Self::Removed(image) => Some(RowKey::of(image)),
            Self::Other(_) => None,
        }
    }
}

/// Adds the other changes to the removed rows, and sorts them in place. A row that was noted twice stays once.
pub(super) fn merge(mut changes: Vec<CompactChange>, others: Vec<RowChange>) -> Vec<CompactChange> {
    changes.extend(others.into_iter().map(|change| CompactChange::Other(Box::new(change))));
    // Two rows have the same name if the name of a node has a slash.
    changes.sort_unstable_by(|one, other| {
        one.order(other).then_with(|| one.removed_row().cmp(&other.removed_row()))
    });
    changes.dedup_by(|later, first| {
        later.removed_row().is_some_and(|key| Some(key) == first.removed_row())
    });
    changes.shrink_to_fit();
    changes
}
