//! The sequential model of one key.
//!
//! Modify indexes are log indexes, so they increase with each write. An observed row therefore
//! fixes the position of its write among the others, which prunes all other positions at once.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{Row, SessionNumber, Value};

/// The state of a key after the operations linearized so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) struct State {
    pub(super) row: Option<ModelRow>,
    /// The existing sessions, one bit each.
    pub(super) alive: u128,
    /// Exclusive lower bound for the next modify index.
    pub(super) after: u64,
}

/// A row in the model.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ModelRow {
    /// `None` for an unobserved value; those are interchangeable.
    value: Option<Value>,
    /// `None` for an index that no client observed or expected.
    modify: Option<u64>,
    session: Option<SessionNumber>,
    lock_index: u64,
}

/// An atomic operation on a key, with the result that its client saw.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Op {
    Read(Option<Row>),
    Put(Option<Value>),
    /// A write that keeps the lock holder and the lock index.
    PutUnderLock(Option<Value>),
    Cas {
        expected: u64,
        value: Option<Value>,
        is_done: bool,
    },
    Delete,
    DeleteCas {
        expected: u64,
        is_done: bool,
    },
    Lock {
        session: SessionNumber,
        bit: u128,
        value: Option<Value>,
        is_done: bool,
    },
    /// A lock that was refused because there is no such session.
    LockRefused {
        bit: u128,
    },
    Unlock {
        session: SessionNumber,
        bit: u128,
        value: Option<Value>,
        is_done: bool,
    },
    Begin(u128),
    End {
        session: SessionNumber,
        bit: u128,
        deletes: bool,
    },
    /// An exact restore.
    Restore(Option<Row>),
    /// A restore that gives the key a new index, frees its lock, and keeps its lock index.
    RestoreAnew(Option<Value>),
    /// A restore that ends no session, and changes the key only if nobody holds it.
    RestoreUnlessHeld(RestoredKey),
}

/// What a restore makes of a key without a holder.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum RestoredKey {
    /// The archive's row with its index, or none.
    Exact(Option<Row>),
    /// The archive's value with a new index, and the present lock index.
    Written(Option<Value>),
}

impl Op {
    /// Returns the row that a read observed.
    pub(super) fn row(&self) -> Option<ModelRow> {
        match *self {
            Self::Read(row) => row.map(ModelRow::from),
            Self::Put(_)
            | Self::PutUnderLock(_)
            | Self::Cas { .. }
            | Self::Delete
            | Self::DeleteCas { .. }
            | Self::Lock { .. }
            | Self::LockRefused { .. }
            | Self::Unlock { .. }
            | Self::Begin(_)
            | Self::End { .. }
            | Self::Restore(_)
            | Self::RestoreAnew(_)
            | Self::RestoreUnlessHeld(_) => None,
        }
    }

    /// Whether the operation leaves every state unchanged.
    pub(super) fn is_read_only(&self) -> bool {
        match *self {
            Self::Read(_) | Self::LockRefused { .. } => true,
            Self::Cas { is_done, .. }
            | Self::DeleteCas { is_done, .. }
            | Self::Lock { is_done, .. }
            | Self::Unlock { is_done, .. } => !is_done,
            Self::Put(_)
            | Self::PutUnderLock(_)
            | Self::Delete
            | Self::Begin(_)
            | Self::End { .. }
            | Self::Restore(_)
            | Self::RestoreAnew(_)
            | Self::RestoreUnlessHeld(_) => false,
        }
    }
}

/// Observations from the whole history that determine the indexes of writes in advance.
#[derive(Debug, Default)]
pub(super) struct KnownIndexes {
    /// The observed rows. A value is written once, and at most once more when its holder's session
    /// ends, so value and holder identify the write.
    rows: BTreeMap<(Value, Option<SessionNumber>), Row>,
    /// Indexes that a possibly successful check-and-set expected but no observed row has. An
    /// unobserved row may have one of them.
    expected: BTreeSet<u64>,
    /// The greatest observed lock index. Greater ones are interchangeable.
    lock_index_max: u64,
}

impl KnownIndexes {
    /// Adds an observed row.
    pub(super) fn observe(&mut self, row: Row) {
        self.lock_index_max = self.lock_index_max.max(row.lock_index);
        let seen = self.rows.entry((row.value, row.session)).or_insert(row);
        if row.modify < seen.modify {
            *seen = row;
        }
    }

    /// Adds the index of a check-and-set that may have succeeded.
    pub(super) fn add_expected(&mut self, index: u64) {
        self.expected.insert(index);
    }

    /// Drops the expected indexes that belong to observed writes. Restored rows do not count: their
    /// index comes from the archive and may equal that of a write.
    pub(super) fn finish(&mut self, restored: &BTreeSet<Value>) {
        self.expected.remove(&0);
        for row in self.rows.values() {
            if !restored.contains(&row.value) {
                self.expected.remove(&row.modify);
            }
        }
    }
}

