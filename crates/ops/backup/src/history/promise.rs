//! Decides what a store must still have, so that an absent object can be told from one that rotation has removed.
//!
//! Rotation leaves no record of its removals, but notes and owner records say which rules applied up to which snapshot. The
//! *horizon* is the furthest that any of those rules has reached. Rotation has kept the last base before it, and every later
//! point. That holds for each release, after an interrupted removal, and after rules were shortened and lengthened again.

use std::collections::BTreeMap;
use std::time::Duration;

use model::Index;
use uuid::Uuid;

use super::{ChangeName, PointRange};
use crate::aging::step_max;
use crate::{Listed, Name, Rules, find_holds};

/// Rules by which a store was rotated.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RulesInForce {
    pub(super) rules: Rules,
    /// The id of the newest snapshot after which they may have applied.
    pub(super) until: u64,
}

impl RulesInForce {
    /// Returns the id below which these rules call a snapshot older than their period. An age is never more than the
    /// difference of two ids.
    fn period_start(self) -> u64 {
        let period = self.rules.continuous_retain.unwrap_or(Duration::MAX);
        self.until.saturating_sub(nanoseconds(period))
    }

    fn keeps_the_same(self, other: Self) -> bool {
        self.rules.retention == other.rules.retention
            && self.rules.continuous_retain == other.rules.continuous_retain
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// What the rules of a store have promised to keep.
pub(super) struct Promise<'a> {
    /// The snapshots, oldest first, with those of which only the note is left.
    snapshots: &'a [Listed],
    /// The rules of all notes, and of the owner records that were added.
    in_force: Vec<RulesInForce>,
    /// The rules of the newest note, or else of the owner record.
    present: RulesInForce,
}

impl<'a> Promise<'a> {
    /// `recorded` are the rules of the newest owner record. Returns `None` if neither that nor a note has any.
    pub(super) fn new(snapshots: &'a [Listed], recorded: Option<RulesInForce>) -> Option<Self> {
        let mut in_force = Vec::from_iter(recorded);
        for snapshot in snapshots {
            let rules = snapshot.note.present().and_then(|note| note.rules);
            let until = snapshot.stored.name.id;
            in_force.extend(rules.map(|rules| RulesInForce { rules, until }));
        }
        let present = *in_force.last()?;
        Some(Self { snapshots, in_force, present })
    }

    /// Adds the rules of an earlier owner record, whose notes rotation may have removed.
    pub(super) fn add(&mut self, rules: RulesInForce) {
        self.in_force.push(rules);
    }

    /// Returns whether any rules keep the points between snapshots.
    pub(super) fn has_period(&self) -> bool {
        self.in_force.iter().any(|in_force| in_force.rules.continuous_retain.is_some())
    }

    /// Returns the id below which any rules have called a snapshot older than their period.
    pub(super) fn period_start(&self) -> u64 {
        let starts = self.in_force.iter().map(|in_force| in_force.period_start());
        starts.fold(self.start_of_recorded_periods(), u64::max)
    }

    /// Returns the id from which notes have a period. Early releases removed changes by one that they didn't record.
    fn start_of_recorded_periods(&self) -> u64 {
        let has_no_period = |snapshot: &&Listed| {
            let rules = snapshot.note.present().and_then(|note| note.rules);
            rules.is_none_or(|rules| rules.continuous_retain.is_none())
        };
        let earlier = self.snapshots.iter().take_while(has_no_period);
        let last_base = earlier.filter(|snapshot| snapshot.place().is_some()).last();
        last_base.map_or(0, |base| base.stored.name.id.saturating_add(1))
    }

    /// Returns the horizon, as the id of a snapshot.
    pub(super) fn horizon(&self) -> u64 {
        let retention = self.present.rules.retention;
        // Rotation removes nothing here, but the bucket's own rules may remove what is older than the period.
        if retention.keeps_all() {
            return self.period_start();
        }
        let others = self.in_force.iter().filter(|other| !other.keeps_the_same(self.present));
        let changed_at = others.map(|other| other.until).max().unwrap_or(0);
        let earlier = self.in_force.iter().filter(|earlier| earlier.until <= changed_at);
        let earlier = earlier.map(|earlier| earlier.period_start());
        let earlier_horizon = earlier.fold(self.start_of_recorded_periods(), u64::max);

        // The present rules also keep the changes that follow one of the newest snapshots.
        let newest = self.snapshots.iter().rev().take(retention.newest.max(1));
        let oldest_base = newest.rev().find(|snapshot| snapshot.place().is_some());
        let by_count = oldest_base.map_or(u64::MAX, |base| base.stored.name.id.saturating_add(1));
        earlier_horizon.max(self.period_start().min(by_count))
    }

