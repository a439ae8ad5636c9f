//! Readers of what earlier releases have written to stores.
//!
//! Before 0.6.0, notes name no ends, so the graph gets those edges here.

use std::collections::{BTreeMap, BTreeSet};

use model::Index;
use model::history::{Origin, TimelineEnd};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::history::StoredTimeline;
use crate::note::{read_id, write_id};
use crate::{Branch, OwnerRecord};

/// An operator's last choice of an owner, as releases up to 0.7.0 record it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Choice {
    /// The id of the store's newest snapshot.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(crate) snapshot: u64,
    /// The owner's timeline.
    pub(crate) timeline: Option<Uuid>,
    /// The last index of each timeline that has writes which the owner lacks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) gives_up: BTreeMap<Uuid, Index>,
}

/// Adds the edges that the notes of an old store lack.
pub(crate) fn link(all: &mut [StoredTimeline], record: &OwnerRecord) {
    link_by_ids(all, record);
    if record.settled.is_none() {
        link_to_owner(all, record);
    }
}

/// Lets a timeline follow the one before it by their snapshots' ids, unless both name their ends, or the record has rivals.
fn link_by_ids(all: &mut [StoredTimeline], record: &OwnerRecord) {
    let entry = |it: &StoredTimeline| record.entry(it.branch?);
    let end =
        |it: &StoredTimeline| entry(it)?.end.filter(|end| it.newest_id() <= Some(end.snapshot));
    let chosen = record.choice.as_ref().and_then(|it| it.timeline);
    all.sort_by_cached_key(|it| (it.newest_id().is_some(), end(it).is_none(), it.newest_id()));
    for at in 1..all.len() {
        let (before, after) = (&all[at - 1], &all[at]);
        // It may be the empty replacement of a lost cluster.
        let is_new = after.origin == Some(Origin::Bootstrap)
            && at + 1 == all.len()
            && chosen != Some(after.id);
        let is_named = after.follows.iter().any(|it| it.timeline == before.id);
        if before.newest_id().is_none()
            || before.names_ends && after.names_ends
            || is_named
            || is_new
        {
            continue;
        }
        let overlaps = after.all_bases().any(|it| Some(it.name.id) < before.newest_id());
        let index = match end(before) {
            _ if before.branch == after.branch => Index::MAX,
            Some(end) => end.index,
            None if entry(before).is_some() && entry(after).is_some() => continue,
            None if before.branch != Some(Branch::Unnamed) && (after.names_ends || overlaps) => {
                continue;
            }
            None => Index::MAX,
        };
        let timeline = before.id;
        all[at].follows.push(TimelineEnd { timeline, index });
    }
}

/// Lets the recorded owner follow what an operator has given up, and the timelines that were too old for its notes to name.
fn link_to_owner(all: &mut [StoredTimeline], record: &OwnerRecord) {
    let position = |id| all.iter().position(|it| Some(it.id) == id);
    let Some(owner) = position(record.owner().and_then(|it| it.timeline)) else { return };
    let chosen = record.choice.as_ref().and_then(|it| position(it.timeline)).unwrap_or(owner);
    let named = all.iter().flat_map(|it| &it.follows).map(|it| it.timeline);
    let named = BTreeSet::from_iter(named.chain(record.heads()));
    let bases = all.iter().flat_map(StoredTimeline::all_bases).map(|it| it.summary.index);
    let highest = bases.fold(record.highest_index, Index::max);
    let is_full = all[owner].follows.len() >= TimelineEnd::KEPT;
    let forgotten = all.iter().filter(|it| {
        !named.contains(&it.id)
            && it.last_index() <= highest
            && it.newest_id().is_none_or(|id| is_full && id <= record.snapshot)
    });
    let forgotten = Vec::from_iter(forgotten.map(StoredTimeline::edge));
    all[owner].follows.extend(forgotten);
    let given_up = record.choice.iter().flat_map(|it| &it.gives_up);
    all[chosen].follows.extend(given_up.map(|(&timeline, &index)| TimelineEnd { timeline, index }));
}

/// The interval of a last entry with which 0.6.0 and 0.7.0 made 0.5.0 refuse an owner record. No release can parse it.
pub(crate) const FENCE: &str = "this store needs release 0.6.0 or later";

/// Removes that entry, if there is one.
pub(crate) fn remove_fence(record: &mut Value) {
    if let Some(branches) = record.get_mut("Branches").and_then(Value::as_array_mut) {
        branches.pop_if(|entry| entry["Rules"]["Interval"] == FENCE);
    }
}

/// Lowers the capitals with which 0.6.0 and 0.7.0 made 0.5.0 refuse the digest in a note.
pub(crate) fn lower_digest(digest: &mut str) {
    digest.make_ascii_lowercase();
}

/// Returns the heads of a record from before 0.7.0, which has the newest timeline of each cluster that had not ended.
pub(crate) fn heads(record: &OwnerRecord) -> Vec<Uuid> {
    let running = record.branches.iter().filter(|entry| entry.end.is_none());
    running.filter_map(|entry| entry.timeline).collect()
}
