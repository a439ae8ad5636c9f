//! One look at a store: its snapshots with their notes, and its newest owner record.

use std::collections::BTreeMap;

use bytes::Bytes;

use crate::history::{Changes, PAGE, Timelines};
use crate::ownership::{OwnerRecord, Ownership, Stored, Writer};
use crate::stores::{Inventory, Store, StoreError};
use crate::{Branch, Conflict, Listed, NoteState, RecordName};

/// The number of snapshots that [`Depth::Recent`] reads.
pub(crate) const RECENT: usize = 100;

/// Of which snapshots the notes are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// All.
    All,
    /// The newest, which suffice for the latest point. The work then doesn't grow with a bucket that forbids deletes.
    Recent,
}

/// The snapshots and the owner record of a store.
#[derive(Debug)]
pub struct Survey {
    /// The snapshots, oldest first.
    pub snapshots: Vec<Listed>,
    /// Whether older snapshots were left out.
    pub is_partial: bool,
    record: Option<(RecordName, Result<OwnerRecord, RecordError>)>,
}

#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("invalid owner record: {0}")]
    Invalid(#[from] serde_json::Error),
}

/// Why no owner was chosen.
#[derive(Debug, thiserror::Error)]
pub enum ChooseError {
    /// The store can't be read or written.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The record or the newest note can't be read.
    #[error(transparent)]
    Unreadable(Conflict),
    /// The store has no such branch; with those that it has.
    #[error("generation {0} has not written to the store, which has: {list}", list = names(.1))]
    Unknown(Branch, Vec<Branch>),
}

fn names(branches: &[Branch]) -> String {
    let names = Vec::from_iter(branches.iter().map(Branch::to_string));
    if names.is_empty() { "none".to_owned() } else { names.join(", ") }
}

impl Survey {
    /// Lists a store, and reads its notes and its newest owner record.
    ///
    /// # Errors
    /// If it can't be listed.
    pub async fn read(store: &dyn Store, depth: Depth) -> Result<Self, StoreError> {
        let Inventory { mut snapshots, record } = store.inventory().await?;
        let omitted = match depth {
            Depth::All => 0,
            Depth::Recent => snapshots.len().saturating_sub(RECENT),
        };
        let snapshots = Listed::read_all(store, snapshots.split_off(omitted)).await;
        let read = async |name| Ok(OwnerRecord::decode(&store.read_record(name).await?)?);
        let record = match record {
            Some(name) => Some((name, read(name).await)),
            None => None,
        };
        Ok(Self { snapshots, is_partial: omitted > 0, record })
    }

