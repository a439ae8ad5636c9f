//! What a store can restore, computed from the names of its objects and the notes of its snapshots.

use std::collections::{BTreeMap, BTreeSet};
use std::time::UNIX_EPOCH;

use model::Index;
use model::history::{Gap, Origin, RecordId, TimelineEnd};
use uuid::Uuid;

use super::{Changes, ReadError};
use crate::ownership::Ownership;
use crate::stores::{Store, StoreError, StoredChanges};
use crate::{Branch, Conflict, Depth, Listed, Name, Note, NoteState, Summary, Survey};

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
    /// Whether the objects after it may have marks.
    pub has_marks: bool,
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
    /// Whether objects before its newest base were left out, so that ranges and gaps are known only from that base on.
    pub is_partial: bool,
    /// The cluster that has written it, if that is known.
    pub branch: Option<Branch>,
    /// The ends of the timelines that it is recorded to follow.
    pub follows: Vec<TimelineEnd>,
}

impl StoredTimeline {
    /// Returns the ranges that can be restored, oldest first. New changes continue the last one.
    pub fn restorable(&self) -> Vec<Restorable> {
        let mut ranges: Vec<Restorable> = Vec::new();
        for base in &self.bases {
            match ranges.last_mut() {
                Some(range) if base.summary.index <= range.last => {}
                Some(range) if base.record.index <= range.last => range.last = self.reach(base),
                _ => ranges.push(Restorable { first: base.record, last: self.reach(base) }),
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

    /// Returns its last record that the store has seen.
    pub fn end(&self) -> TimelineEnd {
        let bases = self.all_bases().map(|base| base.record.index);
        let index = bases.chain(self.objects.iter().map(|object| object.name.last)).max();
        TimelineEnd { timeline: self.id, index: index.unwrap_or(0) }
    }

    /// Returns an index with its time, and whether that is exact. Otherwise it is the time of the upload.
    pub fn point(&self, index: Index) -> (RecordId, bool) {
        let base =
            self.all_bases().find(|it| (it.record.index..=it.summary.index).contains(&index));
        let uploaded = || {
            let objects = self.objects.iter().filter(|object| object.name.last >= index);
            let stored = objects.map(|object| object.modified_at).min()?;
            u64::try_from(stored.duration_since(UNIX_EPOCH).ok()?.as_millis()).ok()
        };
        let time_ms = base.map(|it| it.record.time_ms).or_else(uploaded).unwrap_or(0);
        (RecordId { index, time_ms }, base.is_some())
    }

    /// Returns the verified bases, and then the others.
    pub fn all_bases(&self) -> impl Iterator<Item = &Base> {
        self.bases.iter().chain(&self.failed_bases)
    }
}

/// The timelines of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timelines {
    /// The timelines, oldest first. Those of clusters that another has replaced come before all others.
    pub all: Vec<StoredTimeline>,
    /// The snapshots that are no bases, oldest first: they have no valid note, or it names no timeline.
    pub other_snapshots: Vec<Name>,
    /// The snapshots whose notes can't be read, oldest first.
    pub unreadable: Vec<Name>,
    /// The highest index of all snapshots and objects, and of the owner record.
    pub highest_index: Index,
    /// The highest rank of a generation in the notes.
    pub highest_rank: u64,
    /// The newest snapshot, leaving out those of clusters that another has replaced.
    pub latest_snapshot: Option<Name>,
    /// Why the latest point is in doubt.
    pub conflict: Option<Conflict>,
    /// Whether older snapshots were left out.
    pub is_partial: bool,
    /// The timeline that the owner had when an operator chose it.
    chosen: Option<Uuid>,
    /// The newest snapshot whose note the store has failed to give, with its message.
    failed_note: Option<(Name, String)>,
    /// The store's message if it has failed to give the owner record.
    failed_record: Option<String>,
    /// Whether snapshots of earlier clusters may have been left out.
    has_unlisted_branches: bool,
}

impl Timelines {
    /// Sorts the contents of a store into timelines.
    pub fn new(snapshots: &[Listed], objects: &[StoredChanges]) -> Self {
        let mut found = Self::default();
        let mut by_id = BTreeMap::<Uuid, StoredTimeline>::new();
        for Listed { stored, note } in snapshots {
            if let NoteState::Unreadable(error) = note {
                if !matches!(error, StoreError::TooLarge { .. }) {
                    found.failed_note = Some((stored.name, error.to_string()));
                }
                found.unreadable.push(stored.name);
                continue;
            }
            let rank = note.present().and_then(|note| note.rank);
            found.highest_rank = found.highest_rank.max(rank.unwrap_or(0));
            let known = note.present().and_then(|note| Some((note, note.summary.clone()?)));
            let index = known.as_ref().map_or(0, |(_, summary)| summary.index);
            found.highest_index = found.highest_index.max(index);
            let Some((note @ &Note { history: Some(place), .. }, summary)) = known else {
                found.other_snapshots.push(stored.name);
                continue;
            };
            let timeline = by_id.entry(place.timeline).or_default();
            timeline.origin = Some(place.origin);
            note.follows.iter().for_each(|ends| timeline.follows.clone_from(ends));
            if timeline.exclude_prefixes.is_empty() {
                timeline.exclude_prefixes.clone_from(&note.exclude_prefixes);
            }
            let (record, has_marks) = (place.record, note.has_marks);
            let base = Base { name: stored.name, size: stored.size, summary, record, has_marks };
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
        // A timeline comes after all that it follows, whatever the clocks have said.
        let newest = |it: &StoredTimeline| (it.id, it.all_bases().map(|base| base.name).max());
        let ranks = BTreeMap::from_iter(found.all.iter().map(newest));
        found.all.sort_by_cached_key(|timeline| {
            let (own, followed) = (ranks[&timeline.id], timeline.follows.iter());
            let later = followed.filter_map(|it| ranks.get(&it.timeline)).filter(|it| **it > own);
            (
                later.clone().fold(own, |max, it| max.max(*it)),
                later.count() > 0,
                timeline.follows.len(),
                own,
            )
        });
        found
    }

    /// Sorts the contents of a store into timelines, and these into the branches of their clusters.
    pub fn of(survey: &Survey, changes: &Changes, ownership: &Ownership) -> Self {
        let mut found = Self::new(&survey.snapshots, &changes.objects);
        for timeline in &mut found.all {
            timeline.is_partial = changes.partial.contains(&timeline.id);
            timeline.branch = ownership.branch_of_timeline(timeline.id);
        }
        let recorded = survey.record().map_or(0, |record| record.highest_index);
        let noted = found.all.iter().flat_map(|it| it.all_bases()).map(|base| base.summary.index);
        let noted = noted.fold(recorded, Index::max);
        let followed = found.all.iter().flat_map(|it| &it.follows).map(|it| it.timeline);
        let followed = BTreeSet::from_iter(followed);
        // A timeline that has lost its bases hides the others, unless something records that it is earlier.
        let hides = |it: &StoredTimeline| {
            it.all_bases().next().is_none()
                && !followed.contains(&it.id)
                && survey
                    .record()
                    .is_none_or(|record| record.runs(it.id) || it.last_index() > noted)
        };
        found.all.sort_by_cached_key(|it| {
            (!ownership.has_ended(it.branch), !ownership.is_given_up(it.id), hides(it))
        });
        let latest =
            survey.snapshots.iter().rfind(|it| !ownership.has_ended(ownership.branch_of(it)));
        Self {
            highest_index: found.highest_index.max(recorded),
            latest_snapshot: latest.map(|snapshot| snapshot.stored.name),
            conflict: survey.unreadable().or_else(|| ownership.conflict()),
            is_partial: survey.is_partial,
            failed_record: survey.record_failure().map(ToString::to_string),
            chosen: ownership.chosen_timeline(),
            has_unlisted_branches: survey.is_partial && ownership.branches().count() > 1,
            ..found
        }
    }

    /// Lists all of a store and reads its notes.
    ///
    /// # Errors
    /// If it can't be listed.
    pub async fn read(store: &dyn Store) -> Result<Self, StoreError> {
        let survey = Survey::read(store, Depth::All).await?;
        Ok(survey.timelines(&Changes::all(store).await?))
    }

    /// Reads what the latest point of each recent timeline needs, however many objects precede it.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn read_recent(store: &dyn Store) -> Result<Self, StoreError> {
        let survey = Survey::read(store, Depth::Recent).await?;
        Ok(survey.timelines(&survey.recent_changes(store).await?))
    }

    /// Checks that the store has given what decides its latest point.
    ///
    /// # Errors
    /// If it has failed to give the owner record or the newest note.
    pub fn check_latest(&self) -> Result<(), ReadError> {
        if let Some(message) = &self.failed_record {
            return Err(ReadError::Document(message.clone()));
        }
        let bases = self.all.iter().flat_map(StoredTimeline::all_bases).map(|base| base.name);
        self.check_notes_after(bases.chain(self.other_snapshots.iter().copied()).max())
    }

    /// Checks that the store has given the notes of all snapshots, or of those after one.
    ///
    /// # Errors
    /// If it has failed to give one, whose snapshot may then be a base.
    pub fn check_notes_after(&self, known: Option<Name>) -> Result<(), ReadError> {
        match self.failed_note.as_ref().filter(|(name, _)| Some(*name) > known) {
            Some((_, message)) => Err(ReadError::Document(message.clone())),
            None => Ok(()),
        }
    }

    /// Returns whether the newest timeline is that of a new cluster beside older ones, and no operator has chosen it.
    pub fn may_be_replacement(&self) -> bool {
        self.all.split_last().is_some_and(|(newest, older)| {
            newest.origin == Some(Origin::Bootstrap)
                && (!older.is_empty() || self.has_unlisted_branches)
                && self.chosen != Some(newest.id)
        })
    }

    /// Returns whether this store has writes that follow the end of another store of the same cluster.
    pub fn is_ahead_of(&self, other: &Self) -> bool {
        let Some((own, end)) = self.all.last().zip(other.all.last().map(StoredTimeline::end))
        else {
            return false;
        };
        let in_store = self.get(end.timeline).map(StoredTimeline::end);
        let mut known =
            own.follows.iter().chain(&in_store).filter(|it| it.timeline == end.timeline);
        known.any(|it| it.index > end.index || (it.index == end.index && own.id != end.timeline))
    }

    /// Returns the newest end in another store that this one neither has nor follows. Of the timelines that this one lacks,
    /// only the last counts, since rotation may have removed the others here.
    pub fn lacks(&self, other: &Self) -> Option<TimelineEnd> {
        let is_lacking = |end: &TimelineEnd| {
            let known = self.all.iter().flat_map(|it| it.follows.iter().copied().chain([it.end()]));
            known.filter(|it| it.timeline == end.timeline).all(|it| it.index < end.index)
        };
        let has_begun = |it: &&StoredTimeline| self.get(it.id).is_some();
        let ends = other.all.last().into_iter().chain(other.all.iter().rev().filter(has_begun));
        ends.map(StoredTimeline::end).find(is_lacking)
    }

    /// Returns the timeline with this id.
    pub fn get(&self, id: Uuid) -> Option<&StoredTimeline> {
        self.all.iter().find(|timeline| timeline.id == id)
    }
}
