//! Decides which bases rotation keeps for the changes, and which changes expire.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::Index;
use model::history::Origin;
use uuid::Uuid;

use super::NewBase;
use backup::cutoff;
use backup::history::{ChangeName, StoredTimeline, Timelines};
use backup::stores::StoredChanges;
use backup::{HistoryPlace, Hold, Listed, Name, NoteState, Retention, find_holds};

const DAY_NS: u64 = 24 * 60 * 60 * 1_000_000_000;

fn place(snapshot: &Listed) -> Option<HistoryPlace> {
    snapshot.note.present()?.history
}

/// Returns the newest verified base before the cutoff, from which its point is restored. Held ones may be of another cluster.
fn base_before(timelines: &Timelines, listed: &[Listed], cutoff: u64) -> Option<Name> {
    let holds = find_holds(listed);
    let names = timelines.all.iter().flat_map(|timeline| &timeline.bases).map(|base| base.name);
    names.filter(|name| name.id < cutoff && !holds.contains_key(name)).max()
}

/// Returns whether a timeline has changes to which no verified base leads.
fn lacks_a_base(timeline: &StoredTimeline) -> bool {
    let ranges = timeline.restorable();
    timeline.objects.iter().any(|object| {
        let range = ranges.partition_point(|range| range.last < object.name.last);
        ranges.get(range).is_none_or(|range| range.first.index >= object.name.last)
    })
}

/// Returns the snapshots that stay whatever the retention rules say. `listed` ends with the new snapshot.
///
/// `continuous` has `continuous.retain` and the store's objects, if the agent uploads changes.
pub(crate) fn kept_bases(
    listed: &[Listed],
    continuous: Option<(Duration, &[StoredChanges])>,
) -> BTreeSet<Name> {
    let mut kept = BTreeSet::new();
    let Some(current) = listed.last().map(place) else {
        return kept;
    };
    // The cluster may be the empty replacement of one that was lost.
    if let Some(current) = current.filter(|current| current.origin == Origin::Bootstrap) {
        let others = listed.iter().filter(|snapshot| {
            place(snapshot).is_some_and(|place| place.timeline != current.timeline)
                && snapshot.note.present().is_some_and(|note| note.hold != Some(Hold::Released))
        });
        kept.extend(others.map(|snapshot| snapshot.stored.name));
    }
    let Some((retain, objects)) = continuous else {
        return kept;
    };
    let (timelines, cutoff) = (Timelines::new(listed, objects), cutoff(listed, retain));
    let by_age = base_before(&timelines, listed, cutoff);
    kept.extend(by_age);
    if timelines.all.iter().any(lacks_a_base) {
        // Any snapshot without its uploader's note may be that base. A note that rotation has written has no rules.
        let is_unknown = |it: &&Listed| {
            it.note.present().is_none_or(|note| note.history.is_none() && note.rules.is_none())
        };
        let unknown = listed.iter().filter(is_unknown).map(|it| it.stored.name);
        kept.extend(unknown.filter(|name| Some(*name) > by_age));
    }
    for timeline in &timelines.all {
        // The first of each day stays the same while the day goes on. A gap starts another range.
        let (ranges, mut seen) = (timeline.restorable(), BTreeSet::new());
        for base in timeline.all_bases() {
            let range = ranges.partition_point(|range| range.last < base.summary.index);
            // One that could not be read back may be sound, and the only way to the points outside the ranges.
            let is_inside =
                ranges.get(range).is_some_and(|it| it.first.index <= base.summary.index);
            if seen.insert((range, is_inside, base.name.id / DAY_NS)) && base.name.id >= cutoff {
                kept.insert(base.name);
            }
        }
    }
    kept
}

