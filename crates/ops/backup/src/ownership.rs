//! What a cluster makes of the [heads](crate::history::heads) of a store: its rules there, its next owner record, and what
//! it may remove.
//!
//! A cluster's snapshots and changes are its *branch*. The cluster of the only head is the *owner*.

mod record;
mod removal_scope;

use std::collections::BTreeMap;

use uuid::Uuid;

pub use self::record::{Branch, OwnerRecord, ParseBranchError, RecordName};
pub(crate) use self::record::{End, Entry, Settled};
pub(crate) use self::removal_scope::RemovalScope;
use crate::history::{StoredTimeline, Timelines};
use crate::{Listed, Name, Policy, Rotator, Rules, StoreMetadata};

/// The most entries in a record, whose size is limited. Those of replaced clusters go first.
const BRANCHES_MAX: usize = 16;

/// The time after which an unchanged record is appended again, in nanoseconds, since buckets may expire old objects.
const RENEWAL_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

/// The cluster that looks at a store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Writer {
    /// It has just saved this snapshot.
    Saved(Name),
    /// It uploads the changes of this timeline.
    Following(Uuid),
}

/// A writer's standing in a store.
#[derive(Debug, Clone)]
pub struct Ownership {
    /// The record that describes the store now.
    record: OwnerRecord,
    /// The branch of each known timeline.
    timelines: BTreeMap<Uuid, Branch>,
    /// The branch and the timeline of the writer.
    writer: Option<(Branch, Option<Uuid>)>,
    /// `None` during a conflict.
    owner: Option<Branch>,
}

impl Ownership {
    /// Brings the record of a store up to date with its timelines.
    pub fn new(metadata: &StoreMetadata, timelines: &Timelines, writer: Option<Writer>) -> Self {
        let branches =
            timelines.all.iter().filter_map(|timeline| Some((timeline.id, timeline.branch?)));
        let mut ownership = Self {
            record: metadata.record().cloned().unwrap_or_default(),
            timelines: branches.collect(),
            writer: None,
            owner: None,
        };
        ownership.writer = writer.and_then(|writer| ownership.identify(writer, metadata));
        ownership.owner = ownership.find_owner(metadata, timelines);

        let writers_timeline = ownership.writer.and_then(|(_, timeline)| timeline);
        if let Some(latest) = timelines.latest_timeline()
            && writers_timeline == Some(latest.id)
        {
            ownership.record.settle(latest.id, timelines);
        }
        ownership.record.set_heads(&timelines.heads);
        ownership.record.highest_index = timelines.highest_index;
        ownership.update_entries(metadata, timelines);
        ownership
    }

    /// Returns the branch and the timeline of a writer; `None` if the store has nothing of it.
    fn identify(&self, writer: Writer, metadata: &StoreMetadata) -> Option<(Branch, Option<Uuid>)> {
        match writer {
            Writer::Following(timeline) => Some((*self.timelines.get(&timeline)?, Some(timeline))),
            Writer::Saved(name) => {
                let snapshot = metadata.get(name)?;
                Some((self.branch_of(snapshot).unwrap_or(Branch::Unnamed), snapshot.timeline()))
            }
        }
    }

    fn find_owner(&self, metadata: &StoreMetadata, timelines: &Timelines) -> Option<Branch> {
        if timelines.conflict.is_some() {
            return None;
        }
        if let Some(latest) = timelines.latest_timeline() {
            return latest.branch;
        }
        // Without history nothing tells a successor from a copy, so each writer has its turn.
        if let Some((writer, None)) = self.writer {
            return Some(writer);
        }
        let latest = metadata.get(timelines.latest_snapshot?)?;
        Some(self.branch_of(latest).unwrap_or(Branch::Unnamed))
    }

    /// Gives each cluster an entry for its settings, and ends all but the owner's. A conflict ends none.
    fn update_entries(&mut self, metadata: &StoreMetadata, timelines: &Timelines) {
        let inherited = self.inherited_entry(metadata);
        let known = timelines.all.iter().filter_map(|timeline| timeline.branch);
        for generation in known.chain(self.owner).chain(self.writer()) {
            if self.record.entry(generation).is_none() {
                self.record.branches.push(Entry { generation, ..inherited.clone() });
            }
        }

        let newest_id = metadata.snapshots.last().map_or(0, |newest| newest.stored.name.id);
        for entry in &mut self.record.branches {
            let branch = Some(entry.generation);
            let last_timeline = timelines.all.iter().rfind(|timeline| timeline.branch == branch);
            if let Some(timeline) = last_timeline {
                entry.timeline = Some(timeline.id);
            }
            if self.owner == branch {
                entry.end = None;
            } else if self.owner.is_some() && entry.end.is_none() {
                let index = last_timeline.map_or(0, StoredTimeline::last_index);
                entry.end = Some(End { snapshot: newest_id, index });
            }
        }

        let entries = &mut self.record.branches;
        entries.sort_by_key(|entry| entry.end.is_none());
        let ended = entries.iter().filter(|entry| entry.end.is_some()).count();
        let excess = entries.len().saturating_sub(BRANCHES_MAX);
        entries.drain(..excess.min(ended));
        entries.truncate(BRANCHES_MAX);
    }

