//! Decides which cluster owns a store, from its newest owner record and from what was stored since.
//!
//! A cluster's snapshots and changes are its *branch*. Their notes name the ends of the timelines that they follow. A new cluster
//! takes the owner's place if it follows the owner's last write. Otherwise, and if the former owner writes again, the two are
//! rivals until an operator chooses. Notes without those ends are ordered by their ids, and any newcomer takes the store.
//!
//! Agents and the command line use the same function, so they agree also where a writer could not append its record.

mod heads;
mod permit;
#[cfg(test)]
mod properties;
mod record;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use model::Index;
use model::history::{Origin, TimelineEnd};
use uuid::Uuid;

pub use self::permit::Permit;
pub use self::record::OwnerRecord;
pub use self::record::{Branch, ParseBranchError, RecordName};
use self::record::{Choice, End, Entry};
use crate::history::ShownTimeline;
use crate::stores::StoredChanges;
use crate::{Listed, Name, Rules};

/// The most branches in a record. Ended ones make room.
const BRANCHES_MAX: usize = 16;

/// The time after which an unchanged record is appended again, in nanoseconds, since buckets may expire old objects.
const RENEWAL_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

/// Why the latest point of a store is in doubt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// Several clusters write to the store.
    #[error("several clusters write to the store: its owner, generation {owner}, and {}", join(.rivals))]
    Rivals {
        /// The one that was there first.
        owner: Branch,
        /// The others.
        rivals: Vec<Branch>,
    },
    /// The store has writes that a cluster lacks.
    #[error(
        "the store has later writes in timeline {}, up to index {}, but timeline {} of generation {branch} {}",
        ShownTimeline(.end.timeline), .end.index, ShownTimeline(*.by),
        .left_at.filter(|it| *it > 0).map_or("doesn't follow them".to_owned(), |it| format!("has left it at index {it}"))
    )]
    LaterWrites {
        /// The last of them.
        end: TimelineEnd,
        /// The last record that the cluster has of their timeline, if it has any.
        left_at: Option<Index>,
        /// The timeline in which the cluster has gone on.
        by: Uuid,
        /// The cluster.
        branch: Branch,
    },
    /// Two clusters of one generation write to it, as after a copy of the servers' disks.
    #[error(
        "several clusters write to the store: the timelines {} and {} of generation {} go on side by side",
        ShownTimeline(*.1), ShownTimeline(*.2), .0
    )]
    Timelines(Branch, Uuid, Uuid),
    /// The owner record or the note of the newest snapshot can't be read.
    #[error(
        "the store's owner and its latest point are unknown, since {name} can't be read: {reason}"
    )]
    Unreadable {
        /// The name of the object.
        name: String,
        /// The error.
        reason: String,
    },
}

fn join(branches: &[Branch]) -> String {
    Vec::from_iter(branches.iter().map(Branch::to_string)).join(", ")
}

/// The cluster that looks at a store, and thereby shows that it runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// It has just saved this snapshot.
    Saved(Name),
    /// It uploads the changes of this timeline.
    Following(Uuid),
}

/// The branches of a store.
#[derive(Debug, Clone)]
pub struct Ownership {
    record: OwnerRecord,
    /// The branch of each known timeline.
    timelines: BTreeMap<Uuid, Branch>,
    /// The branch and the timeline of the writer.
    writer: Option<(Branch, Option<Uuid>)>,
    /// Two timelines of one branch that go on side by side.
    twins: Option<(Branch, Uuid, Uuid)>,
    /// The index of the last record of each timeline.
    last_records: BTreeMap<Uuid, Index>,
    /// The writes that `latest` would lack.
    later_writes: Option<Conflict>,
}

/// The listed objects of a store.
#[derive(Clone, Copy)]
pub(crate) struct Stored<'a> {
    /// The snapshots, oldest first.
    pub snapshots: &'a [Listed],
    /// The change objects; at least the last ones of each timeline.
    pub changes: &'a [StoredChanges],
}

