//! Finds the snapshots and changes that the rules need.
//!
//! The rules and the holds choose snapshots. The continuous retention chooses a *period*, of which every point that can be
//! restored now must stay restorable. What is unknown is not old.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Index;
use uuid::Uuid;

use super::Reason;
use crate::aging::{cutoff, kept_by_the_stores_clock};
use crate::history::{ChangeName, StoredTimeline, Timelines};
use crate::hold::baseline;
use crate::stores::StoredChanges;
use crate::{HoldReason, Listed, Name, Rules, find_holds};

pub(super) const DAY_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

/// The part of a store that a writer's rules judge.
#[derive(Debug, Clone, Copy)]
pub(super) struct OwnObjects<'a> {
    /// The snapshots, oldest first, up to the one that it has just saved.
    pub(super) listed: &'a [Listed],
    /// Further files that are named like snapshots, and from which nothing can be restored.
    pub(super) damaged: &'a [Name],
    pub(super) changes: &'a [StoredChanges],
    /// Whether changes are being uploaded. If not, a base without changes after it will never get any.
    pub(super) gets_changes: bool,
}

impl OwnObjects<'_> {
    /// Returns the names of all snapshots, damaged ones too.
    pub(super) fn snapshot_names(&self) -> BTreeSet<Name> {
        let listed = self.listed.iter().map(|snapshot| snapshot.stored.name);
        listed.chain(self.damaged.iter().copied()).collect()
    }
}

/// What the rules make of a writer's objects.
pub(super) struct Needs<'a> {
    own: OwnObjects<'a>,
    rules: Rules,
    holds: BTreeMap<Name, HoldReason>,
    timelines: Timelines,
    /// The lowest id of a snapshot within the period.
    period_start: u64,
    /// The newest verified base before the period, from which the first point of the period is restored.
    first_base: Option<Name>,
}

/// What the remaining snapshots of a timeline need of its changes.
#[derive(Clone, Copy)]
struct TimelineNeeds {
    /// The changes up to this index precede every base whose later points stay.
    needless_up_to: Index,
    /// Whether one of its bases precedes the period, which shows that the changes before it do too.
    has_old_base: bool,
}

impl TimelineNeeds {
    const WITHOUT_BASES: Self = Self { needless_up_to: Index::MAX, has_old_base: false };
}

impl<'a> Needs<'a> {
    pub(super) fn new(own: OwnObjects<'a>, rules: Rules) -> Self {
        let holds = find_holds(own.listed);
        let timelines = Timelines::new(own.listed, own.changes);
        // Rules that don't say for how long points are kept let none expire.
        let period_start = cutoff(own.listed, rules.continuous_retain.unwrap_or(Duration::MAX));
        let bases = timelines.all.iter().flat_map(|timeline| &timeline.bases);
        let first_base = bases
            .map(|base| base.name)
            // A held one may be of another cluster.
            .filter(|name| name.id < period_start && !holds.contains_key(name))
            .max();
        Self { own, rules, holds, timelines, period_start, first_base }
    }

    /// Returns the snapshots that stay. The reasons are added from the weakest to the strongest, and the last one counts.
    pub(super) fn kept_snapshots(&self) -> BTreeMap<Name, Reason> {
        let listed = self.own.listed;
        let retention = self.rules.retention;
        let mut kept = BTreeMap::new();
        if let Some(name) = baseline(listed, &self.holds) {
            kept.insert(name, Reason::Baseline);
        }
        // A snapshot that could not be read back may be worthless, so it doesn't take the place of the last verified one.
        if let Some(verified) = listed.iter().rfind(|snapshot| is_verified(snapshot)) {
            kept.insert(verified.stored.name, Reason::LastVerified);
        }
        kept.extend(self.needed_bases().into_iter().map(|name| (name, Reason::Base)));
        kept.extend(kept_by_the_stores_clock(listed, retention));

        // A held snapshot doesn't count towards the rules. A damaged file expires like the others, but takes no place from
        // one that can be restored, so the rules are applied with and without the damaged ones.
        let is_counted = |name: &Name| !self.holds.contains_key(name);
        let counted: Vec<Name> = self.own.snapshot_names().into_iter().filter(is_counted).collect();
        let unchanged = listed.iter().filter(|snapshot| !snapshot.has_changed());
        let intact: Vec<Name> =
            unchanged.map(|snapshot| snapshot.stored.name).filter(is_counted).collect();
        kept.extend(retention.kept(&intact));
        kept.extend(retention.kept(&counted));

        kept.extend(self.holds.iter().map(|(name, reason)| (*name, Reason::Held(*reason))));
        kept
    }

