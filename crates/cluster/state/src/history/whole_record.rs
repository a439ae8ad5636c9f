//! The record of a log entry as the state hands it to the journal. A large one is never in memory as a list.

use std::borrow::Cow;
use std::ops::Range;

use model::history::{Record, RecordId, RowChange};

use super::codec;
use super::key_changes::KeyChanges;
use super::removed_rows::CompactChange;

/// The number of changes in each part of a large record.
const PART_CHANGES: u32 = 1024;

/// All changes of one log entry.
#[derive(Debug, Clone, PartialEq)]
pub struct WholeRecord {
    /// The first changes, if the entry has written very many keys.
    keys: Option<Box<KeyChanges>>,
    /// The next changes, if it has removed very many other rows.
    rows: Vec<CompactChange>,
    /// The part with all other changes. Its offset is the number of `keys` and `rows`.
    rest: Record,
}

impl WholeRecord {
    /// Puts keys and rows before the changes of a record.
    pub(super) fn new(keys: Option<KeyChanges>, rows: Vec<CompactChange>, rest: Record) -> Self {
        let count = keys.as_ref().map_or(0, |keys| keys.count) + rows.len();
        let offset = u32::try_from(count).unwrap_or(u32::MAX);
        let total = rest.total.saturating_add(offset);
        Self { keys: keys.map(Box::new), rows, rest: Record { offset, total, ..rest } }
    }

    /// Returns the fields that all parts have in common. Its `offset` and `changes` are those of any part.
    pub fn head(&self) -> &Record {
        &self.rest
    }

    /// Returns its identity.
    pub fn id(&self) -> RecordId {
        self.rest.id()
    }

    /// Returns the sum of the [weights](super::weight) of its changes.
    pub fn weight(&self) -> usize {
        let of_keys = self.keys.as_ref().map_or(0, |keys| keys.weight);
        let of_rows: usize = self.rows.iter().map(|row| codec::weight(&row.expand())).sum();
        of_keys + of_rows + self.rest.changes.iter().map(codec::weight).sum::<usize>()
    }

    /// Returns the changes at these positions, which must be below its total.
    pub fn changes(&self, positions: Range<u32>) -> Cow<'_, [RowChange]> {
        let [start, end, offset] =
            [positions.start, positions.end, self.rest.offset].map(|position| position as usize);
        let listed = &self.rest.changes[start.saturating_sub(offset)..end.saturating_sub(offset)];
        if start >= offset {
            return Cow::Borrowed(listed);
        }
        let key_count = offset - self.rows.len();
        let mut changes = Vec::with_capacity(end - start);
        if let Some(keys) = &self.keys
            && start < key_count
        {
            changes.extend(keys.get(start..end.min(key_count)));
        }
        let rows =
            &self.rows[start.saturating_sub(key_count)..end.min(offset).saturating_sub(key_count)];
        changes.extend(rows.iter().map(CompactChange::expand));
        changes.extend_from_slice(listed);
        Cow::Owned(changes)
    }

    /// Returns its parts in order, each made when it is asked for.
    pub fn parts(&self) -> impl Iterator<Item = Cow<'_, Record>> {
        let count = self.rest.offset;
        let made = (0..count).step_by(PART_CHANGES as usize).map(move |start| {
            let changes = self.changes(start..count.min(start.saturating_add(PART_CHANGES)));
            Cow::Owned(self.rest.part(start, changes.into_owned()))
        });
        made.chain((!self.rest.changes.is_empty()).then_some(Cow::Borrowed(&self.rest)))
    }

    /// Returns it as a single part, whose memory grows with its changes.
    pub fn to_record(&self) -> Record {
        self.rest.part(0, self.changes(0..self.rest.total).into_owned())
    }
}