    /// Returns the last base before the horizon. No earlier snapshot leads to a point that is promised.
    pub(super) fn first_base(&self) -> Option<Name> {
        let horizon = self.horizon();
        let bases = self.snapshots.iter().filter(|snapshot| snapshot.place().is_some());
        bases.map(|base| base.stored.name).rfind(|name| name.id < horizon)
    }

    /// Returns the points that rotation may have removed from the timelines that began before the horizon.
    pub(super) fn expired(&self) -> Vec<PointRange> {
        let Some(first_base) = self.first_base() else { return Vec::new() };
        let mut starts = BTreeMap::<Uuid, Index>::new();
        for snapshot in self.snapshots {
            let Some(place) = snapshot.place() else { continue };
            if snapshot.stored.name <= first_base {
                starts.entry(place.timeline).or_insert(Index::MAX);
            }
            if snapshot.stored.name >= first_base
                && let Some(start) = starts.get_mut(&place.timeline)
            {
                *start = place.record.index.min(*start);
            }
        }
        let before = |(timeline, start): (Uuid, Index)| PointRange {
            timeline,
            from: 0,
            to: start.saturating_sub(1),
        };
        starts.into_iter().map(before).collect()
    }

    /// Returns whether the rules leave every removal to somebody else.
    pub(super) fn keeps_all(&self) -> bool {
        self.in_force.iter().all(|in_force| in_force.rules.retention.keeps_all())
    }

    /// Returns the points that must be restorable, given the change objects that the store has or once had.
    pub(super) fn points(&self, uploads: impl Iterator<Item = ChangeName>) -> Vec<PointRange> {
        if !self.has_period() {
            return Vec::new();
        }
        let mut first_records = BTreeMap::<Uuid, Index>::new();
        for place in self.snapshots.iter().filter_map(Listed::place) {
            let first = first_records.entry(place.timeline).or_insert(Index::MAX);
            *first = place.record.index.min(*first);
        }
        // The last changes of a timeline are up to an interval younger than its last base.
        let margin = nanoseconds(step_max(self.present.rules.interval));
        let recent_ms = self.period_start().saturating_add(margin) / 1_000_000;

        let mut points = Vec::new();
        for upload in uploads {
            let is_recent = upload.end().is_some_and(|end| end.time_ms > recent_ms);
            // Older changes that precede every base have outlived theirs. Recent ones have lost it.
            let start = match first_records.get(&upload.timeline) {
                _ if is_recent => 0,
                Some(&first_record) => first_record,
                None => continue,
            };
            let from = start.max(upload.after + 1);
            points.push(PointRange { timeline: upload.timeline, from, to: upload.last });
        }
        PointRange::subtract(points, &self.expired())
    }

    /// Returns those of these snapshots that no rules have let expire.
    pub(super) fn snapshots(&self, candidates: &[Name]) -> Vec<Name> {
        if candidates.is_empty() {
            return Vec::new();
        }
        let names: Vec<Name> = self.snapshots.iter().map(|listed| listed.stored.name).collect();
        let holds = find_holds(self.snapshots);
        let mut latest_first = self.in_force.clone();
        latest_first.sort_by_key(|in_force| std::cmp::Reverse(in_force.until));
        latest_first.dedup_by(|earlier, later| earlier.keeps_the_same(*later));

        let mut promised = candidates.to_vec();
        for in_force in latest_first {
            let retention = in_force.rules.retention;
            let expired = retention.expired(&names);
            let has_expired = |name: &Name| {
                if retention.keeps_all() {
                    return name.id < in_force.period_start();
                }
                name.id < in_force.until && expired.binary_search(name).is_ok()
            };
            promised.retain(|name| holds.contains_key(name) || !has_expired(name));
        }
        promised
    }
}