impl State {
    /// Appends the possible successor states to `next`.
    pub(super) fn apply(&self, op: &Op, known_indexes: &KnownIndexes, next: &mut Vec<Self>) {
        match *op {
            Op::Read(_)
            | Op::LockRefused { .. }
            | Op::Cas { is_done: false, .. }
            | Op::DeleteCas { is_done: false, .. }
            | Op::Lock { is_done: false, .. }
            | Op::Unlock { is_done: false, .. } => {
                if self.admits(op) {
                    next.push(*self);
                }
            }
            Op::Put(value) => self.write(value, self.holder(), 0, known_indexes, next),
            Op::PutUnderLock(value) => {
                self.write(value, self.holder(), self.lock_index(), known_indexes, next);
            }
            Op::Cas { expected, value, .. } => {
                if self.modify() == Some(expected) {
                    self.write(value, self.holder(), 0, known_indexes, next);
                }
            }
            Op::Delete => next.push(self.without_row()),
            Op::DeleteCas { expected, .. } => {
                // Deleting an absent key succeeds with any index.
                if self.row.is_none() || self.modify() == Some(expected) {
                    next.push(self.without_row());
                }
            }
            Op::Lock { session, bit, value, .. } => {
                if self.alive & bit != 0 && self.is_free_for(session) {
                    let increment = u64::from(self.holder().is_none());
                    let lock_index =
                        (self.lock_index() + increment).min(known_indexes.lock_index_max + 1);
                    self.write(value, Some(session), lock_index, known_indexes, next);
                }
            }
            Op::Unlock { session, value, .. } => {
                if self.holder() == Some(session) {
                    self.write(value, None, self.lock_index(), known_indexes, next);
                }
            }
            Op::Begin(bit) => next.push(Self { alive: self.alive | bit, ..*self }),
            Op::End { session, bit, deletes } => {
                let ended = Self { alive: self.alive & !bit, ..*self };
                match self.row {
                    Some(row) if row.session == Some(session) => {
                        if deletes {
                            next.push(ended.without_row());
                        } else {
                            ended.write(row.value, None, row.lock_index, known_indexes, next);
                        }
                    }
                    Some(_) | None => next.push(ended),
                }
            }
            Op::RestoreAnew(value) => {
                Self { alive: 0, ..*self }.write(
                    value,
                    None,
                    self.lock_index(),
                    known_indexes,
                    next,
                );
            }
            Op::RestoreUnlessHeld(_) if self.holder().is_some() => next.push(*self),
            Op::RestoreUnlessHeld(RestoredKey::Exact(row)) => {
                next.push(Self { row: row.map(ModelRow::from), ..self.without_row() });
            }
            Op::RestoreUnlessHeld(RestoredKey::Written(value)) => {
                self.write(value, None, self.lock_index(), known_indexes, next);
            }
            Op::Restore(row) => {
                next.push(Self { row: row.map(ModelRow::from), alive: 0, ..self.without_row() })
            }
        }
    }

    /// Whether a read-only operation is consistent with this state.
    pub(super) fn admits(&self, op: &Op) -> bool {
        match *op {
            Op::Read(found) => self.row == found.map(ModelRow::from),
            Op::LockRefused { bit } => self.alive & bit == 0,
            Op::Cas { expected, .. } => self.modify() != Some(expected),
            Op::DeleteCas { expected, .. } => self.row.is_some() && self.modify() != Some(expected),
            Op::Lock { session, bit, .. } => self.alive & bit != 0 && !self.is_free_for(session),
            Op::Unlock { session, .. } => self.holder() != Some(session),
            Op::Put(_)
            | Op::PutUnderLock(_)
            | Op::Delete
            | Op::Begin(_)
            | Op::End { .. }
            | Op::Restore(_)
            | Op::RestoreAnew(_)
            | Op::RestoreUnlessHeld(_) => false,
        }
    }

    /// Appends one successor state for each index that the written row may have.
    fn write(
        &self,
        value: Option<Value>,
        session: Option<SessionNumber>,
        lock_index: u64,
        known_indexes: &KnownIndexes,
        next: &mut Vec<Self>,
    ) {
        let base = self.without_row();
        let mut push = |modify| {
            next.push(Self { row: Some(ModelRow { value, modify, session, lock_index }), ..base });
        };
        let seen = value.and_then(|value| known_indexes.rows.get(&(value, session)));
        if let Some(seen) = seen {
            if seen.lock_index == lock_index && seen.modify > base.after {
                push(Some(seen.modify));
            }
            return;
        }
        push(None);
        for modify in known_indexes.expected.range(base.after + 1..) {
            push(Some(*modify));
        }
    }

    fn without_row(&self) -> Self {
        Self { row: None, after: self.after.max(self.modify().unwrap_or(0)), ..*self }
    }

    fn modify(&self) -> Option<u64> {
        self.row.map_or(Some(0), |row| row.modify)
    }

    fn holder(&self) -> Option<SessionNumber> {
        self.row.and_then(|row| row.session)
    }

    fn is_free_for(&self, session: SessionNumber) -> bool {
        self.holder().is_none_or(|holder| holder == session)
    }

    fn lock_index(&self) -> u64 {
        self.row.map_or(0, |row| row.lock_index)
    }
}

impl From<Row> for ModelRow {
    fn from(row: Row) -> Self {
        Self {
            value: Some(row.value),
            modify: Some(row.modify),
            session: row.session,
            lock_index: row.lock_index,
        }
    }
}
