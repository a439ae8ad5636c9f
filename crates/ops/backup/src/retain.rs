//! Decides what stays and why, for a rotation, its preview and `consul snapshot list`.
//!
//! The rules and the holds choose snapshots, and the continuous retention a period. Of that period every point that a plan
//! reaches stays within reach. What is unknown is not old.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use model::Index;
use uuid::Uuid;

use crate::aging::{cutoff, kept_by_the_stores_clock};
use crate::history::{ChangeName, StoredTimeline, Timelines};
use crate::hold::baseline;
use crate::stores::StoredChanges;
use crate::{HoldReason, Listed, Name, NoteState, RemovalScope, Rules, find_holds};

const DAY_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

/// A cluster's part of a store.
#[derive(Debug, Clone, Copy)]
pub struct OwnObjects<'a> {
    /// The snapshots, up to the one that it has just saved.
    pub listed: &'a [Listed],
    /// Further files that are named like snapshots, and from which nothing can be restored.
    pub damaged: &'a [Name],
    /// The change objects.
    pub objects: &'a [StoredChanges],
    /// Whether the caller is the one that uploads the changes.
    pub uploads: bool,
}

/// Why a snapshot stays.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Reason {
    /// No rule limits the snapshots.
    Everything,
    /// It is one of the newest.
    Newest,
    /// It is the newest of its hour.
    Hourly,
    /// It is the newest of its day.
    Daily,
    /// It is the newest of its week.
    Weekly,
    /// It is the newest of its month.
    Monthly,
    /// The points after it are restored from it.
    Base,
    /// No later one is verified.
    LastVerified,
    /// A slow loss is measured against it.
    Baseline,
    /// It waits for an operator.
    Held(HoldReason),
    /// It is of a cluster that has written within the retention.
    Predecessor,
    /// The store's owner doesn't rotate it.
    Foreign,
    /// The store has a conflict.
    Conflict,
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Everything => "forever",
            Self::Newest => "among the newest",
            Self::Hourly => "for its hour",
            Self::Daily => "for its day",
            Self::Weekly => "for its week",
            Self::Monthly => "for its month",
            Self::Base => "for the changes after it",
            Self::LastVerified => "as the last verified one",
            Self::Baseline => "to measure a slow loss",
            Self::Held(reason) => return write!(f, "held: {reason}"),
            Self::Predecessor => "for the previous cluster",
            Self::Foreign => "not rotated by this backup",
            Self::Conflict => "until the conflict ends",
        })
    }
}

/// What no kept point needs.
#[derive(Debug, Default)]
pub struct Expired {
    /// The other snapshots, each with the first reason to keep it.
    pub kept: BTreeMap<Name, Reason>,
    /// The snapshots, oldest first.
    pub snapshots: Vec<Name>,
    /// The change objects, by name.
    pub changes: Vec<ChangeName>,
}

/// Returns what expires by these rules, within the scope.
pub fn retain(own_objects: OwnObjects<'_>, rules: Rules, scope: &RemovalScope) -> Expired {
    let names = own_objects
        .listed
        .iter()
        .map(|it| it.stored.name)
        .chain(own_objects.damaged.iter().copied());
    let names = Vec::from_iter(BTreeSet::from_iter(names));
    if own_objects.listed.is_empty() || rules.retention.keeps_all() {
        let kept = names.iter().map(|it| (*it, Reason::Everything)).collect();
        return Expired { kept, ..Expired::default() };
    }
    let decision = Decision::new(own_objects, rules);
    let mut kept = BTreeMap::from_iter(scope.spared.iter().map(|it| (*it, Reason::Predecessor)));
    kept.extend(decision.kept_snapshots(&names));
    let snapshots = Vec::from_iter(names.into_iter().filter(|it| !kept.contains_key(it)));
    let mut changes = decision.expired_changes(&snapshots);
    changes.retain(|name| scope.covers(name.timeline));
    Expired { kept, snapshots, changes }
}

struct Decision<'a> {
    own_objects: OwnObjects<'a>,
    rules: Rules,
    holds: BTreeMap<Name, HoldReason>,
    timelines: Timelines,
    /// The lowest id of a snapshot within the period.
    cutoff: u64,
    /// The newest verified base before the period, from which its first point is restored.
    first_base: Option<Name>,
}

