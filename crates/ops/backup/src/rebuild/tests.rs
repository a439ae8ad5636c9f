use std::time::SystemTime;

use model::Index;
use model::backup::Settings;
use model::history::{Origin, RecordId, TimelineEnd};
use uuid::Uuid;

use super::plan::later_states;
use super::*;
use crate::history::{At, ChangeName, Changes, Timelines};
use crate::stores::{StoredChanges, StoredSnapshot};
use crate::{
    Branch, HistoryPlace, Listed, Name, Note, NoteState, OwnerRecord, StoreMetadata, Summary,
};

const LOST: Uuid = Uuid::from_u128(0xa << 124);
const FOREIGN: Uuid = Uuid::from_u128(0xb << 124);

/// Returns a snapshot of a timeline that is encrypted to one key.
fn base(timeline: Uuid, index: Index, key: &str) -> Listed {
    let name = Name { id: 1_700_000_000_000_000_000 + index, encrypted: true };
    let stored =
        StoredSnapshot { name, size: 1, modified_at: SystemTime::UNIX_EPOCH, has_note: true };
    let record = RecordId { index, time_ms: index };
    let note = Note {
        summary: Some(Summary { index, ..Summary::default() }),
        failure: None,
        history: Some(HistoryPlace { timeline, origin: Origin::Bootstrap, record }),
        generation: Some(Branch::Generation(timeline.as_fields().0)),
        recipients: vec![key.to_owned()],
        follows: Some(Vec::new()),
        ..Note::unverified(&stored, jiff::Timestamp::UNIX_EPOCH)
    };
    Listed { stored, note: NoteState::Present(Box::new(note)) }
}

/// Returns a store with snapshots at these indexes, and an object for each range.
fn store(timeline: Uuid, bases: &[Index], changes: &[(Index, Index)]) -> Timelines {
    let object = |&(after, last): &(Index, Index)| StoredChanges {
        name: ChangeName::new(timeline, after, last),
        size: 1,
        modified_at: SystemTime::UNIX_EPOCH,
    };
    let bases = Vec::from_iter(bases.iter().map(|it| base(timeline, *it, "key")));
    let changes = Changes { objects: changes.iter().map(object).collect(), ..Changes::default() };
    StoreMetadata::of(bases, OwnerRecord::default()).timelines(&changes)
}

fn plan(stores: &[&Timelines], at: At, timeline: Option<&str>) -> Option<Plan> {
    Plan::new(stores, &Wish { at, timeline: timeline.map(str::to_owned) }).ok()
}

#[test]
fn a_stale_store_gives_only_the_points_that_an_operator_chooses() {
    let (stale, whole) = (store(LOST, &[10], &[(10, 20)]), store(LOST, &[10], &[(10, 30)]));
    let (foreign, empty) = (store(FOREIGN, &[5], &[(5, 90)]), Timelines::default());
    for (stores, at, timeline, expected) in [
        (vec![&stale, &whole], At::Latest, None, Some(vec![1])),
        (vec![&whole, &empty, &stale, &whole], At::Latest, None, Some(vec![0, 3])),
        (vec![&stale, &whole, &foreign], At::Latest, Some("a"), Some(vec![1])),
        (vec![&stale, &foreign, &whole], At::Index(25), None, Some(vec![0, 2])),
        (vec![&stale, &foreign], At::Index(25), Some("b"), Some(vec![1])),
        (vec![&whole, &foreign], At::Latest, None, None),
        (vec![&empty], At::Index(25), None, Some(vec![0])),
    ] {
        let found = plan(&stores, at, timeline);
        let found = found.map(|it| Vec::from_iter(it.steps.iter().map(|step| step.store)));
        assert_eq!(found, expected, "{at:?} {timeline:?}");
    }
}