/// Returns the objects that are known to be old and precede the oldest base that needs them, sorted.
///
/// Snapshots that only a rule for hours, days, weeks or months keeps need none, or a monthly one would keep a year of changes.
pub(crate) fn expired_changes(
    listed: &[Listed],
    objects: &[StoredChanges],
    newest: NewBase,
    retention: Retention,
    retain: Duration,
) -> Vec<ChangeName> {
    // Any note may be that of the oldest base.
    let is_unknown = |snapshot: &Listed| matches!(snapshot.note, NoteState::Unreadable(_));
    if retention.keeps_all() || listed.iter().any(is_unknown) {
        return Vec::new();
    }
    let (holds, cutoff) = (find_holds(listed), cutoff(listed, retain));
    let by_age = base_before(&Timelines::new(listed, &[]), listed, cutoff);
    let names = listed.iter().rev().map(|snapshot| snapshot.stored.name);
    let by_count =
        names.filter(|name| !holds.contains_key(name)).take(retention.newest.max(1)).min();
    let oldest = by_age.min(by_count);
    // Times of the store are compared only with each other.
    let expired_at =
        listed.iter().find(|it| Some(it.stored.name) == by_age).map(|it| it.stored.modified_at);
    // For each timeline with a base, the index up to which no changes are needed.
    let mut needless = BTreeMap::<Uuid, Index>::new();
    for snapshot in listed {
        let (Some(place), name) = (place(snapshot), snapshot.stored.name) else { continue };
        let index = needless.entry(place.timeline).or_insert(Index::MAX);
        if Some(name) >= oldest || holds.contains_key(&name) {
            *index = place.record.index.min(*index);
        }
    }
    // A base may be missing only for a while, so its absence doesn't make its changes old.
    let old_bases = listed.iter().filter(|it| Some(it.stored.name) <= by_age).filter_map(place);
    let has_old_base = BTreeSet::from_iter(old_bases.map(|place| place.timeline));
    let has_expired = |object: &&StoredChanges| {
        let is_old =
            has_old_base.contains(&object.name.timeline) || Some(object.modified_at) < expired_at;
        let is_current = object.name.timeline == newest.place.timeline;
        match needless.get(&object.name.timeline) {
            _ if !is_current && newest.place.origin == Origin::Bootstrap => false,
            Some(index) => is_old && object.name.last <= *index,
            // The notes may be lost, or newer than the listing.
            None => !is_current && is_old,
        }
    };
    let expired = objects.iter().filter(has_expired).map(|object| object.name);
    Vec::from_iter(BTreeSet::from_iter(expired))
}

#[cfg(test)]
mod tests {
    use std::time::UNIX_EPOCH;

    use jiff::Timestamp;
    use model::history::RecordId;

    use super::*;
    use backup::stores::StoredSnapshot;
    use backup::{HoldReason, Note, Summary};

    const HALF_DAY: Duration = Duration::from_nanos(DAY_NS / 2);

    /// Each letter is a snapshot of that timeline, two a day, followed by an object. `b` began at a bootstrap. After the letter,
    /// `/` leaves the object out, `!` holds the snapshot, `+` releases it, `~` leaves it unverified, and `?` removes its note.
    fn store(text: &str) -> (Vec<Listed>, Vec<StoredChanges>) {
        let (mut listed, mut objects) = (Vec::new(), Vec::new());
        for (at, word) in (0..).zip(text.split(' ')) {
            let (timeline, index) = (Uuid::from_u128(word.as_bytes()[0].into()), 10 * at + 10);
            let modified_at = UNIX_EPOCH + Duration::from_nanos(at * DAY_NS / 2);
            let name = Name { id: at * DAY_NS / 2, encrypted: false };
            let stored = StoredSnapshot { name, size: 1, modified_at, has_note: true };
            let origin = if word.starts_with('b') { Origin::Bootstrap } else { Origin::Restore };
            let note = Note {
                summary: Some(Summary { index, ..Summary::default() }),
                history: Some(HistoryPlace {
                    timeline,
                    origin,
                    record: RecordId { index, time_ms: 0 },
                }),
                hold: (word.ends_with('!').then_some(Hold::Held(HoldReason::OtherCluster)))
                    .or(word.ends_with('+').then_some(Hold::Released)),
                failure: word.ends_with('~').then(String::new),
                ..Note::unverified(&stored, Timestamp::UNIX_EPOCH)
            };
            let note = match word.ends_with('?') {
                true => NoteState::Missing,
                false => NoteState::Present(Box::new(note)),
            };
            listed.push(Listed { stored, note });
            let name = ChangeName { timeline, after: index, last: index + 10, encrypted: false };
            objects.extend((!word.ends_with('/')).then_some(StoredChanges {
                name,
                size: 1,
                modified_at,
            }));
        }
        (listed, objects)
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
            // A rebuilt cluster.
            ("a a+ b b b b b b b", 1, "k........", "k..kk.k.k", "..x......"),
        ] {
            let ((listed, objects), retain) = (store(text), 4 * HALF_DAY);
            let show = |kept: BTreeSet<Name>| -> String {
                listed
                    .iter()
                    .map(|it| if kept.contains(&it.stored.name) { 'k' } else { '.' })
                    .collect()
            };
            assert_eq!(show(kept_bases(&listed, None)), plain, "{text}");
            assert_eq!(show(kept_bases(&listed, Some((retain, &objects)))), continuous, "{text}");
            let last = listed.last().unwrap();
            let (place, id) = (place(last).unwrap(), last.stored.name.id);
            let newest = NewBase { place, index: place.record.index, id, is_verified: true };
            let retention = Retention { newest: count, ..Retention::default() };
            let expired = expired_changes(&listed, &objects, newest, retention, retain);
            let letter =
                |at| if expired.iter().any(|it| it.after == 10 * at + 10) { 'x' } else { '.' };
            assert_eq!((0..listed.len() as u64).map(letter).collect::<String>(), changes, "{text}");
        }
    }
}