impl<'a> Decision<'a> {
    fn new(own_objects: OwnObjects<'a>, rules: Rules) -> Self {
        let OwnObjects { listed, objects, .. } = own_objects;
        let (holds, timelines) = (find_holds(listed), Timelines::new(listed, objects));
        // The notes of earlier releases don't say for how long points are kept.
        let cutoff = cutoff(listed, rules.continuous_retain.unwrap_or(Duration::MAX));
        // Held ones may be of another cluster.
        let bases = timelines.all.iter().flat_map(|it| &it.bases).map(|base| base.name);
        let first_base = bases.filter(|it| it.id < cutoff && !holds.contains_key(it)).max();
        Self { own_objects, rules, holds, timelines, cutoff, first_base }
    }

    /// Of several reasons, the one that is added last is shown.
    fn kept_snapshots(&self, names: &[Name]) -> BTreeMap<Name, Reason> {
        let (OwnObjects { listed, damaged, .. }, holds) = (self.own_objects, &self.holds);
        let retention = self.rules.retention;
        let names = Vec::from_iter(names.iter().copied().filter(|name| !holds.contains_key(name)));
        let mut kept =
            BTreeMap::from_iter(baseline(listed, holds).map(|it| (it, Reason::Baseline)));
        // A snapshot that could not be read back may be worthless, so it doesn't take the place of the last verified one.
        let mut candidates = listed.iter().filter(|snapshot| !snapshot.has_changed());
        let verified = candidates
            .rfind(|snapshot| snapshot.note.present().is_some_and(|note| note.failure.is_none()));
        kept.extend(verified.map(|snapshot| (snapshot.stored.name, Reason::LastVerified)));
        kept.extend(self.needed_bases().into_iter().map(|it| (it, Reason::Base)));
        kept.extend(kept_by_the_stores_clock(listed, retention));
        // A damaged file expires like the others, but takes no place from one that can be restored.
        let changed = listed.iter().filter(|it| it.has_changed()).map(|it| it.stored.name);
        let damaged = BTreeSet::from_iter(changed.chain(damaged.iter().copied()));
        let intact = Vec::from_iter(names.iter().copied().filter(|name| !damaged.contains(name)));
        kept.extend(retention.kept(&intact).into_iter().chain(retention.kept(&names)));
        kept.extend(holds.iter().map(|(name, reason)| (*name, Reason::Held(*reason))));
        kept
    }

    /// Returns the snapshots that the points of the period need.
    fn needed_bases(&self) -> BTreeSet<Name> {
        let (mut kept, mut has_unreached) = (BTreeSet::new(), false);
        for timeline in &self.timelines.all {
            let (ranges, mut seen) = (timeline.restorable(), BTreeSet::new());
            let range_of = |index: Index| {
                let at = ranges.partition_point(|range| range.last < index);
                (at, ranges.get(at).is_some_and(|range| range.first.index <= index))
            };
            let is_reached = |last: Index| range_of(last) == range_of(last - 1) && range_of(last).1;
            has_unreached |= !timeline.objects.iter().all(|it| is_reached(it.name.last));
            // The first base of a range leads to all its points, and the first of a day shortens the way. Outside the ranges,
            // one that could not be read back may be sound.
            for base in timeline.all_bases() {
                let is_first = seen.insert((range_of(base.summary.index), base.name.id / DAY_NS));
                let is_needed =
                    (is_first && base.name.id >= self.cutoff) || Some(base.name) == self.first_base;
                if is_needed
                    && (self.own_objects.uploads || has_changes_after(timeline, base.record.index))
                {
                    kept.insert(base.name);
                }
            }
        }
        // Without its uploader's note it may be the base of changes that no other reaches. Rotation's notes have no rules.
        let others = self.own_objects.listed.iter().filter(|it| {
            has_unreached
                && it.note.present().is_none_or(|it| it.rules.is_none() && it.history.is_none())
                && Some(it.stored.name) > self.first_base
        });
        kept.extend(others.map(|it| it.stored.name));
        kept
    }

