//! Tests of the rules on stores that are written as a line of letters.

use std::collections::BTreeSet;

use jiff::Timestamp;
use model::Index;
use model::history::{Origin, RecordId};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use uuid::Uuid;

use super::needs::DAY_NS;
use super::*;
use crate::stores::StoredChanges;
use crate::{HistoryPlace, Note, Retention, Summary};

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

fn plan(own: OwnObjects<'_>, rules: Rules) -> Rotation {
    let policy = Policy { rules, rotator: Rotator::Servers, gets_changes: own.gets_changes };
    Rotation::of_own(own, policy, &RemovalScope::all())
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
            listed.iter().map(|it| if kept.contains(&it.stored.name) { 'k' } else { '.' }).collect()
        };
        let own_objects =
            OwnObjects { listed: &listed, damaged: &[], changes: &objects, gets_changes: true };
        let without = OwnObjects { changes: &[], gets_changes: false, ..own_objects };
        assert_eq!(show(Needs::new(without, rules(count)).needed_bases()), plain, "{text}");
        assert_eq!(
            show(Needs::new(own_objects, rules(count)).needed_bases()),
            continuous,
            "{text}"
        );
        let expired = plan(own_objects, rules(count)).expired_changes;
        let letter = |at| if expired.iter().any(|it| it.after == 10 * at + 10) { 'x' } else { '.' };
        assert_eq!((0..listed.len() as u64).map(letter).collect::<String>(), changes, "{text}");
    }
}

#[test]
fn unverified_snapshots_do_not_replace_the_last_verified_one() {
    let (listed, _) = store("a a a~ a~");
    let own_objects =
        OwnObjects { listed: &listed, damaged: &[], changes: &[], gets_changes: false };
    let expired = plan(own_objects, rules(1)).expired_snapshots;
    assert_eq!(expired, [listed[0].stored.name, listed[2].stored.name]);
}

#[test]
fn each_kept_snapshot_has_a_reason() {
    let (listed, objects) = store("a! a a a a a a a a");
    let own_objects =
        OwnObjects { listed: &listed, damaged: &[], changes: &objects, gets_changes: true };
    let Rotation { kept, expired_snapshots, .. } = plan(own_objects, rules(1));
    let (held, base) = (Reason::Held(HoldReason::OtherCluster), Reason::Base);
    assert_eq!(Vec::from_iter(kept.into_values()), [held, base, base, base, Reason::Newest]);
    assert_eq!(expired_snapshots.len(), 4);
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
            OwnObjects { listed: &listed, damaged: &[], changes: &objects, gets_changes: true };
        let rotation = plan(own_objects, rules(rng.random_range(1..4)));
        let points = |rotation: &Rotation| {
            let (mut listed, mut objects) = store(&text);
            listed.retain(|it| !rotation.expired_snapshots.contains(&it.stored.name));
            objects.retain(|it| !rotation.expired_changes.contains(&it.name));
            let verified =
                listed.iter().filter(|it| it.note.present().is_some_and(|it| it.failure.is_none()));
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
        assert_eq!(points(&rotation), points(&Rotation::default()), "{seed}: {text}");
    }
}
