//! Chooses the objects that lead to a point, from their names alone. Restores, the verdict and rotation all ask here.

use std::collections::{BTreeMap, BTreeSet};

use model::Index;
use model::history::RecordId;

use super::{Base, StoredTimeline};
use crate::stores::StoredChanges;

/// Returns the objects that continue a history up to the index `upto`, or as far as they reach. `objects` are sorted by name.
///
/// The history is complete up to an index, and its newest record may be known. Each object is read up to the start of the next.
/// Objects whose marks meet are preferred, so the plan stays in the history of its last one where a timeline forks.
pub(super) fn plan(
    objects: &[StoredChanges],
    (last, complete): (Option<RecordId>, Index),
    upto: Index,
) -> Vec<StoredChanges> {
    // The objects that can be reached, each with the position of the one before it.
    let mut reached = Vec::<(&StoredChanges, Option<usize>)>::new();
    // Their positions by their last marks, and those that get further than all before them.
    let (mut by_end, mut furthest) = (BTreeMap::new(), Vec::<(Index, usize)>::new());
    for object in objects.iter().filter(|it| it.name.last > complete) {
        let (name, end) = (object.name, furthest.last().map_or(complete, |it| it.0));
        if name.after > end || end >= upto {
            break;
        }
        let start = name.start();
        let differs = |other: Option<RecordId>| {
            start.zip(other).is_some_and(|(own, it)| own.index >= it.index && own != it)
        };
        let before = if name.after <= complete {
            (!differs(last)).then_some(None)
        } else {
            let met = start.and_then(|it| by_end.get(&(it.index, it.time_ms)).copied());
            let across = &furthest[furthest.partition_point(|it| it.0 < name.after)..];
            let across =
                across.iter().map(|it| it.1).find(|at| !differs(reached[*at].0.name.end()));
            met.or(across).map(Some)
        };
        let Some(before) = before else { continue };
        if let Some(mark) = name.end() {
            by_end.entry((mark.index, mark.time_ms)).or_insert(reached.len());
        }
        furthest.extend((name.last > end).then_some((name.last, reached.len())));
        reached.push((object, before));
    }
    let way = std::iter::successors(furthest.last().map(|it| it.1), |at| reached[*at].1);
    let mut way = Vec::from_iter(way.map(|at| *reached[at].0));
    way.reverse();
    way
}

impl StoredTimeline {
    /// Returns the highest index that can be restored from a base.
    pub fn reach(&self, base: &Base) -> Index {
        let way = plan(&self.objects, (Some(base.record), base.summary.index), Index::MAX);
        way.last().map_or(base.summary.index, |object| object.name.last)
    }

    /// Returns the marks that no object continues, oldest first. A cluster that has these records has all of the timeline.
    pub fn loose_ends(&self) -> Vec<RecordId> {
        let key = |it: RecordId| (it.index, it.time_ms);
        let starts =
            BTreeSet::from_iter(self.objects.iter().filter_map(|it| it.name.start()).map(key));
        let bases = self.all_bases().map(|base| base.record);
        let ends = BTreeSet::from_iter(
            bases.chain(self.objects.iter().filter_map(|it| it.name.end())).map(key),
        );
        ends.difference(&starts).map(|&(index, time_ms)| RecordId { index, time_ms }).collect()
    }
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::history::ChangeName;

    /// Copies of a disk go on from random records of each other, and their uploaders overlap and lose objects.
    #[test]
    fn a_plan_reaches_what_marks_link_and_stays_in_one_history() {
        for seed in 0..2000 {
            let mut rng = StdRng::seed_from_u64(seed);
            // The time of each record of each history, by its index.
            let (mut histories, mut objects) = (vec![vec![0]], Vec::new());
            for time_ms in 1..rng.random_range(2..5) {
                let mut times = histories[rng.random_range(0..histories.len())].clone();
                let mut after = rng.random_range(0..times.len());
                times.truncate(after + 1);
                times.resize(after + rng.random_range(2..12), time_ms);
                while after + 1 < times.len() {
                    let last = rng.random_range(after + 1..times.len());
                    let name = ChangeName::new(uuid::Uuid::nil(), after as Index, last as Index);
                    let name = ChangeName { times: Some((times[after], times[last])), ..name };
                    let object =
                        StoredChanges { name, size: 1, modified_at: std::time::UNIX_EPOCH };
                    objects.extend(rng.random_bool(0.95).then_some(object));
                    after = last;
                }
                histories.push(times);
            }
            objects.sort_by_key(|it| it.name);
            let mut linked = vec![RecordId::default()];
            for StoredChanges { name, .. } in &objects {
                linked.extend(name.end().filter(|_| linked.contains(&name.start().unwrap())));
            }
            let way = plan(&objects, (Some(RecordId::default()), 0), Index::MAX);
            let end = way.last().and_then(|it| it.name.end()).unwrap_or_default();
            assert!(linked.iter().all(|it| it.index <= end.index), "{seed}");
            for pair in way.windows(2).map(|it| (it[0].name, it[1].name)) {
                let (one, next) = pair;
                let must_meet = one.last == next.after || linked.contains(&next.start().unwrap());
                assert!(
                    one.last >= next.after && (!must_meet || one.end() == next.start()),
                    "{seed}: {pair:?}"
                );
            }
            // Each history that has an object of its own shows in a mark that nothing continues.
            let ends = StoredTimeline { objects: objects.clone(), ..StoredTimeline::default() }
                .loose_ends();
            for times in &histories {
                let has = |it: RecordId| {
                    times.get(usize::try_from(it.index).unwrap()) == Some(&it.time_ms)
                };
                let has_all = objects.iter().all(|it| has(it.name.end().unwrap()));
                assert_eq!(ends.iter().copied().all(has), has_all, "{seed}");
            }
        }
    }
}