    /// Returns the objects that are known to be old, and precede every base whose later points stay.
    ///
    /// Snapshots that only a rule for hours, days, weeks or months keeps need none, or a monthly one would keep a year of changes.
    fn expired_changes(&self, removed: &[Name]) -> Vec<ChangeName> {
        let OwnObjects { listed, uploads, .. } = self.own_objects;
        let left = || listed.iter().filter(|it| removed.binary_search(&it.stored.name).is_err());
        // Any note may be that of the oldest base.
        let is_unknown = left().any(|it| matches!(it.note, NoteState::Unreadable(_)));
        let first = left().find(|it| Some(it.stored.name) == self.first_base);
        let Some(first) = first.filter(|_| uploads && !is_unknown).map(|it| it.stored) else {
            return Vec::new();
        };
        let counted =
            left().rev().map(|it| it.stored.name).filter(|it| !self.holds.contains_key(it));
        let oldest = counted.take(self.rules.retention.newest.max(1)).fold(first.name, Name::min);
        // For each timeline with a base: up to which index no changes are needed, and whether a base precedes the period.
        let mut needless = BTreeMap::<Uuid, (Index, bool)>::new();
        for (place, name) in left().filter_map(|it| Some((it.place()?, it.stored.name))) {
            let (index, is_old) = needless.entry(place.timeline).or_insert((Index::MAX, false));
            *is_old |= name <= first.name;
            if name >= oldest || self.holds.contains_key(&name) {
                *index = place.record.index.min(*index);
            }
        }
        let mut expired = Vec::new();
        for timeline in &self.timelines.all {
            let (index, is_old) =
                needless.get(&timeline.id).copied().unwrap_or((Index::MAX, false));
            // A base may be missing only for a while, so its changes have their own age, by the store's clock alone.
            let old =
                timeline.objects.iter().filter(|it| is_old || it.modified_at < first.modified_at);
            expired.extend(old.map(|it| it.name).filter(|name| name.last <= index));
        }
        expired.sort_unstable();
        expired
    }
}