impl Stored<'_> {
    fn newest_id(self) -> u64 {
        self.snapshots.last().map_or(0, |snapshot| snapshot.stored.name.id)
    }

    fn last_index(self, timeline: Option<Uuid>) -> Index {
        let bases =
            self.snapshots.iter().filter(|it| timeline.is_some() && it.timeline() == timeline);
        let objects = self.changes.iter().filter(|it| Some(it.name.timeline) == timeline);
        let indexes = bases.filter_map(|base| Some(base.summary()?.index));
        indexes.chain(objects.map(|object| object.name.last)).max().unwrap_or(0)
    }

    /// Returns the index of the last record of each timeline.
    fn last_records(self) -> BTreeMap<Uuid, Index> {
        let bases = self.snapshots.iter().filter_map(Listed::place);
        let objects = self.changes.iter().map(|it| (it.name.timeline, it.name.last));
        let mut last = BTreeMap::new();
        for (timeline, index) in bases.map(|it| (it.timeline, it.record.index)).chain(objects) {
            last.entry(timeline).and_modify(|it| *it = index.max(*it)).or_insert(index);
        }
        last
    }
}

/// Returns the index up to which a cluster may still upload the changes of its predecessor: a recovery keeps the journal.
fn inherited_index(first: &Listed) -> Index {
    let is_recovered = first.place().is_some_and(|place| place.origin == Origin::Diverged);
    first.summary().filter(|_| is_recovered).map_or(0, |summary| summary.index)
}

impl Ownership {
    /// Brings a record up to date with what the store has.
    pub(crate) fn new(mut record: OwnerRecord, stored: Stored<'_>, writer: Option<Writer>) -> Self {
        let mut timelines: BTreeMap<Uuid, Branch> =
            record.branches.iter().filter_map(|it| Some((it.timeline?, it.generation))).collect();
        // A timeline belongs to one cluster. Its newest note is right, since gossip may have shown an earlier generation.
        for note in stored.snapshots.iter().filter_map(|snapshot| snapshot.note.present()) {
            record.has_marks |= note.has_marks;
            if let Some(place) = note.history {
                let branch = timelines.entry(place.timeline).or_insert(Branch::Unnamed);
                *branch = note.generation.unwrap_or(*branch);
            }
        }
        let last_records = stored.last_records();
        let mut this =
            Self { record, timelines, writer: None, twins: None, last_records, later_writes: None };
        this.writer = writer.and_then(|writer| this.identify(writer, stored));
        this.follow_renames();
        this.resume_ended(stored);
        for first in stored.snapshots {
            if let Some(branch) = this.branch_of(first).filter(|it| this.entry(*it).is_none()) {
                let is_fresh = writer == Some(Writer::Saved(first.stored.name));
                this.admit(branch, first, is_fresh, stored);
            }
        }
        if let Some((branch, _)) = this.writer.filter(|_| this.owner().is_none()) {
            this.record.branches.push(this.new_entry(branch, stored));
        }
        this.end_followed(stored);
        this.refresh(stored);
        this.twins = this.find_twins(stored);
        this.later_writes = this.find_later_writes(stored);
        this
    }

    fn identify(&self, writer: Writer, stored: Stored<'_>) -> Option<(Branch, Option<Uuid>)> {
        match writer {
            Writer::Following(timeline) => Some((*self.timelines.get(&timeline)?, Some(timeline))),
            Writer::Saved(name) => {
                let saved = stored.snapshots.iter().rfind(|it| it.stored.name == name)?;
                Some((self.branch_of(saved).unwrap_or(Branch::Unnamed), saved.timeline()))
            }
        }
    }

    /// Returns the branch of a snapshot; `None` if its note has neither a generation nor a timeline.
    pub fn branch_of(&self, snapshot: &Listed) -> Option<Branch> {
        match snapshot.timeline() {
            Some(timeline) => self.branch_of_timeline(timeline),
            None => snapshot.note.present()?.generation,
        }
    }

    pub(crate) fn branch_of_timeline(&self, timeline: Uuid) -> Option<Branch> {
        self.timelines.get(&timeline).copied()
    }

