//! Ranges of points in timelines, as sets.

use std::fmt;

use model::Index;
use uuid::Uuid;

use super::{ShownTimeline, StoredTimeline};

/// The points of a timeline from one index to another, with both ends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct PointRange {
    /// Its timeline.
    pub timeline: Uuid,
    /// Its first index.
    pub from: Index,
    /// Its last index. The range is empty if that is below the first.
    pub to: Index,
}

impl fmt::Display for PointRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let timeline = ShownTimeline(self.timeline);
        write!(f, "the indexes {} to {} of timeline {timeline}", self.from, self.to)
    }
}

impl PointRange {
    /// Returns the same points in sorted ranges that aren't empty, and neither overlap nor touch.
    pub fn merge(mut ranges: Vec<Self>) -> Vec<Self> {
        ranges.retain(|range| range.from <= range.to);
        ranges.sort_unstable();
        ranges.dedup_by(|range, earlier| {
            let continues =
                range.timeline == earlier.timeline && range.from <= earlier.to.saturating_add(1);
            if continues {
                earlier.to = earlier.to.max(range.to);
            }
            continues
        });
        ranges
    }

    /// Returns the points of `ranges` that none of `removed` has.
    pub fn subtract(ranges: Vec<Self>, removed: &[Self]) -> Vec<Self> {
        let removed = Self::merge(removed.to_vec());
        let mut rest = Vec::new();
        for range in Self::merge(ranges) {
            let mut next = Some(range.from);
            for hole in removed.iter().filter(|hole| hole.overlaps(range)) {
                if let Some(from) = next
                    && from < hole.from
                {
                    rest.push(Self { from, to: hole.from - 1, ..range });
                }
                next = hole.to.checked_add(1);
            }
            if let Some(from) = next
                && from <= range.to
            {
                rest.push(Self { from, ..range });
            }
        }
        rest
    }

    /// Returns the points that both have.
    pub fn intersect(ranges: Vec<Self>, others: &[Self]) -> Vec<Self> {
        let only_here = Self::subtract(ranges.clone(), others);
        Self::subtract(ranges, &only_here)
    }

    /// Returns whether the two have a point in common.
    pub fn overlaps(self, other: Self) -> bool {
        self.timeline == other.timeline && self.from <= other.to && other.from <= self.to
    }
}

impl StoredTimeline {
    /// Returns the points that its objects lead to, also from a base that is not verified.
    pub fn reached(&self) -> Vec<PointRange> {
        let mut all = self.clone();
        all.bases.append(&mut all.failed_bases);
        all.bases.sort_by_key(|base| (base.summary.index, base.name));
        let timeline = self.id;
        let ranges = all.restorable().into_iter();
        ranges
            .map(|range| PointRange { timeline, from: range.first.index, to: range.last })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    fn points(ranges: &[PointRange]) -> BTreeSet<(Uuid, Index)> {
        let each = |range: PointRange| (range.from..=range.to).map(move |at| (range.timeline, at));
        ranges.iter().copied().flat_map(each).collect()
    }

    #[test]
    fn ranges_behave_like_sets_of_points() {
        for seed in 0..500 {
            let mut rng = StdRng::seed_from_u64(seed);
            let lowest = if seed % 2 == 0 { 0 } else { Index::MAX - 15 };
            let mut random_range = |_| PointRange {
                timeline: Uuid::from_u128(rng.random_range(0..2)),
                from: lowest + rng.random_range(0..16),
                to: lowest + rng.random_range(0..16),
            };
            let one: Vec<_> = (0..5).map(&mut random_range).collect();
            let other: Vec<_> = (0..5).map(&mut random_range).collect();
            let rest = PointRange::subtract(one.clone(), &other);
            assert_eq!(points(&rest), &points(&one) - &points(&other), "{seed}");
            assert_eq!(PointRange::merge(rest.clone()), rest, "{seed}");
            let common = PointRange::intersect(one.clone(), &other);
            assert_eq!(points(&common), &points(&one) & &points(&other), "{seed}");
        }
    }
}
