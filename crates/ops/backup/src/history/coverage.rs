//! Summarizes the timelines of a store for the servers, which show them in the console.

use model::backup::{Coverage, Span};

use super::{Restorable, StoredTimeline, Timelines};
use crate::Conflict;

impl Timelines {
    /// Returns the snapshots, and the spans that have changes. Each timeline's last span counts also without any.
    pub fn coverage(&self) -> Coverage {
        let bases = self.all.iter().flat_map(|it| &it.bases).map(|base| base.name);
        let mut snapshots = Vec::from_iter(bases.chain(self.other_snapshots.iter().copied()));
        snapshots.sort_unstable();
        let is_contested = matches!(self.conflict, Some(Conflict::Heads(_)));
        let spans =
            self.all.iter().flat_map(|it| spans(it, is_contested && self.heads.contains(&it.id)));
        let is_partial = self.is_partial
            || !self.unreadable.is_empty()
            || self.all.iter().any(|it| it.is_partial);
        let snapshots = snapshots.iter().map(ToString::to_string).collect();
        Coverage { snapshots, spans: spans.collect(), is_partial, ..Coverage::default() }.bounded()
    }
}

fn spans(timeline: &StoredTimeline, is_contested: bool) -> impl Iterator<Item = Span> {
    let mut ranges = timeline.unpurged();
    let last = ranges.pop();
    // Objects that were not listed would look like gaps.
    ranges.retain(|range| !timeline.is_partial && has_changes(timeline, range));
    ranges.into_iter().chain(last).map(move |Restorable { first, last }| Span {
        timeline: timeline.id,
        first,
        last: timeline.point(last).0,
        is_contested,
    })
}

fn has_changes(timeline: &StoredTimeline, range: &Restorable) -> bool {
    timeline.bases.iter().all(|it| it.record != range.first || it.summary.index < range.last)
}