    fn snapshots_of<'a>(
        &self,
        branch: Branch,
        stored: Stored<'a>,
    ) -> impl DoubleEndedIterator<Item = &'a Listed> {
        stored.snapshots.iter().filter(move |snapshot| self.branch_of(snapshot) == Some(branch))
    }

    fn entry(&self, branch: Branch) -> Option<&Entry> {
        self.record.branches.iter().find(|entry| entry.generation == branch)
    }

    /// Returns the branches that have not ended, the owner first.
    fn running(&self) -> impl Iterator<Item = Branch> {
        self.record.branches.iter().filter(|it| it.end.is_none()).map(|it| it.generation)
    }

    pub(crate) fn owner(&self) -> Option<Branch> {
        self.running().next()
    }

    /// Returns the branch of the cluster that looks at the store.
    pub fn writer(&self) -> Option<Branch> {
        self.writer.map(|(branch, _)| branch)
    }

    pub(crate) fn branches(&self) -> impl Iterator<Item = Branch> {
        self.record.branches.iter().map(|entry| entry.generation)
    }

    pub(crate) fn has_ended(&self, branch: Option<Branch>) -> bool {
        branch.and_then(|branch| self.entry(branch)).is_some_and(|entry| entry.end.is_some())
    }

    /// Returns the timeline that the owner had when an operator chose it.
    pub(crate) fn chosen_timeline(&self) -> Option<Uuid> {
        self.record.choice.as_ref()?.timeline
    }

    /// Returns why the latest point is in doubt.
    pub fn conflict(&self) -> Option<Conflict> {
        let rivals: Vec<Branch> = self.running().skip(1).collect();
        match &self.later_writes {
            // That says more than the list of the rivals.
            Some(Conflict::LaterWrites { left_at: Some(_), .. }) => self.later_writes.clone(),
            _ if !rivals.is_empty() => Some(Conflict::Rivals { owner: self.owner()?, rivals }),
            other => {
                other.clone().or(self.twins.map(|(it, one, two)| Conflict::Timelines(it, one, two)))
            }
        }
    }

    /// Gives an entry the generation that its timeline turns out to have, as after an upgrade of the servers.
    fn follow_renames(&mut self) {
        for at in (0..self.record.branches.len()).rev() {
            let Entry { generation, timeline, .. } = self.record.branches[at];
            match timeline.and_then(|timeline| self.branch_of_timeline(timeline)) {
                Some(now) if now == generation => {}
                Some(now) if self.entry(now).is_some() => drop(self.record.branches.remove(at)),
                Some(now) => self.record.branches[at].generation = now,
                None => {}
            }
        }
    }

    /// Takes back the end of each branch that has gone beyond it.
    fn resume_ended(&mut self, stored: Stored<'_>) {
        for at in 0..self.record.branches.len() {
            let Entry { generation, timeline, end: Some(end), .. } = self.record.branches[at]
            else {
                continue;
            };
            // A snapshot that names no cluster may be of any.
            let is_writer = self.writer.is_some_and(|(branch, timeline)| {
                branch == generation && (branch != Branch::Unnamed || timeline.is_some())
            });
            if is_writer
                || self.snapshots_of(generation, stored).any(|it| it.stored.name.id > end.snapshot)
                || stored.last_index(timeline) > end.index
            {
                self.record.branches[at].end = None;
            }
        }
    }

    /// Adds a branch whose oldest snapshot is `first`. If that was saved just now, nothing can have followed it.
    fn admit(&mut self, branch: Branch, first: &Listed, is_fresh: bool, stored: Stored<'_>) {
        let mut entry = self.new_entry(branch, stored);
        let Some(at) = self.record.branches.iter().position(|it| it.end.is_none()) else {
            return self.record.branches.push(entry);
        };
        let owner = self.record.branches[at].generation;
        let owners_first = self.snapshots_of(owner, stored).next();
        // A new cluster follows nothing, and `may_be_replacement` asks about it.
        let is_recorded = first.follows().is_some()
            && first.place().is_some_and(|it| it.origin != Origin::Bootstrap)
            && self.newest_timeline(owner, stored).or(self.record.branches[at].timeline).is_some();
        let may_be_forgotten = !is_recorded || self.record.branches.len() >= BRANCHES_MAX;
        if may_be_forgotten && owners_first.is_some_and(|it| !self.has_written(branch, it, stored))
        {
            Self::end(&mut entry, self.newest_timeline(branch, stored), 0, stored);
            self.record.branches.insert(0, entry);
        } else if !is_recorded && (is_fresh || !self.has_written(owner, first, stored)) {
            let timeline = self.newest_timeline(owner, stored);
            Self::end(&mut self.record.branches[at], timeline, inherited_index(first), stored);
            self.record.branches.insert(at + 1, entry);
        } else {
            self.record.branches.push(entry);
        }
    }

    /// Ends each branch whose last write another follows. That is decided once, since the former may run again.
    fn end_followed(&mut self, stored: Stored<'_>) {
        let running = self.record.branches.iter().filter(|it| it.end.is_none());
        for (branch, known) in Vec::from_iter(running.map(|it| (it.generation, it.timeline))) {
            let newest = self.snapshots_of(branch, stored).rfind(|it| it.place().is_some());
            let Some(newest) = newest else { continue };
            for end in newest.follows().unwrap_or_default() {
                let other = self.branch_of_timeline(end.timeline).filter(|other| {
                    ![Some(branch), self.writer()].contains(&Some(*other))
                        && self.newest_timeline(*other, stored).is_none_or(|it| it == end.timeline)
                        && self.last_records.get(&end.timeline) <= Some(&end.index)
                });
                let entry = self.record.branches.iter_mut().find(|it| Some(it.generation) == other);
                if let Some(entry) = entry.filter(|it| it.end.is_none())
                    && (newest.timeline() != known || entry.timeline.is_none())
                {
                    Self::end(entry, Some(end.timeline), end.index, stored);
                }
            }
        }
    }

    /// Returns an entry with the owner's rules. A store without a record has them in its notes.
    fn new_entry(&self, generation: Branch, stored: Stored<'_>) -> Entry {
        let noted = || {
            let rules = stored.snapshots.iter().filter_map(|it| it.note.present()?.rules);
            // A single snapshot of an earlier release has its own defaults.
            rules.max_by_key(|rules| !rules.interval.is_zero())
        };
        let rules = self.owner().and_then(|owner| self.entry(owner)?.rules).or_else(noted);
        Entry {
            generation,
            lineage: None,
            timeline: None,
            rules,
            single_run_rules: self.owner().and_then(|owner| self.entry(owner)?.single_run_rules),
            recipients: Vec::new(),
            end: None,
        }
    }

    fn end(entry: &mut Entry, timeline: Option<Uuid>, index_min: Index, stored: Stored<'_>) {
        entry.timeline = timeline.or(entry.timeline);
        let index = stored.last_index(entry.timeline).max(index_min);
        entry.end = Some(End { snapshot: stored.newest_id(), index });
    }

    fn newest_timeline(&self, branch: Branch, stored: Stored<'_>) -> Option<Uuid> {
        self.snapshots_of(branch, stored).rev().find_map(Listed::timeline)
    }

    /// Returns whether a branch has written since a snapshot of another one, by their ids or by the store's clock.
    fn has_written(&self, branch: Branch, since: &Listed, stored: Stored<'_>) -> bool {
        let timeline = self.newest_timeline(branch, stored);
        let is_later = |object: &StoredChanges| {
            Some(object.name.timeline) == timeline
                && object.name.last > inherited_index(since)
                && object.modified_at > since.stored.modified_at
        };
        self.writer() == Some(branch)
            || self.snapshots_of(branch, stored).any(|it| it.stored.name > since.stored.name)
            || stored.changes.iter().any(is_later)
    }

    /// Updates the running branches from their newest notes, and bounds the record.
    fn refresh(&mut self, stored: Stored<'_>) {
        for at in 0..self.record.branches.len() {
            let Entry { generation, end: None, .. } = self.record.branches[at] else { continue };
            let timeline = self.newest_timeline(generation, stored);
            let newest = self.snapshots_of(generation, stored).next_back();
            let lineage =
                newest.and_then(|it| Some(it.note.present()?.cluster.as_ref()?.id.clone()));
            let entry = &mut self.record.branches[at];
            entry.timeline = timeline.or(entry.timeline);
            entry.lineage = lineage.or(entry.lineage.take());
        }
        let branches = &mut self.record.branches;
        while branches.len() > BRANCHES_MAX {
            // Without an ended one, a rival goes; the notes bring it back.
            let oldest = branches.iter().position(|entry| entry.end.is_some());
            branches.remove(oldest.unwrap_or(1));
        }
    }

    /// Finds a timeline of the owner that goes on after another one has begun, both by ids and by the servers' clocks.
    /// Only notes without ends need that.
    fn find_twins(&self, stored: Stored<'_>) -> Option<(Branch, Uuid, Uuid)> {
        let (owner, since) =
            (self.owner()?, self.record.choice.as_ref().map(|choice| choice.snapshot));
        let snapshots =
            self.snapshots_of(owner, stored).filter(|it| Some(it.stored.name.id) > since);
        let (mut times, mut previous) = (BTreeMap::new(), None::<(Uuid, u64)>);
        for place in snapshots.filter(|it| it.follows().is_none()).filter_map(Listed::place) {
            let (timeline, time) = (place.timeline, place.record.time_ms);
            if let Some((earlier, (other, between))) = times.insert(timeline, time).zip(previous)
                && other != timeline
                && earlier < between
                && between < time
            {
                return Some((owner, timeline, other));
            }
            previous = Some((timeline, time));
        }
        None
    }

    /// Returns the recorded rules of the writer, or else of the owner.
    pub fn rules(&self) -> Option<Rules> {
        let branches = self.writer().into_iter().chain(self.owner());
        branches.filter_map(|branch| self.entry(branch)).find_map(|entry| entry.rules)
    }

    /// Like [`Self::rules`], for a run that saves one snapshot. A job of a scheduler may have taken the daemon's place.
    pub fn rules_of_single_runs(&self) -> Option<Rules> {
        let branches = self.writer().into_iter().chain(self.owner());
        let entry = branches.filter_map(|it| self.entry(it)).find(|it| it.rules.is_some())?;
        entry.rules.map(|rules| entry.single_run_rules.map_or(rules, |it| rules.at_least(it)))
    }

    /// Records the writer's settings. A single run leaves the rules of a daemon as they are.
    pub fn set_settings(&mut self, rules: Rules, recipients: Vec<String>, is_single_run: bool) {
        let writer = self.writer();
        let mut entries = self.record.branches.iter_mut();
        let Some(entry) = entries.find(|it| Some(it.generation) == writer) else { return };
        entry.recipients = recipients;
        match entry.rules.filter(|it| is_single_run && !it.interval.is_zero()) {
            Some(daemon) => {
                entry.single_run_rules = Some(daemon.at_least(rules)).filter(|it| *it != daemon);
            }
            None => entry.rules = Some(rules),
        }
    }

    /// Makes a known branch the owner, and ends all others. `timeline` is the one of that branch that stays.
    pub(crate) fn choose(&mut self, owner: Branch, timeline: Option<Uuid>, stored: Stored<'_>) {
        for entry in &mut self.record.branches {
            if entry.generation == owner {
                entry.end = None;
            } else if entry.end.is_none() {
                Self::end(entry, None, 0, stored);
            }
        }
        // It remains the owner if another writes again.
        self.record.branches.sort_by_key(|entry| entry.end.is_some());
        let (head, gives_up) = self.choose_head(timeline, stored);
        let timeline = head.or_else(|| self.entry(owner)?.timeline);
        self.record.choice = Some(Choice { snapshot: stored.newest_id(), timeline, gives_up });
        (self.twins, self.later_writes) = (None, None);
    }

    /// Returns the record to append; `None` if `before` is up to date.
    pub(crate) fn next_record(
        &self,
        before: Option<&OwnerRecord>,
        stored: Stored<'_>,
    ) -> Option<OwnerRecord> {
        let (mut record, snapshot) = (self.record.clone(), stored.newest_id());
        if before == Some(&record) && snapshot.saturating_sub(record.snapshot) < RENEWAL_NS {
            return None;
        }
        let bases = stored.snapshots.iter().filter_map(|it| Some(it.summary()?.index));
        let indexes = bases.chain(stored.changes.iter().map(|object| object.name.last));
        (record.snapshot, record.highest_index) =
            (snapshot, indexes.fold(record.highest_index, Index::max));
        Some(record)
    }
}