    /// Returns the snapshots from which the points of the period are restored.
    pub(super) fn needed_bases(&self) -> BTreeSet<Name> {
        let mut needed = BTreeSet::new();
        let mut has_unreached_changes = false;
        for timeline in &self.timelines.all {
            let ranges = timeline.restorable();
            // The position of the range that has an index or follows it, and whether it has the index.
            let place_of = |index: Index| {
                let position = ranges.partition_point(|range| range.last < index);
                let is_inside = ranges.get(position).is_some_and(|next| next.first.index <= index);
                (position, is_inside)
            };
            for object in &timeline.objects {
                let (position, is_inside) = place_of(object.name.last);
                let is_reached = is_inside && place_of(object.name.last - 1) == (position, true);
                has_unreached_changes |= !is_reached;
            }

            // The first base of a range leads to all its points, and the first of a day shortens the way. Outside the ranges,
            // a base that could not be read back may be sound.
            let mut seen = BTreeSet::new();
            for base in timeline.all_bases() {
                let is_first = seen.insert((place_of(base.summary.index), base.name.id / DAY_NS));
                let is_in_period = base.name.id >= self.period_start;
                let leads_to_points =
                    self.own.gets_changes || has_changes_after(timeline, base.record.index);
                let is_first_base = Some(base.name) == self.first_base;
                if leads_to_points && (is_first && is_in_period || is_first_base) {
                    needed.insert(base.name);
                }
            }
        }

        // The base of those changes may be a snapshot that has lost its note, and the note may come back.
        if has_unreached_changes {
            for snapshot in self.own.listed {
                if lacks_uploaders_note(snapshot) && Some(snapshot.stored.name) > self.first_base {
                    needed.insert(snapshot.stored.name);
                }
            }
        }
        needed
    }

    /// Returns the change objects that are known to be old, and precede every base whose later points stay.
    ///
    /// Later points stay for the bases of the period, the newest snapshots, and held ones. A snapshot that only a rule for
    /// hours, days, weeks or months keeps needs no changes, or a monthly one would keep a year of them.
    pub(super) fn needless_changes(&self, expired_snapshots: &[Name]) -> Vec<ChangeName> {
        let remaining: Vec<&Listed> = (self.own.listed.iter())
            .filter(|snapshot| expired_snapshots.binary_search(&snapshot.stored.name).is_err())
            .collect();
        let first_base =
            remaining.iter().find(|snapshot| Some(snapshot.stored.name) == self.first_base);
        // Without a base before the period, nothing is known to be old.
        let Some(first_base) = first_base.map(|snapshot| snapshot.stored) else {
            return Vec::new();
        };
        if !self.own.gets_changes {
            return Vec::new();
        }

        let newest = (remaining.iter().rev())
            .map(|snapshot| snapshot.stored.name)
            .filter(|name| !self.holds.contains_key(name))
            .take(self.rules.retention.newest.max(1));
        let oldest_with_changes = newest.fold(first_base.name, Name::min);

        let mut needs_by_timeline = BTreeMap::<Uuid, TimelineNeeds>::new();
        for snapshot in remaining {
            let Some(place) = snapshot.place() else { continue };
            let name = snapshot.stored.name;
            let needs =
                needs_by_timeline.entry(place.timeline).or_insert(TimelineNeeds::WITHOUT_BASES);
            needs.has_old_base |= name <= first_base.name;
            if name >= oldest_with_changes || self.holds.contains_key(&name) {
                needs.needless_up_to = needs.needless_up_to.min(place.record.index);
            }
        }

        let mut needless = Vec::new();
        for timeline in &self.timelines.all {
            let needs =
                needs_by_timeline.get(&timeline.id).unwrap_or(&TimelineNeeds::WITHOUT_BASES);
            for object in &timeline.objects {
                // A base may be missing only for a while. Its changes then have their own age, by the store's clock alone.
                let is_old = needs.has_old_base || object.modified_at < first_base.modified_at;
                if is_old && object.name.last <= needs.needless_up_to {
                    needless.push(object.name);
                }
            }
        }
        needless.sort_unstable();
        needless
    }
}

fn is_verified(snapshot: &Listed) -> bool {
    !snapshot.has_changed() && snapshot.note.present().is_some_and(|note| note.failure.is_none())
}

/// Returns whether a snapshot has no note, or only one that a rotation has written for it. Such a note has no rules.
fn lacks_uploaders_note(snapshot: &Listed) -> bool {
    snapshot.note.present().is_none_or(|note| note.rules.is_none() && note.history.is_none())
}

fn has_changes_after(timeline: &StoredTimeline, index: Index) -> bool {
    timeline.objects.last().is_some_and(|object| object.name.last > index)
}