    /// Lists the changes that follow the newest base of each timeline.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn recent_changes(&self, store: &dyn Store) -> Result<Changes, StoreError> {
        self.changes_since(store, u64::MAX, PAGE).await
    }

    /// Lists the first `head` changes, and those that follow the last base of each timeline before the snapshot id `cutoff`.
    pub async fn changes_since(
        &self,
        store: &dyn Store,
        cutoff: u64,
        head: usize,
    ) -> Result<Changes, StoreError> {
        let mut needed = BTreeMap::new();
        for snapshot in &self.snapshots {
            let Some(place) = snapshot.place() else { continue };
            let is_verified = snapshot.note.present().is_some_and(|note| note.failure.is_none());
            let index = needed.entry(place.timeline).or_insert(place.record.index);
            if is_verified && snapshot.stored.name.id < cutoff {
                *index = place.record.index;
            }
        }
        let followed = self.snapshots.iter().rev().filter_map(Listed::follows).flatten();
        let ended = self.record().into_iter().flat_map(OwnerRecord::ends);
        for (timeline, index) in ended.chain(followed.map(|it| (it.timeline, it.index))) {
            needed.entry(timeline).or_insert(index);
        }
        Changes::since(store, &needed, head).await
    }

    /// Sorts the snapshots and these changes into timelines.
    pub fn timelines(&self, changes: &Changes) -> Timelines {
        Timelines::of(self, changes, &self.ownership(changes, None))
    }

    /// Makes a cluster the store's owner, and ends the branches of all others. `random` becomes part of the record's name.
    ///
    /// A cluster and a copy of its disks have one branch, and then `timeline` says which stays. It also replaces a record that is invalid.
    ///
    /// # Errors
    /// If the store fails, or doesn't have that branch.
    pub async fn choose_owner(
        &self,
        store: &dyn Store,
        (owner, timeline): (Branch, Option<uuid::Uuid>),
        random: u64,
    ) -> Result<(), ChooseError> {
        let is_invalid = matches!(self.record, Some((_, Err(RecordError::Invalid(_)))));
        if let Some(conflict) = self.unreadable().filter(|_| !is_invalid) {
            return Err(ChooseError::Unreadable(conflict));
        }
        let changes = self.recent_changes(store).await?;
        let mut ownership = self.ownership(&changes, None);
        if ownership.branches().all(|branch| branch != owner) {
            return Err(ChooseError::Unknown(owner, ownership.branches().collect()));
        }
        ownership.choose(owner, timeline, self.stored(&changes));
        Ok(self.append(store, &ownership, &changes, random).await?)
    }

    /// Returns what a store with these contents would give.
    #[cfg(test)]
    pub fn of(snapshots: Vec<Listed>, record: OwnerRecord) -> Self {
        let name = RecordName { number: 1, random: 0 };
        Self { snapshots, is_partial: false, record: Some((name, Ok(record))) }
    }

    /// Replaces the entry of a snapshot whose note may not be written yet.
    pub fn insert(&mut self, saved: Listed) {
        match self.snapshots.binary_search_by_key(&saved.stored.name, |it| it.stored.name) {
            Ok(at) => self.snapshots[at].note = saved.note,
            Err(at) => self.snapshots.insert(at, saved),
        }
    }

    /// Returns the newest owner record, if it was read.
    pub fn record(&self) -> Option<&OwnerRecord> {
        self.record.as_ref()?.1.as_ref().ok()
    }

    fn stored<'a>(&'a self, changes: &'a Changes) -> Stored<'a> {
        Stored { snapshots: &self.snapshots, changes: &changes.objects }
    }

    /// Returns the branches, as a reader or this writer finds them.
    pub fn ownership(&self, changes: &Changes, writer: Option<Writer>) -> Ownership {
        Ownership::new(self.record().cloned().unwrap_or_default(), self.stored(changes), writer)
    }

    /// Returns the error with which the store has failed to give the owner record.
    pub(crate) fn record_failure(&self) -> Option<&StoreError> {
        match self.record.as_ref()?.1.as_ref().err()? {
            RecordError::Store(StoreError::TooLarge { .. }) | RecordError::Invalid(_) => None,
            RecordError::Store(error) => Some(error),
        }
    }

    /// Returns the conflict if the owner record can't be read.
    pub fn unreadable_record(&self) -> Option<Conflict> {
        let (name, record) = self.record.as_ref()?;
        let reason = record.as_ref().err()?.to_string();
        Some(Conflict::Unreadable { name: name.to_string(), reason })
    }

    /// Returns the conflict if the owner record or the newest note can't be read. Older notes don't decide what is latest.
    pub fn unreadable(&self) -> Option<Conflict> {
        self.unreadable_record().or_else(|| {
            let newest =
                self.snapshots.iter().rfind(|it| !matches!(it.note, NoteState::Missing))?;
            let NoteState::Unreadable(error) = &newest.note else { return None };
            let name = newest.stored.name.note_name();
            Some(Conflict::Unreadable { name, reason: error.to_string() })
        })
    }

    /// Returns whether the store's record lacks something of `ownership`, or is due for renewal.
    pub fn is_behind(&self, ownership: &Ownership, changes: &Changes) -> bool {
        ownership.next_record(self.record(), self.stored(changes)).is_some()
    }

    /// Appends an owner record, unless the newest is up to date.
    pub async fn append(
        &self,
        store: &dyn Store,
        ownership: &Ownership,
        changes: &Changes,
        random: u64,
    ) -> Result<(), StoreError> {
        let Some(record) = ownership.next_record(self.record(), self.stored(changes)) else {
            return Ok(());
        };
        let number = self.record.as_ref().map_or(0, |(name, _)| name.number).saturating_add(1);
        store.append_record(RecordName { number, random }, Bytes::from(record.encode())).await
    }
}