#[test]
fn a_copy_without_its_changes_is_not_complete() {
    let whole = store(LOST, &[10, 20], &[(10, 20)]);
    for (bases, changes, expected) in [
        (&[10, 20][..], &[][..], Some(20)),
        (&[10], &[], Some(10)),
        (&[5, 10, 20], &[(5, 10)], Some(20)),
        (&[10, 20], &[(10, 20)], None),
        (&[10, 20], &[(20, 21)], None),
        (&[10], &[(10, 11)], None),
    ] {
        let copy = store(LOST, bases, changes);
        for timeline in [None, Some("a")] {
            let found = plan(&[&copy], At::Latest, timeline).unwrap().incomplete;
            assert_eq!(found.map(|it| it.index), expected, "{bases:?} {changes:?}");
        }
        assert_eq!(plan(&[&copy, &whole], At::Latest, None).unwrap().incomplete, None);
    }
}

#[test]
fn a_timeline_that_has_just_begun_lacks_no_changes() {
    let mut restored = store(FOREIGN, &[30], &[]);
    assert!(missing_changes(&restored).unwrap().contains("after index 30 may be missing"));
    restored.all.splice(..0, store(LOST, &[10], &[(10, 20)]).all);
    let plan = plan(&[&restored], At::Latest, Some("b")).unwrap();
    assert_eq!(plan.incomplete, None);
}

#[test]
fn the_newest_authority_is_sought_in_the_furthest_store_first() {
    let (stale, whole) = (store(LOST, &[10], &[(10, 20)]), store(LOST, &[10, 25], &[(10, 30)]));
    let searches = later_states(&[&stale, &whole], Some(TimelineEnd { timeline: LOST, index: 15 }));
    let steps = searches.iter().flat_map(|it| &it.steps).map(|it| (it.store, it.wish.at));
    assert_eq!(Vec::from_iter(steps), [(1, At::Latest), (1, At::Index(24)), (0, At::Latest)]);
}

#[test]
fn a_key_is_retired_by_the_writes_that_a_state_lacks() {
    let mut history = KeyHistory::default();
    history.learn(&[base(LOST, 10, "leaked")]);
    let retired = |history: &KeyHistory, index, own| {
        history.retired_after(&[TimelineEnd { timeline: LOST, index }], own)
    };
    history.learn(&[base(FOREIGN, 5, "leaked"), base(FOREIGN, 50, "other")]);
    assert_eq!(retired(&history, 20, None), [""; 0]);
    // The store that returns has only the later snapshot.
    history.learn(&[base(LOST, 30, "new")]);
    assert_eq!(retired(&history, 20, None), ["leaked"]);
    // An operator who knew of the change has chosen the keys since.
    assert_eq!(retired(&history, 30, None), [""; 0]);
    assert_eq!(retired(&history, 20, Some(Branch::Generation(LOST.as_fields().0))), [""; 0]);
}

#[test]
fn a_rebuilt_cluster_inherits_no_recipient_that_a_store_knows_to_be_retired() {
    let settings = |keys: &str| {
        let recipients = keys.split_whitespace().map(str::to_owned).collect();
        Some(Settings { recipients, ..Settings::default() })
    };
    let mut keys = KeyHistory::default();
    keys.learn(&[base(LOST, 10, "leaked")]);
    keys.learn(&[base(LOST, 30, "new")]);

    assert_eq!(Inheritance::of_latest(settings("new"), &keys).retired, ["leaked"]);
    assert_eq!(Inheritance::of_latest(settings(""), &keys).retired, [""; 0]);

    // The recipients and the index of the newest state that can be built, and the recipients that are inherited.
    for (newest, index, inherited) in [
        (settings("new"), 30, "new"),
        (settings("leaked spare"), 20, "spare"),
        (None, 20, ""),
        // The operator has gone back to that key since.
        (settings("leaked"), 40, "leaked"),
    ] {
        let followed = [TimelineEnd { timeline: LOST, index }];
        let found = Inheritance::of_earlier_point(settings("leaked"), newest, &followed, &keys);
        assert_eq!(found.newest, settings(inherited), "at index {index}");
    }
}
