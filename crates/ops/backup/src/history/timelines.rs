//! What a store can restore, computed from the names of its objects and the notes of its snapshots.

use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

use model::Index;
use model::history::{Gap, Origin, RecordId, TimelineEnd};
use uuid::Uuid;

use super::heads::Graph;
use super::{Changes, Latest, PointRange, ReadError, heads};
use crate::ownership::Settled;
use crate::stores::{Marker, Store, StoreError, StoredChanges};
use crate::{
    Branch, Conflict, Depth, Listed, Name, Note, NoteState, StoreMetadata, Summary, earlier,
};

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
    /// Whether objects before its newest base were left out, so that ranges and gaps are known only from that base on.
    pub is_partial: bool,
    /// The cluster that has written it, if that is known.
    pub branch: Option<Branch>,
    /// The ends of the timelines that it is recorded to follow.
    pub follows: Vec<TimelineEnd>,
    /// Whether its notes record such ends.
    pub names_ends: bool,
    /// Those of `follows` at which a recovered log ends.
    pub recovered_ends: Vec<TimelineEnd>,
    /// If a recovered log has other records under its indexes, the index above that log. Only that edge covers it.
    pub forked_end: Index,
    /// The indexes at which its objects lack a version, since that was purged before their upload.
    pub purged: Vec<Gap>,
    /// The node that has saved its newest snapshot.
    pub host: Option<String>,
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

    /// Like [`Self::restorable`], without the points that a purge has taken.
    pub fn unpurged(&self) -> Vec<Restorable> {
        let split = |range: Restorable, gap: &Gap| {
            let before = Restorable { last: range.last.min(gap.from.saturating_sub(1)), ..range };
            let is_later = gap.to < range.first.index;
            let first = if is_later { range.first } else { self.point(gap.to.saturating_add(1)).0 };
            [before, Restorable { first, ..range }]
                .into_iter()
                .filter(|it| it.first.index <= it.last)
        };
        self.purged.iter().fold(self.restorable(), |ranges, gap| {
            ranges.into_iter().flat_map(|range| split(range, gap)).collect()
        })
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

    /// Returns the edge that covers it.
    pub fn edge(&self) -> TimelineEnd {
        // The listing skips the objects of a timeline without a base.
        let is_unknown = self.is_partial && self.newest_id().is_none();
        let index = if is_unknown { Index::MAX } else { self.end().index.max(self.forked_end) };
        TimelineEnd { timeline: self.id, index }
    }

    /// Returns the mark of its last record. Without one in a name, the time is that of the upload.
    pub fn last_mark(&self) -> RecordId {
        self.point(self.end().index).0
    }

    /// Returns the base with the highest index.
    pub fn newest_base(&self) -> Option<&Base> {
        self.all_bases().max_by_key(|base| (base.summary.index, base.name))
    }

    /// Returns the highest id of its bases.
    pub(crate) fn newest_id(&self) -> Option<u64> {
        self.all_bases().map(|base| base.name.id).max()
    }

    /// Takes what a note says of the timeline, after the older ones.
    fn learn(&mut self, note: &Note, origin: Origin) {
        self.origin = Some(origin);
        self.branch = note.generation.or(self.branch).or(Some(Branch::Unnamed));
        self.host = note.host.clone().or(self.host.take());
        self.names_ends |= note.follows.is_some();
        let follows = note.follows.as_deref().unwrap_or_default();
        extend_distinct(&mut self.recovered_ends, &note.recovered_ends());
        extend_distinct(&mut self.follows, follows);
        extend_distinct(&mut self.purged, &note.purged);
        if self.exclude_prefixes.is_empty() {
            self.exclude_prefixes.clone_from(&note.exclude_prefixes);
        }
    }

    /// Adds the purged ranges of markers to those of the notes, and drops those that rotation has removed.
    fn learn_purges(&mut self, markers: &[Marker]) {
        let timeline = self.id;
        let mut ranges: Vec<PointRange> = self.purged_points().collect();
        for marker in markers {
            if let Marker::Purged(range) = *marker
                && range.timeline == timeline
            {
                ranges.push(range);
            }
        }
        ranges.retain(|range| range.to >= self.first_index());
        let merged = PointRange::merge(ranges).into_iter();
        self.purged = merged.map(|range| Gap { from: range.from, to: range.to }).collect();
    }

    /// Returns the points that a purge has taken.
    pub fn purged_points(&self) -> impl Iterator<Item = PointRange> {
        self.purged.iter().map(|gap| PointRange { timeline: self.id, from: gap.from, to: gap.to })
    }

    /// Returns an index with its time, and whether that is exact. Otherwise it is the time of the upload.
    pub fn point(&self, index: Index) -> (RecordId, bool) {
        if let Some(mark) =
            self.objects.iter().rfind(|it| it.name.last == index).and_then(|it| it.name.end())
        {
            return (mark, true);
        }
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

fn extend_distinct<T: Copy + PartialEq>(known: &mut Vec<T>, more: &[T]) {
    let new = Vec::from_iter(more.iter().copied().filter(|it| !known.contains(it)));
    known.extend(new);
}

/// The timelines of a store.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Timelines {
    /// The timelines, each after those that it follows. The heads come last.
    pub all: Vec<StoredTimeline>,
    /// The snapshots that are no bases, oldest first: they have no valid note, or it names no timeline.
    pub other_snapshots: Vec<Name>,
    /// The snapshots whose notes can't be read, oldest first.
    pub unreadable: Vec<Name>,
    /// The highest index of all snapshots and objects, and of the owner record.
    pub highest_index: Index,
    /// The highest rank of a generation in the notes.
    pub highest_rank: u64,
    /// The newest snapshot on the way to the latest point.
    pub latest_snapshot: Option<Name>,
    /// Why the latest point is in doubt.
    pub conflict: Option<Conflict>,
    /// Whether older snapshots were left out.
    pub is_partial: bool,
    /// The timelines that no other covers.
    pub(crate) heads: Vec<Uuid>,
    /// The conflict if the owner record or the newest note can't be read.
    pub unread: Option<Conflict>,
    /// The edges in the owner record.
    pub(super) settled: Option<Settled>,
    /// The newest verified snapshot of a cluster without history, with its index.
    plain: Option<(Name, Index)>,
    /// The newest snapshot whose note the store has failed to give, with its message.
    failed_note: Option<(Name, String)>,
}

impl Timelines {
    /// Returns the prefixes of the keys that the cluster's history left out last. Only the note of a snapshot has them.
    pub fn newest_exclusions(&self) -> &[String] {
        let noted = self.all.iter().rfind(|timeline| timeline.origin.is_some());
        noted.map_or(&[], |timeline| &timeline.exclude_prefixes)
    }

    /// Sorts the contents of a store into timelines, and these by their ids. [`Self::of`] also judges them.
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
                if note.present().is_some_and(|it| it.generation.is_some() && it.failure.is_none())
                {
                    found.plain = Some((stored.name, index));
                }
                continue;
            };
            let timeline = by_id.entry(place.timeline).or_default();
            timeline.learn(note, place.origin);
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
        for fork in snapshots.iter().filter_map(|it| it.note.present()?.forks) {
            if let Some(it) = by_id.get_mut(&fork.timeline) {
                it.forked_end = it.forked_end.max(fork.index.saturating_add(1));
            }
        }
        for (id, mut timeline) in by_id {
            timeline.id = id;
            timeline.objects.sort_by_key(|object| object.name);
            for bases in [&mut timeline.bases, &mut timeline.failed_bases] {
                bases.sort_by_key(|base| (base.summary.index, base.name));
            }
            found.all.push(timeline);
        }
        found
    }

    /// Sorts the contents of a store into timelines, and finds its latest point.
    pub fn of(metadata: &StoreMetadata, changes: &Changes) -> Self {
        let record = metadata.record().cloned().unwrap_or_default();
        let mut found = Self {
            is_partial: metadata.is_partial,
            unread: metadata.unreadable(),
            settled: record.settled.clone(),
            ..Self::new(&metadata.snapshots, &changes.objects)
        };
        found.highest_index = found.highest_index.max(record.highest_index);
        for timeline in &mut found.all {
            timeline.is_partial = changes.partial.contains(&timeline.id);
            timeline.learn_purges(&metadata.markers);
            let entry = record.branches.iter().find(|it| it.timeline == Some(timeline.id));
            timeline.branch = timeline.branch.or(entry.map(|it| it.generation));
        }
        earlier::link(&mut found.all, &record);
        let graph = Graph::of(&[&found]);
        found.heads = graph.heads();
        let rank = |id| (found.heads.contains(&id), graph.ancestors(id).len());
        found.all.sort_by_cached_key(|it| rank(it.id));
        match heads(&[&found]) {
            Ok(Latest::Nothing) => {}
            Ok(Latest::Snapshot { name, .. }) => found.latest_snapshot = Some(name),
            Ok(Latest::Timeline(head)) => {
                let base = found.get(head.timeline).and_then(StoredTimeline::newest_base);
                found.latest_snapshot = base.map(|it| it.name);
            }
            Err(conflict) => found.conflict = Some(conflict),
        }
        found
    }

    /// Lists all of a store and reads its notes.
    ///
    /// # Errors
    /// If it can't be listed.
    pub async fn read(store: &Store) -> Result<Self, StoreError> {
        let metadata = StoreMetadata::read(store, Depth::All).await?;
        Ok(metadata.timelines(&Changes::all(store).await?))
    }

    /// Reads what the latest point of each recent timeline needs, however many objects precede it.
    ///
    /// # Errors
    /// If the store can't be listed.
    pub async fn read_recent(store: &Store) -> Result<Self, StoreError> {
        let metadata = StoreMetadata::read(store, Depth::Recent).await?;
        Ok(metadata.timelines(&metadata.recent_changes(store).await?))
    }

    /// Checks that the store has given what decides its latest point.
    ///
    /// # Errors
    /// If it has failed to give the owner record or the newest note.
    pub fn check_latest(&self) -> Result<(), ReadError> {
        match self.unread.clone() {
            Some(Conflict::Unreadable { reason, has_failed: true, .. }) => {
                Err(ReadError::Document(reason))
            }
            _ => Ok(()),
        }
    }

    /// Checks that no error explains a conflict: a note that was not read may link the timelines.
    pub(crate) fn check_links(&self) -> Result<(), ReadError> {
        self.check_latest().and_then(|()| self.check_notes_after(None))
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

    /// Returns the timeline that ends at the latest point; `None` if that is a snapshot without history, or in doubt.
    pub fn latest_timeline(&self) -> Option<&StoredTimeline> {
        self.all.last().filter(|it| self.conflict.is_none() && self.snapshot_after(it).is_none())
    }

    /// Returns the newest snapshot that was taken after history was switched off in a timeline.
    pub(super) fn snapshot_after(&self, timeline: &StoredTimeline) -> Option<Name> {
        let (name, index) = self.plain?;
        (Some(name.id) > timeline.newest_id() && index > timeline.last_index()).then_some(name)
    }

    /// Returns the newest snapshot after the bases of a timeline that no note places in one.
    pub fn unplaced_after(&self, timeline: &StoredTimeline) -> Option<Name> {
        self.other_snapshots.last().copied().filter(|it| Some(it.id) > timeline.newest_id())
    }

    /// Returns the edges that cover all timelines, those to the heads last.
    pub fn ends(&self) -> impl DoubleEndedIterator<Item = TimelineEnd> {
        self.all.iter().map(StoredTimeline::edge)
    }

    /// Returns whether no other timeline covers this one.
    pub fn is_head(&self, id: Uuid) -> bool {
        self.heads.contains(&id)
    }

    /// Returns the timeline with this id.
    pub fn get(&self, id: Uuid) -> Option<&StoredTimeline> {
        self.all.iter().find(|timeline| timeline.id == id)
    }
}
