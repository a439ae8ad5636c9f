//! Chooses the objects of another store that bring lost points back.
//!
//! Each store has its own batches of changes, and some snapshots of its own. So the choice goes by points, and not by names.

use std::collections::BTreeSet;

use super::plan::plan;
use super::{Missing, PointRange, StoredTimeline, Timelines};
use crate::stores::Kept;

impl Missing {
    /// Returns what to copy from `source` into `target`, the store that has lost this. Snapshots come first.
    pub fn objects_to_copy(&self, target: &Timelines, source: &Timelines) -> BTreeSet<Kept> {
        let bases = source.all.iter().flat_map(StoredTimeline::all_bases).map(|base| base.name);
        let offered = bases.chain(source.other_snapshots.iter().copied());
        let wanted = offered.filter(|name| self.snapshots.contains(name));
        let mut objects: BTreeSet<Kept> = wanted.map(Kept::Snapshot).collect();

        // With a conflict, either store may have another history under the same indexes.
        if target.conflict.is_some() || source.conflict.is_some() {
            return objects;
        }
        let nothing = StoredTimeline::default();
        for timeline in &source.all {
            let own = target.get(timeline.id).unwrap_or(&nothing);
            for range in PointRange::intersect(timeline.reached(), &self.points) {
                objects.extend(way_through(range, own, timeline));
            }
        }
        objects
    }
}

/// Returns the objects of `source` that `own` needs for a range of points, all of which `source` reaches.
fn way_through(range: PointRange, own: &StoredTimeline, source: &StoredTimeline) -> Vec<Kept> {
    let mut objects = Vec::new();
    let before = range.from.saturating_sub(1);
    let start = if own.reached().iter().any(|reached| reached.to == before) {
        (None, before)
    } else {
        let Some(base) = source.bases.iter().rfind(|base| base.record.index <= range.from) else {
            return objects;
        };
        if own.all_bases().all(|known| known.name != base.name) {
            objects.push(Kept::Snapshot(base.name));
        }
        (Some(base.record), base.summary.index)
    };
    let records = |after: u64, to: u64| PointRange { timeline: source.id, from: after + 1, to };
    let stored = own.objects.iter().map(|object| records(object.name.after, object.name.last));
    let lacking = PointRange::subtract(vec![records(start.1, range.to)], &Vec::from_iter(stored));
    for object in plan(&source.objects, start, range.to) {
        let offered = records(object.name.after, object.name.last);
        if lacking.iter().any(|range| range.overlaps(offered)) {
            objects.push(Kept::Changes(object.name));
        }
    }
    objects
}
