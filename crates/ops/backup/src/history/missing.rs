//! Finds what a store has lost: what its own records list, its rules [promise](super::promise), and its listing lacks.
//!
//! Three kinds of records outlive an object. A note lists its snapshot, since rotation removes the note first. A list of
//! checksums names change objects. And an owner record names the snapshot that was the newest.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use model::Index;
use uuid::Uuid;

use super::promise::{Promise, RulesInForce};
use super::{ChangeName, PAGE, PointRange, StoredTimeline, Timelines};
use crate::stores::{ChecksumList, Marker, Store, StoreError, StoredSnapshot};
use crate::{Depth, Listed, Name, NoteState, OwnerRecord, RecordName, Rules, StoreMetadata};

/// What a store has lost, and no operator has given up.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Missing {
    /// The points that its rules keep, and that can't be restored.
    pub points: Vec<PointRange>,
    /// The snapshots that its rules keep, and of which only the note is left.
    pub snapshots: Vec<Name>,
    /// The points that nobody may expect: rotation may have removed them, or an operator has given them up.
    pub(super) excused: Vec<PointRange>,
}

impl Missing {
    /// Returns whether the store has all that it should.
    pub fn is_empty(&self) -> bool {
        self.points.is_empty() && self.snapshots.is_empty()
    }

    /// Records in the store that an operator has given all of it up.
    ///
    /// # Errors
    /// If the store fails.
    pub async fn release(&self, store: &Store) -> Result<(), StoreError> {
        for &range in &self.points {
            store.write_marker(Marker::ReleasedPoints(range)).await?;
        }
        for &name in &self.snapshots {
            store.write_marker(Marker::ReleasedSnapshot(name)).await?;
        }
        Ok(())
    }
}

/// What an owner record says about the time at which it was written.
#[derive(Debug, Clone, Copy)]
struct RecordSummary {
    /// The id of the newest snapshot.
    snapshot: u64,
    rules: Option<Rules>,
    /// The timeline of the only head, and the highest index of the store.
    latest: Option<(Uuid, Index)>,
}

impl RecordSummary {
    fn of(record: &OwnerRecord) -> Self {
        let latest = match record.heads()[..] {
            [head] => Some((head, record.highest_index)),
            _ => None,
        };
        let rules = record.owner().and_then(|owner| owner.rules);
        Self { snapshot: record.snapshot, rules, latest }
    }
}

/// Compares one store with its records. It reads each list and owner record once, since none is ever replaced.
#[derive(Debug, Default)]
pub struct MissingFinder {
    /// The objects in each list. Those that continue each other are joined.
    lists: BTreeMap<ChecksumList, Vec<ChangeName>>,
    /// `None` for a record that is invalid.
    records: BTreeMap<RecordName, Option<RecordSummary>>,
}

impl MissingFinder {
    /// Returns what the store has lost.
    ///
    /// A listing isn't atomic, so an upload, a merge or a rotation beside it can look like a loss. Only what a second listing
    /// lacks too is missing.
    ///
    /// # Errors
    /// If the store can't be listed, or fails to give a record that decides.
    pub async fn find(&mut self, store: &Store) -> Result<Missing, StoreError> {
        let first = Box::pin(self.look(store)).await?;
        if first.is_empty() {
            return Ok(first);
        }
        let mut second = Box::pin(self.look(store)).await?;
        second.points = PointRange::intersect(second.points, &first.points);
        second.snapshots.retain(|name| first.snapshots.contains(name));
        Ok(second)
    }

    async fn look(&mut self, store: &Store) -> Result<Missing, StoreError> {
        // A list is written after its objects, so the later listings have all that it names.
        self.read_lists(store).await?;
        let mut metadata = StoreMetadata::read(store, Depth::All).await?;
        if let Some(unreadable) = metadata.unreadable_record() {
            return Err(cannot_compare(store, unreadable));
        }
        let orphans = read_orphans(store, &metadata.orphaned_notes).await?;
        let orphan_names: Vec<Name> = orphans.iter().map(|orphan| orphan.stored.name).collect();
        orphans.into_iter().for_each(|orphan| metadata.insert(orphan));

        let Some(mut promise) = Promise::new(&metadata.snapshots, recorded_rules(&metadata)) else {
            return Ok(Missing::default());
        };
        let records = self.read_records(store, &metadata, &mut promise).await?;
        let first_base = promise.first_base();
        for snapshot in &metadata.snapshots {
            if let NoteState::Unreadable(error) = &snapshot.note
                && Some(snapshot.stored.name) > first_base
            {
                return Err(cannot_compare(store, error));
            }
        }
        let changes = metadata.changes_since(store, promise.horizon(), PAGE).await?;
        let present = changes.objects.iter().map(|object| object.name);
        let mut promised = promise.points(present.chain(self.lists.values().flatten().copied()));
        promised.extend(points_before_all_snapshots(&records, &metadata.snapshots, &promise));
        let mut snapshots = promise.snapshots(&orphan_names);
        let mut excused = if promise.keeps_all() { Vec::new() } else { promise.expired() };

        metadata.snapshots.retain(|snapshot| !orphan_names.contains(&snapshot.stored.name));
        let timelines = Timelines::new(&metadata.snapshots, &changes.objects);
        let mut accounted: Vec<_> =
            timelines.all.iter().flat_map(StoredTimeline::reached).collect();
        for &marker in &metadata.markers {
            match marker {
                Marker::ReleasedPoints(range) => {
                    accounted.push(range);
                    excused.push(range);
                }
                Marker::ReleasedSnapshot(released) => snapshots.retain(|name| *name != released),
                Marker::Purged(_) => {}
            }
        }
        Ok(Missing { points: PointRange::subtract(promised, &accounted), snapshots, excused })
    }

