//! One look at a store: its snapshots with their notes, and its newest owner record.

use std::collections::BTreeMap;

use bytes::Bytes;
use model::history::TimelineEnd;
use uuid::Uuid;

use crate::history::{Changes, PAGE, Timelines};
use crate::ownership::{OwnerRecord, Ownership};
use crate::stores::{Inventory, Marker, Store, StoreError};
use crate::{Conflict, Listed, Name, NoteState, RecordName};

/// The number of snapshots that [`Depth::Recent`] reads at first.
const RECENT: usize = 100;

/// Of which snapshots the notes are read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Depth {
    /// All.
    All,
    /// The newest, if they have all recorded heads. The work then doesn't grow with a bucket that forbids deletes.
    Recent,
}

/// The snapshots and the owner record of a store.
#[derive(Debug, Default)]
pub struct StoreMetadata {
    /// The snapshots, oldest first.
    pub snapshots: Vec<Listed>,
    /// Whether older snapshots were left out.
    pub is_partial: bool,
    /// The snapshots of which only the note is left.
    pub(crate) orphaned_notes: Vec<Name>,
    pub(crate) markers: Vec<Marker>,
    /// The owner records before the newest, oldest first.
    pub(crate) earlier_records: Vec<RecordName>,
    record: Option<(RecordName, Result<OwnerRecord, RecordError>)>,
}

#[derive(Debug, thiserror::Error)]
enum RecordError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error("invalid owner record: {0}")]
    Invalid(#[from] serde_json::Error),
}

impl StoreMetadata {
    /// Lists a store, and reads its notes and its newest owner record.
    ///
    /// # Errors
    /// If it can't be listed.
    pub async fn read(store: &Store, depth: Depth) -> Result<Self, StoreError> {
        let Inventory { mut snapshots, record, earlier_records, orphaned_notes, markers } =
            store.inventory().await?;
        let omitted = match depth {
            Depth::All => 0,
            Depth::Recent => snapshots.len().saturating_sub(RECENT),
        };
        let recent = Listed::read_all(store, snapshots.split_off(omitted)).await;
        let read = async |name| Ok(OwnerRecord::decode(&store.read_record(name).await?)?);
        let record = match record {
            Some(name) => Some((name, read(name).await)),
            None => None,
        };
        let mut metadata = Self {
            snapshots: recent,
            is_partial: omitted > 0,
            orphaned_notes,
            markers,
            earlier_records,
            record,
        };
        if metadata.is_partial && metadata.may_lack_heads() {
            metadata.snapshots.splice(..0, Listed::read_all(store, snapshots).await);
            metadata.is_partial = false;
        }
        Ok(metadata)
    }

    /// Returns whether the older notes may change what is latest.
    fn may_lack_heads(&self) -> bool {
        let is_listed = |id: &Uuid| self.snapshots.iter().any(|it| it.timeline() == Some(*id));
        let mut follows = self.snapshots.iter().filter_map(Listed::follows);
        match self.record() {
            Some(record) if !record.heads().iter().all(is_listed) => true,
            // The first edges in a record must reach the timelines that notes no longer name.
            Some(record) => {
                record.settled.is_none() && follows.any(|it| it.len() >= TimelineEnd::KEPT)
            }
            None => self.record.is_none() && follows.next().is_some(),
        }
    }