fn has_changes_after(timeline: &StoredTimeline, index: Index) -> bool {
    timeline.objects.last().is_some_and(|it| it.name.last > index)
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use jiff::Timestamp;
    use model::history::{Origin, RecordId};
    use rand::rngs::StdRng;
    use rand::seq::IndexedRandom as _;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;
    use crate::stores::StoredSnapshot;
    use crate::{HistoryPlace, Hold, Note, Retention, Summary};

    const HALF_DAY: Duration = Duration::from_nanos(DAY_NS / 2);

    /// Each letter is a snapshot of that timeline, two a day, followed by an object. After the letter,
    /// `/` leaves the object out, `!` holds the snapshot, `~` leaves it unverified, and `?` removes its note.
    fn store(text: &str) -> (Vec<Listed>, Vec<StoredChanges>) {
        let (mut listed, mut objects) = (Vec::new(), Vec::new());
        for (at, word) in (0..).zip(text.split(' ')) {
            let (timeline, index) = (Uuid::from_u128(word.as_bytes()[0].into()), 10 * at + 10);
            let modified_at = UNIX_EPOCH + Duration::from_nanos(at * DAY_NS / 2);
            let name = Name { id: at * DAY_NS / 2, encrypted: false };
            let stored = StoredSnapshot { name, size: 1, modified_at, has_note: true };
            let note = Note {
                summary: Some(Summary { index, ..Summary::default() }),
                history: Some(HistoryPlace {
                    timeline,
                    origin: Origin::Restore,
                    record: RecordId { index, time_ms: 0 },
                }),
                hold: word.ends_with('!').then_some(Hold::Held(HoldReason::OtherCluster)),
                failure: word.ends_with('~').then(String::new),
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            let note = match word.ends_with('?') {
                true => NoteState::Missing,
                false => NoteState::Present(Box::new(note)),
            };
            listed.push(Listed { stored, note });
            let name = ChangeName::new(timeline, index, index + 10);
            objects.extend((!word.ends_with('/')).then_some(StoredChanges {
                name,
                size: 1,
                modified_at,
            }));
        }
        (listed, objects)
    }

    /// Returns the rules that keep some snapshots, and every point of two days.
    fn rules(newest: usize) -> Rules {
        let retention = Retention { newest, ..Retention::default() };
        Rules { retention, interval: HALF_DAY, continuous_retain: Some(4 * HALF_DAY) }
    }

    /// `k` is a kept base, and `x` an expired object.
    #[test]
    fn what_stays_for_two_days() {
        for (text, count, plain, continuous, changes) in [
            ("a a a", 1, "...", "k.k", "..."),
            ("a a a a a a a a a", 1, ".........", "...kk.k.k", "xxx......"),
            ("a a a a a a a a a", 8, ".........", "...kk.k.k", "x........"),
            ("a a a a a a a a a", 0, ".........", "...kk.k.k", "........."),
            // A gap and a timeline each need their first base.
            ("a a a/ a a", 1, ".....", "k.kkk", "....."),
            ("a c c c", 1, "....", "kkk.", "...."),
            ("a a c c c c c c", 1, "........", "..k.k.k.", "xx......"),
            ("a! a c c c c c c", 1, "........", "..k.k.k.", "........"),
            ("a? c c c c d? c c", 1, "........", "..k.kkk.", "xx......"),
            // An unverified base stays where no other leads, and takes the place of none.
            ("a c~ d d", 1, "....", "kkk.", "...."),
            ("a~ a a", 1, "...", "kkk", "..."),
            ("a~ a~ a", 1, "...", "k.k", "..."),
            ("a a a~ a", 1, "....", "k..k", "...."),
            // A base whose note is missing stays for its time, and so do its changes.
            ("a? a", 1, "..", "kk", ".."),
            ("a a? a", 1, "...", "k.k", "..."),
            ("a a a a a a c? c", 1, "........", "..k.k.kk", "xx......"),
            ("a? a a a a a a", 1, ".......", ".kk.k.k", "x......"),
        ] {
            let (listed, objects) = store(text);
            let show = |kept: BTreeSet<Name>| -> String {
                listed
                    .iter()
                    .map(|it| if kept.contains(&it.stored.name) { 'k' } else { '.' })
                    .collect()
            };
            let own_objects =
                OwnObjects { listed: &listed, damaged: &[], objects: &objects, uploads: true };
            let without = OwnObjects { objects: &[], uploads: false, ..own_objects };
            assert_eq!(show(Decision::new(without, rules(count)).needed_bases()), plain, "{text}");
            assert_eq!(
                show(Decision::new(own_objects, rules(count)).needed_bases()),
                continuous,
                "{text}"
            );
            let expired = retain(own_objects, rules(count), &RemovalScope::all()).changes;
            let letter =
                |at| if expired.iter().any(|it| it.after == 10 * at + 10) { 'x' } else { '.' };
            assert_eq!((0..listed.len() as u64).map(letter).collect::<String>(), changes, "{text}");
        }
    }

    #[test]
    fn unverified_snapshots_do_not_replace_the_last_verified_one() {
        let (listed, _) = store("a a a~ a~");
        let own_objects =
            OwnObjects { listed: &listed, damaged: &[], objects: &[], uploads: false };
        let expired = retain(own_objects, rules(1), &RemovalScope::all()).snapshots;
        assert_eq!(expired, [listed[0].stored.name, listed[2].stored.name]);
    }

    #[test]
    fn each_kept_snapshot_has_a_reason() {
        let (listed, objects) = store("a! a a a a a a a a");
        let own_objects =
            OwnObjects { listed: &listed, damaged: &[], objects: &objects, uploads: true };
        let Expired { kept, snapshots, .. } = retain(own_objects, rules(1), &RemovalScope::all());
        let (held, base) = (Reason::Held(HoldReason::OtherCluster), Reason::Base);
        assert_eq!(Vec::from_iter(kept.into_values()), [held, base, base, base, Reason::Newest]);
        assert_eq!(snapshots.len(), 4);
    }

    #[test]
    fn every_point_of_the_period_stays_within_reach() {
        for seed in 0..2000 {
            let (mut rng, mut timeline) = (StdRng::seed_from_u64(seed), b'c');
            let words = Vec::from_iter((0..rng.random_range(2..14)).map(|_| {
                timeline += u8::from(rng.random_bool(0.2));
                let mark = ["", "", "", "", "/", "!", "~", "?"].choose(&mut rng).unwrap();
                format!("{}{mark}", char::from(timeline))
            }));
            // The newest one has its note. A missing note may come back.
            let text = format!("{} {}", words.join(" "), char::from(timeline));
            let (listed, objects) = store(&text);
            let own_objects =
                OwnObjects { listed: &listed, damaged: &[], objects: &objects, uploads: true };
            let expired = retain(own_objects, rules(rng.random_range(1..4)), &RemovalScope::all());
            let points = |expired: &Expired| {
                let (mut listed, mut objects) = store(&text);
                listed.retain(|it| !expired.snapshots.contains(&it.stored.name));
                objects.retain(|it| !expired.changes.contains(&it.name));
                let verified = listed
                    .iter()
                    .filter(|it| it.note.present().is_some_and(|it| it.failure.is_none()));
                let mut points = BTreeSet::new();
                for HistoryPlace { timeline, record, .. } in verified.filter_map(Listed::place) {
                    let next = |index: &Index| {
                        objects
                            .iter()
                            .find(|it| (it.name.timeline, it.name.after) == (timeline, *index))
                            .map(|it| it.name.last)
                    };
                    points.extend(
                        std::iter::successors(Some(record.index), next).map(|it| (it, timeline)),
                    );
                }
                // The period has the last five snapshots. A point before its first one needs the changes up to there.
                points.split_off(&(10 * (words.len() as Index).saturating_sub(3) + 1, Uuid::nil()))
            };
            assert_eq!(points(&expired), points(&Expired::default()), "{seed}: {text}");
        }
    }
}