    /// Brings `self.lists` up to date.
    async fn read_lists(&mut self, store: &Store) -> Result<(), StoreError> {
        let (mut lists, _) = store.list_checksums().await?;
        lists.sort_unstable();
        self.lists.retain(|list, _| lists.binary_search(list).is_ok());
        for list in lists {
            if self.lists.contains_key(&list) {
                continue;
            }
            match store.read_checksums(list).await {
                Ok(entries) => {
                    self.lists.insert(list, join(entries.into_iter().map(|(name, _)| name)));
                }
                Err(error @ (StoreError::Unavailable { .. } | StoreError::Vanished { .. })) => {
                    return Err(error);
                }
                // It was removed meanwhile, or is archived. The objects that the store has are still compared.
                Err(error) => tracing::debug!("{error}"),
            }
        }
        Ok(())
    }

    /// Adds the rules of earlier owner records to a promise, back to its horizon. Returns all those records, newest first.
    async fn read_records(
        &mut self,
        store: &Store,
        metadata: &StoreMetadata,
        promise: &mut Promise<'_>,
    ) -> Result<Vec<RecordSummary>, StoreError> {
        let Some(newest) = metadata.record().map(RecordSummary::of) else { return Ok(Vec::new()) };
        let mut records = vec![newest];
        let mut until = newest.snapshot;
        for &name in metadata.earlier_records.iter().rev() {
            if !promise.has_period() || until <= promise.horizon() {
                break;
            }
            let Some(record) = self.read_record(store, name).await? else { continue };
            if let Some(rules) = record.rules {
                promise.add(RulesInForce { rules, until });
            }
            until = record.snapshot;
            records.push(record);
        }
        Ok(records)
    }

    async fn read_record(
        &mut self,
        store: &Store,
        name: RecordName,
    ) -> Result<Option<RecordSummary>, StoreError> {
        if let Some(&known) = self.records.get(&name) {
            return Ok(known);
        }
        let record = match store.read_record(name).await {
            Ok(text) => OwnerRecord::decode(&text).ok(),
            Err(StoreError::NotFound(_) | StoreError::TooLarge { .. }) => None,
            Err(error) => return Err(error),
        };
        let summary = record.as_ref().map(RecordSummary::of);
        self.records.insert(name, summary);
        Ok(summary)
    }
}

/// Returns the rules of the newest owner record.
fn recorded_rules(metadata: &StoreMetadata) -> Option<RulesInForce> {
    let record = RecordSummary::of(metadata.record()?);
    let newest_id = metadata.snapshots.last().map_or(0, |snapshot| snapshot.stored.name.id);
    Some(RulesInForce { rules: record.rules?, until: newest_id.max(record.snapshot) })
}

fn cannot_compare(store: &Store, why: impl std::fmt::Display) -> StoreError {
    StoreError::failed(format_args!("cannot compare {} with its records", store.describe()), why)
}

/// Reads the notes without a snapshot, as a listing would have them if the snapshots were there.
async fn read_orphans(store: &Store, names: &[Name]) -> Result<Vec<Listed>, StoreError> {
    let mut orphans = Vec::new();
    for &name in names {
        match NoteState::read(store, name).await {
            // A snapshot that has failed its verification is no loss.
            NoteState::Present(note) if note.failure.is_none() => {
                let modified_at = UNIX_EPOCH + Duration::from_nanos(name.id);
                let stored = StoredSnapshot { name, size: note.size, modified_at, has_note: true };
                orphans.push(Listed { stored, note: NoteState::Present(note) });
            }
            NoteState::Unreadable(error @ StoreError::Unavailable { .. }) => return Err(error),
            NoteState::Present(_)
            | NoteState::Missing
            | NoteState::Invalid(_)
            | NoteState::Unreadable(_) => {}
        }
    }
    Ok(orphans)
}

/// Replaces the names of objects that continue each other by one name for all of their records.
fn join(names: impl Iterator<Item = ChangeName>) -> Vec<ChangeName> {
    let mut names: Vec<ChangeName> = names.collect();
    names.sort_unstable();
    names.dedup_by(|name, earlier| {
        let continues = name.timeline == earlier.timeline && name.after == earlier.last;
        if continues {
            earlier.last = name.last;
            earlier.times = earlier.times.zip(name.times).map(|(first, last)| (first.0, last.1));
        }
        continues
    });
    names.shrink_to_fit();
    names
}

/// Returns the points of the owner records within the period that are older than every snapshot and note of the store.
fn points_before_all_snapshots(
    records: &[RecordSummary],
    snapshots: &[Listed],
    promise: &Promise<'_>,
) -> Vec<PointRange> {
    let Some(oldest) = snapshots.first() else { return Vec::new() };
    // A record precedes the note of its snapshot, so a crash may have kept that from becoming a base. The time in the next
    // note then starts at zero.
    let elapsed = oldest.note.present().and_then(|note| note.elapsed);
    if elapsed.is_none_or(|elapsed| elapsed.is_zero()) {
        return Vec::new();
    }
    let lost_ids = promise.period_start()..oldest.stored.name.id;
    let mut points = Vec::new();
    for record in records.iter().filter(|record| lost_ids.contains(&record.snapshot)) {
        let has_period = record.rules.is_some_and(|rules| rules.continuous_retain.is_some());
        let Some((timeline, index)) = record.latest.filter(|_| has_period) else { continue };
        let mut places = snapshots.iter().filter_map(Listed::place);
        let next_base = places.find(|place| place.timeline == timeline);
        let to = next_base.map_or(index, |base| base.record.index.saturating_sub(1));
        points.push(PointRange { timeline, from: index, to });
    }
    points
}