    /// Returns an entry with the recorded owner's rules. A store without a record has them in its notes.
    fn inherited_entry(&self, metadata: &StoreMetadata) -> Entry {
        let owner = self.record.owner();
        let mut rules = owner.and_then(|entry| entry.rules);
        if rules.is_none() {
            let notes = metadata.snapshots.iter().filter_map(|snapshot| snapshot.note.present());
            // A single run may have noted its own defaults, so the newest rules of a daemon come first.
            rules =
                notes.filter_map(|note| note.rules).max_by_key(|rules| !rules.interval.is_zero());
        }
        Entry {
            generation: Branch::Unnamed,
            timeline: None,
            rules,
            single_run_rules: owner.and_then(|entry| entry.single_run_rules),
            rotated_by_servers: owner.is_some_and(|entry| entry.rotated_by_servers),
            has_stopped_changes: owner.is_some_and(|entry| entry.has_stopped_changes),
            recipients: Vec::new(),
            end: None,
        }
    }

    /// Returns the branch of a snapshot; `None` if its note has neither a generation nor a timeline.
    pub fn branch_of(&self, snapshot: &Listed) -> Option<Branch> {
        match snapshot.timeline() {
            Some(timeline) => self.timelines.get(&timeline).copied(),
            None => snapshot.note.present()?.generation,
        }
    }

    /// Returns the branch of the cluster that looks at the store.
    pub fn writer(&self) -> Option<Branch> {
        self.writer.map(|(branch, _)| branch)
    }

    /// Returns the entry with the recorded rules of the writer, or else of the owner.
    fn entry_with_rules(&self) -> Option<&Entry> {
        let writers = self.writer().and_then(|writer| self.record.entry(writer));
        writers.into_iter().chain(self.record.owner()).find(|entry| entry.rules.is_some())
    }

    /// Returns the recorded rules of the writer, or else of the owner.
    pub fn rules(&self) -> Option<Rules> {
        self.entry_with_rules()?.rules
    }

    /// Like [`Self::rules`], for a run that saves one snapshot. A job of a scheduler may have taken the daemon's place.
    pub(crate) fn rules_of_single_runs(&self) -> Option<Rules> {
        let entry = self.entry_with_rules()?;
        let rules = entry.rules?;
        match entry.single_run_rules {
            Some(longer) => Some(rules.at_least(longer)),
            None => Some(rules),
        }
    }

    /// Returns the rules of the servers, for as long as the store has one of their snapshots.
    pub(crate) fn rules_of_servers(&self, metadata: &StoreMetadata) -> Option<Rules> {
        let noted = metadata.snapshots.iter().rev().find_map(Listed::rules_of_servers);
        if noted.is_none() && !metadata.is_partial {
            return None;
        }
        // Release 0.7.0 doesn't record whose rules it writes.
        if self.is_rotated_by_servers() { self.rules() } else { noted }
    }

    /// Returns whether the recorded rules are those of the servers.
    pub(crate) fn is_rotated_by_servers(&self) -> bool {
        self.entry_with_rules().is_some_and(|entry| entry.rotated_by_servers)
    }

    /// Returns whether the daemon with the recorded rules uploads no changes.
    pub(crate) fn has_stopped_changes(&self) -> bool {
        self.entry_with_rules().is_some_and(|entry| entry.has_stopped_changes)
    }

    /// Records the writer's policy and keys. A single run leaves the policy of a daemon as it is.
    pub fn set_settings(&mut self, policy: Policy, recipients: Vec<String>, is_single_run: bool) {
        let Some(writer) = self.writer() else { return };
        let Some(entry) = self.record.entry_mut(writer) else { return };
        entry.recipients = recipients;
        if !is_single_run {
            entry.rules = Some(policy.rules);
            entry.rotated_by_servers = policy.rotator == Rotator::Servers;
            entry.has_stopped_changes =
                policy.rules.continuous_retain.is_some() && !policy.gets_changes;
        } else if let Some(daemons) = entry.rules.filter(|rules| !rules.interval.is_zero()) {
            let longer = daemons.at_least(policy.rules);
            entry.single_run_rules = if longer == daemons { None } else { Some(longer) };
        } else {
            entry.rules = Some(policy.rules);
        }
    }

    /// Returns the record to append; `None` if `before` is up to date.
    pub(crate) fn next_record(
        &self,
        before: Option<&OwnerRecord>,
        metadata: &StoreMetadata,
    ) -> Option<OwnerRecord> {
        let newest_id = metadata.snapshots.last().map_or(0, |newest| newest.stored.name.id);
        if let Some(before) = before {
            // The highest index grows all the time, and is no reason for another record.
            let comparable =
                OwnerRecord { highest_index: before.highest_index, ..self.record.clone() };
            let is_recent = newest_id.saturating_sub(before.snapshot) < RENEWAL_NS;
            if *before == comparable && is_recent {
                return None;
            }
        }
        Some(OwnerRecord { snapshot: newest_id, ..self.record.clone() })
    }
}
