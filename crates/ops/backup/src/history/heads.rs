//! Decides the latest point of some stores, and with it their owner and their conflicts.
//!
//! The timelines are a graph, whose edges are the ends that each follows. A timeline *covers* another if its edges lead to
//! that one's last record. The *heads* are those that no other covers. No clock, id or file time takes part.

use std::collections::BTreeMap;

use model::Index;
use model::backup::{Choice, ConflictEnd, Explanation};
use model::history::{RecordId, Timeline, TimelineEnd};
use uuid::Uuid;

use super::{ShownTimeline, StoredTimeline, Timelines};
use crate::{Branch, Name};

/// What `latest` stands for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Latest {
    /// The stores are empty.
    Nothing,
    /// The newest snapshot of a cluster without history.
    Snapshot {
        /// The position of the first store that has it.
        store: usize,
        /// Its name.
        name: Name,
    },
    /// The end of the only head.
    Timeline(Head),
}

/// A timeline with writes that no other has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Head {
    /// The timeline's id.
    pub timeline: Uuid,
    /// The position of the first store that has the most of it.
    pub store: usize,
    /// The cluster that has written it, if that is known.
    pub branch: Option<Branch>,
    /// Its last record.
    pub last: RecordId,
    /// The number of keys at that record, if a snapshot ends there. Nothing else has a count.
    pub keys: Option<u64>,
    /// The node that has saved its newest snapshot.
    pub host: Option<String>,
    /// Whether that snapshot is encrypted.
    pub is_encrypted: bool,
    /// Whether it has a snapshot at all. Without one, nothing of it can be restored.
    pub has_snapshot: bool,
}

impl Head {
    /// Describes a timeline of the store at this position.
    pub fn of(timeline: &StoredTimeline, store: usize) -> Self {
        let last = timeline.last_mark();
        let final_base = timeline.all_bases().find(|base| base.record == last);
        Self {
            timeline: timeline.id,
            store,
            branch: timeline.branch,
            last,
            keys: final_base.map(|base| base.summary.counts.get("keys").copied().unwrap_or(0)),
            host: timeline.host.clone(),
            is_encrypted: timeline.newest_base().is_some_and(|base| base.name.encrypted),
            has_snapshot: timeline.newest_base().is_some(),
        }
    }

    /// Returns whether a server has its last record, or a later timeline.
    ///
    /// The server is at the record `last` of `timeline`. `tail` are its last records, in whose place lost servers may have
    /// committed others. All earlier ones are committed.
    pub fn is_reached_by(&self, timeline: &Timeline, last: RecordId, tail: &[RecordId]) -> bool {
        if self.timeline != timeline.id {
            return self.last.index < timeline.first_index;
        }
        match tail.first() {
            Some(first) if first.index <= self.last.index => tail.contains(&self.last),
            Some(_) | None => self.last.index <= last.index,
        }
    }

    /// Returns its row in the table of a conflict.
    pub fn end(&self) -> ConflictEnd {
        ConflictEnd {
            timeline: self.timeline,
            last_write: Some(self.last),
            keys: self.keys,
            host: self.host.clone(),
            is_encrypted: self.is_encrypted,
        }
    }

    /// Explains the conflict of some heads. `choice` says how the reader chooses a timeline.
    pub fn compare(heads: &[Self], choice: impl Fn(ShownTimeline) -> Choice) -> Explanation {
        let ends = Vec::from_iter(heads.iter().map(Self::end));
        let mut explanation =
            Explanation::of_conflict(&ends, |end| choice(ShownTimeline(end.timeline)));
        for head in heads.iter().filter(|head| !head.has_snapshot) {
            let id = ShownTimeline(head.timeline);
            let text = format!("Timeline {id} has no snapshot, so it can't be restored.");
            explanation.choices.push(Choice { text, command: String::new() });
        }
        explanation
    }
}

/// Returns how a command that was refused is told a timeline.
fn choice_by_flag(id: ShownTimeline) -> Choice {
    Choice { text: format!("To use {id}, add"), command: format!("-timeline={id}") }
}

/// Why the latest point is in doubt.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Conflict {
    /// Several timelines compete; the one with the last write comes first.
    #[error("{}", Head::compare(.0, choice_by_flag))]
    Heads(Vec<Head>),
    /// The owner record or the note of the newest snapshot can't be read.
    #[error(
        "the store's owner and its latest point are unknown, since {name} can't be read: {reason}"
    )]
    Unreadable {
        /// The name of the object.
        name: String,
        /// The error.
        reason: String,
        /// Whether the store has failed to give it. Otherwise it is invalid.
        has_failed: bool,
    },
}

