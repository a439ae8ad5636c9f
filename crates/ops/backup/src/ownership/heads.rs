//! Whether one timeline has all the writes of a store. Only recorded facts count: the ends that each follows, and an
//! operator's choice.

use std::collections::BTreeMap;

use model::Index;
use model::history::{Origin, TimelineEnd};
use uuid::Uuid;

use super::{Branch, Conflict, Ownership, Stored};
use crate::history::Timelines;
use crate::survey::RECENT;

/// A timeline whose notes record what it follows.
struct Recorded<'a> {
    id: Uuid,
    branch: Branch,
    origin: Origin,
    follows: &'a [TimelineEnd],
}

impl Recorded<'_> {
    fn left_at(&self, timeline: Uuid) -> Option<Index> {
        self.follows.iter().find(|it| it.timeline == timeline).map(|it| it.index)
    }
}

impl Ownership {
    /// Returns the timelines of the snapshots that every reader looks at, newest first.
    fn recorded<'a>(&self, stored: Stored<'a>) -> Vec<Recorded<'a>> {
        let mut all = Vec::<Recorded<'a>>::new();
        for snapshot in stored.snapshots.iter().rev().take(RECENT) {
            if let Some((place, follows)) = snapshot.place().zip(snapshot.follows())
                && let Some(branch) = self.branch_of(snapshot)
                && all.iter().all(|it| it.id != place.timeline)
            {
                all.push(Recorded { id: place.timeline, branch, origin: place.origin, follows });
            }
        }
        all
    }

    /// Returns the ends of the timelines with writes that `head` lacks.
    fn lacking(&self, head: &Recorded<'_>, all: &[Recorded<'_>]) -> Vec<TimelineEnd> {
        // A full list may have dropped the others.
        let others = all.iter().filter(|_| head.follows.len() < TimelineEnd::KEPT).map(|it| it.id);
        let ids =
            head.follows.iter().map(|it| it.timeline).chain(others).filter(|it| *it != head.id);
        let ends = ids.filter_map(|id| {
            Some(TimelineEnd { timeline: id, index: *self.last_records.get(&id)? })
        });
        ends.filter(|end| head.left_at(end.timeline) < Some(end.index)).collect()
    }

    /// Returns whether an operator has given up all writes of a timeline.
    pub(crate) fn is_given_up(&self, timeline: Uuid) -> bool {
        let given_up = self.record.choice.as_ref().and_then(|it| it.gives_up.get(&timeline));
        given_up.is_some() && given_up >= self.last_records.get(&timeline)
    }

    /// Returns whether the store's latest timeline has taken the place of this one.
    ///
    /// A cluster that is still in it must start another, since no new snapshot would make it the latest.
    pub fn has_left(&self, timeline: Uuid, timelines: &Timelines) -> bool {
        timelines.all.last().is_some_and(|it| {
            it.id != timeline
                && (self.is_given_up(timeline)
                    || it.follows.iter().any(|it| it.timeline == timeline))
        })
    }

    /// Returns the conflict if each timeline of the running clusters lacks writes that were not given up.
    pub(super) fn find_later_writes(&self, stored: Stored<'_>) -> Option<Conflict> {
        let (all, mut found) = (self.recorded(stored), Vec::new());
        for head in all.iter().filter(|it| !self.has_ended(Some(it.branch))) {
            let mut lacking = self.lacking(head, &all);
            // `may_be_replacement` asks about the predecessors of a new cluster.
            let is_replaced = |id| {
                head.origin == Origin::Bootstrap && self.has_ended(self.branch_of_timeline(id))
            };
            lacking.retain(|it| !self.is_given_up(it.timeline) && !is_replaced(it.timeline));
            if lacking.is_empty() {
                return None;
            }
            found.extend(lacking.into_iter().map(|end| (head, end, head.left_at(end.timeline))));
        }
        let (head, end, left_at) =
            found.into_iter().min_by_key(|(.., left_at)| left_at.is_none())?;
        Some(Conflict::LaterWrites { end, left_at, by: head.id, branch: head.branch })
    }

    /// Returns the `wanted` timeline, or else the newest that none of its branch follows, and the ends of what it lacks. Only
    /// the owner may be running.
    pub(super) fn choose_head(
        &self,
        wanted: Option<Uuid>,
        stored: Stored<'_>,
    ) -> (Option<Uuid>, BTreeMap<Uuid, Index>) {
        let all = self.recorded(stored);
        let own = || all.iter().filter(|it| !self.has_ended(Some(it.branch)));
        let head = own().find(|head| match wanted {
            Some(id) => head.id == id,
            None => own().all(|it| it.left_at(head.id).is_none()),
        });
        let lacking = head.map(|head| self.lacking(head, &all)).unwrap_or_default();
        (head.map(|it| it.id), lacking.into_iter().map(|it| (it.timeline, it.index)).collect())
    }
}
