//! Places in the sequence of changes, and the ranges between them.

use model::Index;
use model::history::{Cursor, Record, RecordId};
use serde::{Deserialize, Serialize};

/// A place between two changes: after `position` changes of the record at `index`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Place {
    /// The index; it need not have a record.
    pub index: Index,
    /// The number of the record's changes before it; [`Cursor::END`] for all.
    pub position: u32,
}

impl Place {
    /// The place before all records, also before the expired ones.
    pub const START: Self = Self::after(0);

    /// The place after all records.
    pub const END: Self = Self::after(Index::MAX);

    /// Returns the place before the record with this index.
    pub const fn before(index: Index) -> Self {
        Self { index, position: 0 }
    }

    /// Returns the place after the record with this index.
    pub const fn after(index: Index) -> Self {
        Self { index, position: Cursor::END }
    }

    /// Returns the highest index whose changes are all before it.
    pub(crate) fn passed_index(self) -> Index {
        if self.position == Cursor::END { self.index } else { self.index.saturating_sub(1) }
    }

    /// Returns the highest index of which a change may be before it.
    pub(crate) fn reached_index(self) -> Index {
        if self.position == 0 { self.index.saturating_sub(1) } else { self.index }
    }
}

impl From<Cursor> for Place {
    fn from(cursor: Cursor) -> Self {
        Self { index: cursor.record.index, position: cursor.position }
    }
}

/// The direction of a scan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Order {
    /// Oldest first.
    Ascending,
    /// Newest first.
    Descending,
}

impl Order {
    /// Returns ascending items in this order.
    pub(crate) fn arrange<I: DoubleEndedIterator>(
        self,
        mut items: I,
    ) -> impl Iterator<Item = I::Item> + use<I> {
        std::iter::from_fn(move || match self {
            Self::Ascending => items.next(),
            Self::Descending => items.next_back(),
        })
    }
}

/// The ends of consecutive changes, of which none is missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Span {
    /// The record before the first.
    pub(crate) previous: RecordId,
    /// The cursor before the first change.
    pub(crate) start: Cursor,
    /// The cursor after the last change.
    pub(crate) end: Cursor,
}

impl Span {
    /// Returns the span of a record's changes from `offset` to `end`.
    pub(crate) fn of(record: &Record, offset: u32, end: u32) -> Self {
        let start = Cursor { timeline: record.timeline, record: record.id(), position: offset };
        Self::new(record.previous, start, end, record.total)
    }

    /// Returns the span from `start` to the position `end` of a record with `total` changes.
    pub(crate) fn new(previous: RecordId, start: Cursor, end: u32, total: u32) -> Self {
        let position = if end >= total { Cursor::END } else { end };
        Self { previous, start, end: Cursor { position, ..start } }
    }

    pub(crate) fn first(&self) -> RecordId {
        self.start.record
    }

    pub(crate) fn last(&self) -> RecordId {
        self.end.record
    }

    /// Returns the index above which it has every record, up to its last.
    pub(crate) fn after(&self) -> Index {
        match self.previous.index {
            0 => self.first().index.saturating_sub(1),
            index => index,
        }
    }

    /// Returns whether `next` begins exactly where it ends.
    pub(crate) fn is_followed_by(&self, next: &Self) -> bool {
        if self.end.position == Cursor::END {
            next.previous == self.last()
                && next.start.position == 0
                && next.first().index > self.last().index
        } else {
            next.start == self.end
        }
    }

    /// Returns whether a later span proves that its last record is not part of the same history.
    pub(crate) fn is_refuted_by(&self, later: &Self) -> bool {
        self.last().index >= later.previous.index && self.last() != later.previous
    }
}