/// Returns the latest point of these stores together.
///
/// # Errors
/// If they have several heads, or one of them has failed to give what decides that.
pub fn heads(stores: &[&Timelines]) -> Result<Latest, Conflict> {
    if let Some(unread) = stores.iter().find_map(|it| it.unread.clone()) {
        return Err(unread);
    }
    // Of equal ones, `max_by_key` returns the last.
    let stores_from_last = || stores.iter().enumerate().rev();
    let describe = |id| {
        let copies = stores_from_last().filter_map(|(at, store)| Some((at, store.get(id)?)));
        let reach = |it: &StoredTimeline| it.newest_base().map(|base| it.reach(base));
        let (at, copy) = copies.max_by_key(|(_, it)| (it.end().index, reach(it)))?;
        Some(Head::of(copy, at))
    };
    let mut heads = Vec::from_iter(Graph::of(stores).heads().into_iter().filter_map(describe));
    if heads.len() > 1 {
        // That is only the order in which they are shown.
        heads.sort_by_key(|it| std::cmp::Reverse(it.last.time_ms));
        return Err(Conflict::Heads(heads));
    }
    let head = heads.pop();
    let snapshots = stores_from_last().filter_map(|(at, it)| {
        let name = match &head {
            None => it.other_snapshots.iter().chain(&it.unreadable).max().copied()?,
            Some(head) => it.snapshot_after(stores[head.store].get(head.timeline)?)?,
        };
        Some((at, name))
    });
    Ok(match snapshots.max_by_key(|(_, name)| *name) {
        Some((store, name)) => Latest::Snapshot { store, name },
        None => head.map_or(Latest::Nothing, Latest::Timeline),
    })
}

/// A timeline, as all stores together have it.
#[derive(Default)]
struct Node {
    /// The index that an edge must name to cover it.
    end: Index,
    follows: Vec<TimelineEnd>,
    /// Whether an owner record names it as the latest.
    is_recorded: bool,
}

/// The timelines of some stores by their ids.
pub(crate) struct Graph(BTreeMap<Uuid, Node>);

impl Graph {
    pub(crate) fn of(stores: &[&Timelines]) -> Self {
        let mut nodes = BTreeMap::<Uuid, Node>::new();
        for timeline in stores.iter().flat_map(|it| &it.all) {
            let node = nodes.entry(timeline.id).or_default();
            node.end = node.end.max(timeline.end().index).max(timeline.forked_end);
            node.follows.extend(&timeline.follows);
        }
        for settled in stores.iter().filter_map(|it| it.settled.as_ref()) {
            if let Some(node) = nodes.get_mut(&settled.timeline) {
                node.follows.extend(settled.ends());
                node.is_recorded = true;
            }
        }
        Self(nodes)
    }

    /// Returns how far the edges of a timeline lead in each other one.
    pub(crate) fn ancestors(&self, id: Uuid) -> BTreeMap<Uuid, Index> {
        let (mut reached, mut open) = (BTreeMap::<Uuid, Index>::new(), vec![id]);
        while let Some(next) = open.pop() {
            for end in self.0.get(&next).iter().flat_map(|it| &it.follows) {
                let index = reached.entry(end.timeline).or_insert_with(|| {
                    open.push(end.timeline);
                    0
                });
                *index = end.index.max(*index);
            }
        }
        reached
    }

    /// Returns the timelines that no other covers.
    ///
    /// After an operator has gone back to a timeline, that and its successor cover each other. The record then decides.
    pub(super) fn heads(&self) -> Vec<Uuid> {
        let ancestors = BTreeMap::from_iter(self.0.keys().map(|id| (*id, self.ancestors(*id))));
        let covers =
            |one: &Uuid, other: &Uuid| ancestors[one].get(other) >= Some(&self.0[other].end);
        let replaces = |one: &Uuid, other: &Uuid| {
            covers(one, other)
                && (!covers(other, one) || self.0[one].is_recorded && !self.0[other].is_recorded)
        };
        let heads = self.0.keys().filter(|id| !self.0.keys().any(|other| replaces(other, id)));
        heads.copied().collect()
    }
}
