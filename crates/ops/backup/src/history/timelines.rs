//! What a store can restore, computed from the names of its objects and the notes of its snapshots.

use std::collections::BTreeMap;
use std::time::SystemTime;

use model::Index;
use model::history::{Gap, Origin, RecordId};
use uuid::Uuid;

use crate::stores::{Store, StoreError, StoredChanges};
use crate::{Listed, Name, Note, Summary};

/// A snapshot at which the changes of a timeline can start.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Base {
    /// The snapshot's name.
    pub name: Name,
    /// Its size in bytes.
    pub size: u64,
    /// What it contains. No record lies above `record` up to its index.
    pub summary: Summary,
    /// The newest record that it contains.
    pub record: RecordId,
}

/// A range of indexes, with both ends, each of which can be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Restorable {
    /// The newest record of its oldest base.
    pub first: RecordId,
    /// Its last index.
    pub last: Index,
}

/// What a store has of one timeline.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct StoredTimeline {
    /// The timeline's id.
    pub id: Uuid,
    /// What started it; `None` if no note says so.
    pub origin: Option<Origin>,
    /// The prefixes of the keys that it doesn't record.
    pub exclude_prefixes: Vec<String>,
    /// The bases that have passed their verification, by index.
    pub bases: Vec<Base>,
    /// The other bases, by index. Nothing is promised for them.
    pub failed_bases: Vec<Base>,
    /// The change objects, by name.
    pub objects: Vec<StoredChanges>,
}

impl StoredTimeline {
    /// Returns the index up to which the objects continue, without a gap, a history that is complete up to `index`.
    pub fn complete_until(&self, mut index: Index) -> Index {
        for object in &self.objects {
            if object.name.after > index {
                break;
            }
            index = index.max(object.name.last);
        }
        index
    }

    /// Returns the ranges that can be restored, oldest first. New changes continue the last one.
    pub fn restorable(&self) -> Vec<Restorable> {
        let mut ranges: Vec<Restorable> = Vec::new();
        for base in &self.bases {
            match ranges.last_mut() {
                Some(range) if base.summary.index <= range.last => {}
                Some(range) if base.record.index <= range.last => {
                    range.last = self.complete_until(base.summary.index);
                }
                _ => {
                    let last = self.complete_until(base.summary.index);
                    ranges.push(Restorable { first: base.record, last });
                }
            }
        }
        ranges
    }

    /// Returns the ranges behind the oldest base whose records are missing.
    pub fn gaps(&self) -> Vec<Gap> {
        let bases = self.bases.iter().map(|base| (base.record.index, base.summary.index));
        let objects = self.objects.iter().map(|object| (object.name.after, object.name.last));
        let mut known: Vec<_> = bases.chain(objects).collect();
        known.sort_unstable();
        let first = self.bases.first().map(|base| base.summary.index);
        let mut complete = first.or(known.first().map(|(after, _)| *after)).unwrap_or(0);
        let mut gaps = Vec::new();
        for (after, last) in known {
            if after > complete {
                gaps.push(Gap { from: complete + 1, to: after });
            }
            complete = complete.max(last);
        }
        gaps
    }

    /// Returns the lowest index that a base has, or else an object.
    pub fn first_index(&self) -> Index {
        let base = self.bases.first().or(self.failed_bases.first()).map(|base| base.record.index);
        base.or(self.objects.first().map(|object| object.name.after + 1)).unwrap_or(0)
    }

    /// Returns the highest index that the store has seen, whether it can be restored or not.
    pub fn last_index(&self) -> Index {
        let bases = self.all_bases().map(|base| base.summary.index);
        bases.chain(self.objects.iter().map(|object| object.name.last)).max().unwrap_or(0)
    }

    /// Returns the verified bases, and then the others.
    pub fn all_bases(&self) -> impl Iterator<Item = &Base> {
        self.bases.iter().chain(&self.failed_bases)
    }

    /// Returns when its newest base was taken, or else its first object stored, in nanoseconds since 1970.
    fn saved_at(&self) -> u128 {
        let base = self.all_bases().map(|base| u128::from(base.name.id)).max();
        let stored =
            || self.objects.first()?.modified_at.duration_since(SystemTime::UNIX_EPOCH).ok();
        base.or_else(|| Some(stored()?.as_nanos())).unwrap_or(0)
    }
}

/// The timelines of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timelines {
    /// The timelines, oldest first.
    pub all: Vec<StoredTimeline>,
    /// The snapshots that are no bases, oldest first: they have no readable note, or it names no timeline.
    pub other_snapshots: Vec<Name>,
    /// The highest index of all snapshots and objects.
    pub highest_index: Index,
}

impl Timelines {
    /// Sorts the contents of a store into timelines.
    pub fn new(snapshots: &[Listed], objects: &[StoredChanges]) -> Self {
        let mut found = Self::default();
        let mut by_id = BTreeMap::<Uuid, StoredTimeline>::new();
        for Listed { stored, note } in snapshots {
            let known = note.present().and_then(|note| Some((note, note.summary.clone()?)));
            let index = known.as_ref().map_or(0, |(_, summary)| summary.index);
            found.highest_index = found.highest_index.max(index);
            let Some((note @ &Note { history: Some(place), .. }, summary)) = known else {
                found.other_snapshots.push(stored.name);
                continue;
            };
            let timeline = by_id.entry(place.timeline).or_default();
            timeline.origin = Some(place.origin);
            if timeline.exclude_prefixes.is_empty() {
                timeline.exclude_prefixes.clone_from(&note.exclude_prefixes);
            }
            let base = Base { name: stored.name, size: stored.size, summary, record: place.record };
            match note.failure {
                None => timeline.bases.push(base),
                Some(_) => timeline.failed_bases.push(base),
            }
        }
        for object in objects {
            found.highest_index = found.highest_index.max(object.name.last);
            by_id.entry(object.name.timeline).or_default().objects.push(*object);
        }
        for (id, mut timeline) in by_id {
            timeline.id = id;
            timeline.objects.sort_by_key(|object| object.name);
            for bases in [&mut timeline.bases, &mut timeline.failed_bases] {
                bases.sort_by_key(|base| (base.summary.index, base.name));
            }
            found.all.push(timeline);
        }
        found.all.sort_by_cached_key(StoredTimeline::saved_at);
        found
    }

    /// Lists a store and reads its notes.
    ///
    /// # Errors
    /// If it can't be listed.
    pub async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let snapshots = Listed::read_all(store, store.list().await?).await;
        Ok(Self::new(&snapshots, &store.list_changes().await?))
    }

    /// Returns the timeline with this id.
    pub fn get(&self, id: Uuid) -> Option<&StoredTimeline> {
        self.all.iter().find(|timeline| timeline.id == id)
    }
}