    /// Lists the changes that follow the newest base of each timeline.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn recent_changes(&self, store: &Store) -> Result<Changes, StoreError> {
        self.changes_since(store, u64::MAX, PAGE).await
    }

    /// Lists the first `head` changes, and those that follow the last base of each timeline before the snapshot id `cutoff`.
    pub(crate) async fn changes_since(
        &self,
        store: &Store,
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
        let changes = Changes::since(store, &needed, head).await?;

        // A long object may begin before those that were listed, and be the only one that reaches across a base.
        let mut is_whole = true;
        for (&timeline, index) in &mut needed {
            let Some(stop) = changes.stop_before(timeline, *index) else { continue };
            let places = self.snapshots.iter().filter_map(Listed::place);
            let bases = places.filter(|place| place.timeline == timeline);
            let earlier = bases.map(|place| place.record.index).filter(|base| *base <= stop).max();
            if let Some(earlier) = earlier {
                *index = earlier;
                is_whole = false;
            }
        }
        if is_whole {
            return Ok(changes);
        }
        Changes::since(store, &needed, head).await
    }

    /// Sorts the snapshots and these changes into timelines.
    pub fn timelines(&self, changes: &Changes) -> Timelines {
        Timelines::of(self, changes)
    }

    /// Records that a timeline follows all that the store has, so that it is the latest. `random` becomes part of the
    /// record's name.
    ///
    /// It also replaces a record that is invalid, which needs no timeline.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn choose(
        mut self,
        store: &Store,
        timeline: Option<Uuid>,
        random: u64,
    ) -> Result<(), StoreError> {
        let is_invalid = matches!(self.record, Some((_, Err(RecordError::Invalid(_)))));
        if let Some(conflict) = self.unreadable().filter(|_| !is_invalid) {
            return Err(StoreError::failed("nothing was chosen", conflict));
        }
        let changes = self.recent_changes(store).await?;
        let mut record = self.record().cloned().unwrap_or_default();
        if let Some(timeline) = timeline {
            record.settle(timeline, &self.timelines(&changes));
        }
        let name = self.record.take().map_or(RecordName { number: 0, random }, |(name, _)| name);
        self.record = Some((name, Ok(record)));
        let ownership = Ownership::new(&self, &self.timelines(&changes), None);
        self.write(store, ownership.next_record(None, &self), random).await
    }

    /// Returns what a store with these contents would give.
    #[doc(hidden)]
    pub fn of(snapshots: Vec<Listed>, record: OwnerRecord) -> Self {
        let name = RecordName { number: 1, random: 0 };
        Self { snapshots, record: Some((name, Ok(record))), ..Self::default() }
    }

    /// Replaces the entry of a snapshot whose note may not be written yet.
    pub fn insert(&mut self, saved: Listed) {
        match self.snapshots.binary_search_by_key(&saved.stored.name, |it| it.stored.name) {
            Ok(at) => self.snapshots[at].note = saved.note,
            Err(at) => self.snapshots.insert(at, saved),
        }
    }

    /// Returns the snapshot with this name.
    pub fn get(&self, name: Name) -> Option<&Listed> {
        let found = self.snapshots.binary_search_by_key(&name, |snapshot| snapshot.stored.name);
        Some(&self.snapshots[found.ok()?])
    }

    /// Returns the newest owner record, if it was read.
    pub fn record(&self) -> Option<&OwnerRecord> {
        self.record.as_ref()?.1.as_ref().ok()
    }

    /// Returns the conflict if the owner record can't be read.
    pub fn unreadable_record(&self) -> Option<Conflict> {
        let (name, record) = self.record.as_ref()?;
        let error = record.as_ref().err()?;
        let has_failed = !matches!(
            error,
            RecordError::Store(StoreError::TooLarge { .. }) | RecordError::Invalid(_)
        );
        Some(Conflict::Unreadable { name: name.to_string(), reason: error.to_string(), has_failed })
    }

    /// Returns the conflict if the owner record or the newest note can't be read. Older notes don't decide what is latest.
    pub fn unreadable(&self) -> Option<Conflict> {
        self.unreadable_record().or_else(|| {
            let newest =
                self.snapshots.iter().rfind(|it| !matches!(it.note, NoteState::Missing))?;
            let NoteState::Unreadable(error) = &newest.note else { return None };
            let name = newest.stored.name.note_name();
            let has_failed = !matches!(error, StoreError::TooLarge { .. });
            Some(Conflict::Unreadable { name, reason: error.to_string(), has_failed })
        })
    }

    /// Returns whether the store's record lacks something of `ownership`, or is due for renewal.
    pub fn is_behind(&self, ownership: &Ownership) -> bool {
        ownership.next_record(self.record(), self).is_some()
    }

    /// Appends an owner record, unless the newest is up to date.
    pub async fn append(
        &self,
        store: &Store,
        ownership: &Ownership,
        random: u64,
    ) -> Result<(), StoreError> {
        self.write(store, ownership.next_record(self.record(), self), random).await
    }

    async fn write(
        &self,
        store: &Store,
        record: Option<OwnerRecord>,
        random: u64,
    ) -> Result<(), StoreError> {
        let Some(record) = record else { return Ok(()) };
        let number = self.record.as_ref().map_or(0, |(name, _)| name.number).saturating_add(1);
        store.append_record(RecordName { number, random }, Bytes::from(record.encode())).await
    }
}
