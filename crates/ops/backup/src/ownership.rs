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
pub use self::removal_scope::RemovalScope;
use crate::history::Timelines;
use crate::{Listed, Name, Rules, StoreMetadata};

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
        let mut this = Self {
            record: metadata.record().cloned().unwrap_or_default(),
            timelines: timelines.all.iter().filter_map(|it| Some((it.id, it.branch?))).collect(),
            writer: None,
            owner: None,
        };
        let find = |name| metadata.snapshots.iter().rfind(|it| it.stored.name == name);
        let branch = |it: &Listed| this.branch_of(it).unwrap_or(Branch::Unnamed);
        let writer = writer.and_then(|writer| match writer {
            Writer::Following(id) => Some((*this.timelines.get(&id)?, Some(id))),
            Writer::Saved(name) => find(name).map(|it| (branch(it), it.timeline())),
        });
        let latest = timelines.latest_timeline();
        let owner = match (latest, writer) {
            _ if timelines.conflict.is_some() => None,
            (Some(latest), _) => latest.branch,
            // Without history nothing tells a successor from a copy, so each writer has its turn.
            (None, Some((own, None))) => Some(own),
            (None, _) => timelines.latest_snapshot.and_then(find).map(branch),
        };
        (this.writer, this.owner) = (writer, owner);
        if let Some(latest) = latest.filter(|it| writer.is_some_and(|own| own.1 == Some(it.id))) {
            this.record.settle(latest.id, timelines);
        }
        this.update_entries(metadata, timelines);
        this
    }

    /// Gives each cluster an entry. Release 0.6.0 takes those without an end for the owner and its rivals.
    fn update_entries(&mut self, metadata: &StoreMetadata, timelines: &Timelines) {
        let newest_id = metadata.snapshots.last().map_or(0, |it| it.stored.name.id);
        let heads = timelines.heads.iter().filter_map(|id| self.timelines.get(id).copied());
        let running = self.owner.map_or_else(|| Vec::from_iter(heads), |owner| vec![owner]);
        let inherited = self.inherited_entry(metadata);
        let known = timelines.all.iter().filter_map(|it| it.branch);
        for generation in known.chain(self.owner).chain(self.writer()) {
            if self.record.entry(generation).is_none() {
                self.record.branches.push(Entry { generation, ..inherited.clone() });
            }
        }
        let position = |branch| timelines.all.iter().rposition(|it| it.branch == Some(branch));
        for entry in &mut self.record.branches {
            let last = position(entry.generation).map(|at| &timelines.all[at]);
            let mut notes = metadata.snapshots.iter().rev().filter_map(|it| it.note.present());
            let note = notes.find(|it| it.generation == Some(entry.generation));
            entry.lineage =
                note.and_then(|it| Some(it.cluster.as_ref()?.id.clone())).or(entry.lineage.take());
            entry.timeline = last.map(|it| it.id).or(entry.timeline);
            let end = End { snapshot: newest_id, index: last.map_or(0, |it| it.last_index()) };
            let is_current = |it: &End| {
                it.index >= end.index && last.and_then(|it| it.newest_id()) <= Some(it.snapshot)
            };
            entry.end = (!running.contains(&entry.generation))
                .then(|| entry.end.filter(is_current).unwrap_or(end));
        }
        let branches = &mut self.record.branches;
        branches.sort_by_key(|it| (it.end.is_none(), it.end.and(position(it.generation))));
        let ended = branches.iter().filter(|it| it.end.is_some()).count();
        branches.drain(..branches.len().saturating_sub(BRANCHES_MAX).min(ended));
        branches.truncate(BRANCHES_MAX);
        self.record.set_heads(&timelines.heads);
        self.record.highest_index = timelines.highest_index;
    }

    /// Returns an entry with the recorded owner's rules. A store without a record has them in its notes.
    fn inherited_entry(&self, metadata: &StoreMetadata) -> Entry {
        let owner = self.record.owner();
        let noted = || {
            let rules = metadata.snapshots.iter().filter_map(|it| it.note.present()?.rules);
            // A single snapshot of an earlier release has its own defaults.
            rules.max_by_key(|rules| !rules.interval.is_zero())
        };
        Entry {
            generation: Branch::Unnamed,
            lineage: None,
            timeline: None,
            rules: owner.and_then(|it| it.rules).or_else(noted),
            single_run_rules: owner.and_then(|it| it.single_run_rules),
            rotated_by_servers: owner.is_some_and(|entry| entry.rotated_by_servers),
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
        let own = self.writer().and_then(|it| self.record.entry(it));
        own.into_iter().chain(self.record.owner()).find(|it| it.rules.is_some())
    }

    /// Returns the recorded rules of the writer, or else of the owner.
    pub fn rules(&self) -> Option<Rules> {
        self.entry_with_rules()?.rules
    }

    /// Like [`Self::rules`], for a run that saves one snapshot. A job of a scheduler may have taken the daemon's place.
    pub fn rules_of_single_runs(&self) -> Option<Rules> {
        let entry = self.entry_with_rules()?;
        entry.rules.map(|rules| entry.single_run_rules.map_or(rules, |it| rules.at_least(it)))
    }

    /// Returns the rules of the servers, for as long as the store has one of their snapshots.
    pub fn rules_of_servers(&self, metadata: &StoreMetadata) -> Option<Rules> {
        let noted = metadata.snapshots.iter().rev().find_map(Listed::rules_of_servers);
        if noted.is_none() && !metadata.is_partial {
            return None;
        }
        match self.entry_with_rules() {
            Some(entry) if entry.rotated_by_servers => entry.rules,
            // Release 0.7.0 doesn't record whose rules it writes.
            _ => noted,
        }
    }

    /// Records whether the servers rotate the store by the writer's rules.
    pub fn set_rotated_by_servers(&mut self, rotated_by_servers: bool) {
        let writer = self.writer();
        let mut entries = self.record.branches.iter_mut();
        if let Some(entry) = entries.find(|entry| Some(entry.generation) == writer) {
            entry.rotated_by_servers = rotated_by_servers;
        }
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

    /// Returns the record to append; `None` if `before` is up to date.
    pub(crate) fn next_record(
        &self,
        before: Option<&OwnerRecord>,
        metadata: &StoreMetadata,
    ) -> Option<OwnerRecord> {
        let snapshot = metadata.snapshots.last().map_or(0, |it| it.stored.name.id);
        let is_current = before.is_some_and(|before| {
            *before == OwnerRecord { highest_index: before.highest_index, ..self.record.clone() }
                && snapshot.saturating_sub(before.snapshot) < RENEWAL_NS
        });
        (!is_current).then(|| OwnerRecord { snapshot, ..self.record.clone() })
    }
}
