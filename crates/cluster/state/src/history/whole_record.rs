//! The record of a log entry as the state hands it to the journal. A large one is never in memory as a list.

use std::borrow::Cow;
use std::ops::Range;

use model::history::{Record, RecordId, RowChange};

use super::codec;
use super::key_changes::KeyChanges;

/// The number of changes in each part of a large record.
const PART_CHANGES: u32 = 1024;

/// All changes of one log entry.
#[derive(Debug, Clone, PartialEq)]
pub struct WholeRecord {
    /// The first changes, if the entry has written very many keys.
    keys: Option<Box<KeyChanges>>,
    /// The part with all other changes. Its offset is the number of `keys`.
    rest: Record,
}

impl WholeRecord {
    /// Puts keys before the changes of a record.
    pub(super) fn new(keys: Option<KeyChanges>, rest: Record) -> Self {
        let offset = keys.as_ref().map_or(0, |keys| u32::try_from(keys.count).unwrap_or(u32::MAX));
        let total = rest.total.saturating_add(offset);
        Self { keys: keys.map(Box::new), rest: Record { offset, total, ..rest } }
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
        of_keys + self.rest.changes.iter().map(codec::weight).sum::<usize>()
    }

    /// Returns the changes at these positions, which must be below its total.
    pub fn changes(&self, positions: Range<u32>) -> Cow<'_, [RowChange]> {
        let [start, end, offset] =
            [positions.start, positions.end, self.rest.offset].map(|position| position as usize);
        let listed = &self.rest.changes[start.saturating_sub(offset)..end.saturating_sub(offset)];
        match &self.keys {
            Some(keys) if start < offset => {
                keys.get(start..end.min(offset)).chain(listed.iter().cloned()).collect()
            }
            Some(_) | None => Cow::Borrowed(listed),
        }
    }

    /// Returns its parts in order, each made when it is asked for.
    pub fn parts(&self) -> impl Iterator<Item = Cow<'_, Record>> {
        let key_count = self.rest.offset;
        let of_keys = (0..key_count).step_by(PART_CHANGES as usize).map(move |start| {
            let changes = self.changes(start..key_count.min(start.saturating_add(PART_CHANGES)));
            Cow::Owned(self.rest.part(start, changes.into_owned()))
        });
        of_keys.chain((!self.rest.changes.is_empty()).then_some(Cow::Borrowed(&self.rest)))
    }

    /// Returns it as a single part, whose memory grows with its changes.
    pub fn to_record(&self) -> Record {
        self.rest.part(0, self.changes(0..self.rest.total).into_owned())
    }
}
