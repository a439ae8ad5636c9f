//! States that are built from continuous backups, sound and damaged.

mod errors;
mod files;
mod owner;
mod verify;
mod versioned_bucket;
mod versions;
mod world;

use std::fs;
use std::ops::ControlFlow;

use backup::history::{
    self, At, BuildError, ChangeName, ChangeReader, ChangeWriter, ObjectError, Query,
};
use model::history::{ChangeFilter, Gap, Image, Kind, Origin, RowChange, ShownImage, Slot};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use snapshots::seal::Identities;

use world::{Backup, History};

#[track_caller]
fn assert_refused(outcome: Result<u64, String>, parts: &[&str]) {
    let message = outcome.unwrap_err();
    assert!(parts.iter().all(|part| message.contains(part)), "{message}");
}

fn flip(path: std::path::PathBuf, share: f64) {
    let mut bytes = fs::read(&path).unwrap();
    let at = (0..bytes.len()).find(|at| (at + 1) as f64 >= share * bytes.len() as f64);
    if let Some(at) = at {
        bytes[at] ^= 0x10;
    }
    fs::write(path, bytes).unwrap();
}

/// A deposed leader has uploaded many small objects, while its successor has stored those records and later ones in one.
#[tokio::test]
async fn a_long_object_is_listed_however_many_begin_after_it() {
    let (history, backup) = (History::new(1, 1, 1_200), Backup::new());
    backup.base(&history, 0);
    backup.base(&history, 1_190);
    for record in 1..1_180 {
        let records = &history.records[record - 1..=record];
        let name = ChangeName::new(records[0].timeline, records[0].index, records[1].index);
        let path = backup.path(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, "").unwrap();
    }
    backup.object(&history, 1_100..1_200);
    let timelines = history::Timelines::read_recent(&backup.store()).await.unwrap();
    assert_eq!(timelines.all[0].last_index(), 12_000);
}

#[test]
fn an_object_is_read_back_and_any_damage_is_noticed() {
    let identities = Identities::generate();
    for recipients in [Vec::new(), identities.recipients()] {
        let encrypted = !recipients.is_empty();
        let name = ChangeName { encrypted, ..ChangeName::new(uuid::Uuid::from_u128(1), 1, 2) };
        let write = |pieces: &[&[u8]]| {
            let mut writer = ChangeWriter::new(name, &recipients).unwrap();
            let mut bytes: Vec<u8> =
                pieces.iter().flat_map(|it| writer.write(it).unwrap()).collect();
            bytes.extend(writer.finish().unwrap());
            bytes
        };
        let read = |name, bytes: &[u8]| {
            let mut reader = ChangeReader::new(name, bytes, Some(&identities))?;
            std::iter::from_fn(|| reader.next_block().transpose()).collect::<Result<Vec<_>, _>>()
        };
        let large = vec![7; 1 << 20];
        assert!(read(name, &write(&[&large, b"a", b"b"])).unwrap() == [large, b"ab".to_vec()]);
        let bytes = write(&[b"records"]);
        let renamed = read(ChangeName { last: 3, ..name }, &bytes);
        std::assert_matches!(renamed, Err(ObjectError::Renamed(inside)) if inside == name);
        read(name, &[&bytes[..], b"x"].concat()).unwrap_err();
        for at in 0..bytes.len() {
            read(name, &bytes[..at]).unwrap_err();
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            read(name, &damaged).unwrap_err();
        }
    }
}

#[tokio::test]
async fn every_index_and_time_is_built_across_overlaps() {
    let (history, mut backup) = (History::new(1, 1, 12), Backup::new());
    backup.identities = Some(Identities::generate());
    for at in [1, 6] {
        backup.base(&history, at);
    }
    for records in [0..3, 3..4, 3..8, 5..9, 9..12] {
        backup.object(&history, records);
    }
    for index in (20..=120).filter(|index| matches!(index % 10, 0 | 1 | 9)) {
        assert_eq!(backup.build(&history, At::Index(index)).await, Ok(index));
        assert_eq!(backup.build(&history, At::Time(index * 1000)).await, Ok(index / 10 * 10));
    }
    assert_eq!(backup.build(&history, At::Latest).await, Ok(120));
    for at in [At::Index(19), At::Time(19_999)] {
        assert_refused(backup.build(&history, at).await, &["index 20 (1970-01-01T00:00:20Z)"]);
    }
    for at in [At::Index(121), At::Time(120_001)] {
        assert_refused(backup.build(&history, at).await, &["beyond the end", "index 120 ("]);
    }
    backup.identities = None;
    assert_refused(backup.build(&history, At::Latest).await, &["-identity"]);
    // A later base proves that nothing has changed until it was taken.
    backup.base(&history, 11);
    backup.identities = None;
    fs::remove_dir_all(backup.path("changes")).unwrap();
    assert_eq!(backup.build(&history, At::Time(121_000)).await, Ok(120));
    assert_refused(backup.build(&history, At::Time(123_000)).await, &["index 122 ("]);
}

#[tokio::test]
async fn a_gap_is_named_with_the_nearest_points() {
    let (history, backup) = (History::new(1, 2, 12), Backup::new());
    for at in [0, 8] {
        backup.base(&history, at);
    }
    for records in [1..3, 5..9, 10..12] {
        backup.object(&history, records);
    }
    let timeline = &backup.timelines().await.all[0];
    assert_eq!(timeline.gaps(), [Gap { from: 31, to: 50 }, Gap { from: 93, to: 100 }]);
    let ranges: Vec<_> = timeline.restorable().iter().map(|it| (it.first.index, it.last)).collect();
    assert_eq!(ranges, [(10, 30), (90, 92)]);
    assert_eq!(
        backup.build(&history, At::Index(70)).await.unwrap_err(),
        "timeline 00000001 has a gap from index 31 to 50: no object has these changes. The nearest restorable \
         points are index 30 (1970-01-01T00:00:30Z) and index 90 (1970-01-01T00:01:30Z)"
    );
    assert_refused(backup.build(&history, At::Time(35_000)).await, &["31 to 50"]);
    assert_refused(backup.build(&history, At::Latest).await, &["93 to 100", "is index 92 ("]);
}

#[tokio::test]
async fn what_is_damaged_is_replaced_by_what_covers_it() {
    let (history, backup) = (History::new(1, 3, 8), Backup::new());
    let bases = [0, 3, 5, 7].map(|at| backup.base(&history, at));
    let objects = [1..8, 1..4, 4..8].map(|records| backup.object(&history, records));
    flip(backup.path(objects[0]), 0.5);
    flip(backup.path(bases[3]), 0.5);
    fs::copy(backup.path(bases[0]), backup.path(bases[2])).unwrap();
    fs::remove_file(backup.path(format!("{}.json", bases[1]))).unwrap();
    let (built, warnings) = backup.build_in(None, At::Latest).await;
    let built = built.unwrap();
    history.assert_has(&built);
    assert_eq!((built.point.index, warnings.len()), (82, 3), "{warnings:?}");
    // The newest base has the state of second 80. A later rebuild begins above an earlier one.
    for (now_ms, index) in [(0, 1_000_082), (80_000, 1_000_082), (90_000, 2_000_082)] {
        let mut snapshot = Vec::new();
        built.write_for_restore(now_ms, &mut snapshot).unwrap();
        assert_eq!(snapshots::verify_restore(&snapshot[..]).unwrap().meta.index, index);
    }
}

#[tokio::test]
async fn a_point_behind_a_fork_is_built_from_the_history_that_has_it() {
    // The histories share four records. The fifth has another time in each, and only one has a sixth.
    let lost = History::new(1, 11, 6);
    let recovered = History::with_times(1, 11, [10_000, 20_000, 30_000, 40_000, 45_000]);
    // Without marks, the second case shows only in the records, and costs another replay.
    for (has_marks, shared, replays) in [(true, 4, 0), (true, 5, 0), (false, 4, 0), (false, 5, 1)] {
        let mut backup = Backup::new();
        backup.has_marks = has_marks;
        backup.base(&lost, 0);
        for records in [1..3, 3..shared, shared..6] {
            backup.object(&lost, records);
        }
        backup.object(&recovered, 1..5);
        for at in [At::Index(60), At::Time(60_000), At::Latest] {
            let (built, warnings) = backup.build_in(None, at).await;
            let built = built.unwrap();
            lost.assert_has(&built);
            assert_eq!((built.point.index, warnings.len()), (60, replays), "{warnings:?}");
        }
        assert_eq!(backup.build(&recovered, At::Index(50)).await, Ok(50));

        // The other history has only the shared records.
        fs::remove_file(backup.path(backup.object(&lost, 3..shared))).unwrap();
        match backup.build(&lost, At::Latest).await {
            built if shared == 4 => assert_eq!(built, Ok(60)),
            built => assert_refused(built, &["another history", "index 50 ("]),
        }
    }
}

#[tokio::test]
async fn older_objects_are_listed_only_for_the_points_that_need_them() {
    let (history, backup) = (History::new(1, 9, 1_300), Backup::new());
    let [_, newest] = [0, 1_290].map(|at| backup.base(&history, at));
    for at in 1..1_300 {
        backup.object(&history, at..at + 1);
    }
    let listed = history::Timelines::read_recent(&backup.store()).await.unwrap();
    let has = |index| listed.all[0].objects.iter().any(|it| it.name.last == index);
    assert!(listed.all[0].is_partial && has(13_000) && !has(11_000));
    flip(backup.path(newest), 0.5);
    for (at, index) in [(At::Latest, 13_000), (At::Index(11_000), 11_000)] {
        let build = backup
            .read(&listed, None, async |source, report| history::build(source, at, report).await);
        let built = build.await.0.unwrap();
        history.assert_has(&built);
        assert_eq!(built.point.index, index);
    }
}

#[tokio::test]
async fn latest_is_not_guessed_behind_a_note_that_cannot_be_read() {
    let (old, new, backup) = (History::new(1, 1, 2), History::new(2, 2, 4), Backup::new());
    backup.base(&old, 1);
    let note = backup.path(format!("{}.json", backup.base(&new, 3)));
    fs::write(note, vec![b' '; backup::stores::NOTE_SIZE_MAX + 1]).unwrap();
    assert_refused(backup.build(&old, At::Latest).await, &["can't be read", "-timeline=ID"]);
}

#[tokio::test]
async fn objects_that_are_merged_meanwhile_are_found() {
    let (history, backup) = (History::new(1, 4, 6), Backup::new());
    backup.base(&history, 0);
    let small = [1..3, 3..6].map(|records| backup.object(&history, records));
    let listed = backup.timelines().await;
    backup.object(&history, 1..6);
    fs::remove_file(backup.path(small[1])).unwrap();
    let built = backup.read(&listed, None, async |source, report| {
        history::build(source, At::Latest, report).await
    });
    let (built, warnings) = built.await;
    history.assert_has(&built.unwrap());
    assert!(warnings.is_empty(), "{warnings:?}");
}

#[tokio::test]
async fn a_time_across_which_a_clock_went_backwards_names_both_candidates() {
    let times = [10, 20, 30, 40, 25, 28, 50, 60].map(|seconds| seconds * 1000);
    let history = History::with_times(1, 5, times);
    for bases in [&[0][..], &[0, 3, 4], &[0, 6]] {
        let backup = Backup::new();
        for at in bases {
            backup.base(&history, *at);
        }
        backup.object(&history, 1..8);
        let refused = backup.build(&history, At::Time(29_000)).await;
        assert_refused(refused, &["backwards", "index 20 (", "index 60 ("]);
        assert_eq!(backup.build(&history, At::Time(24_000)).await, Ok(20));
        assert_eq!(backup.build(&history, At::Time(45_000)).await, Ok(60));
    }
}

#[tokio::test]
async fn the_user_chooses_where_timelines_compete() {
    let backup = Backup::new();
    let old = History::new(0xa100_0000, 6, 6);
    let mut new = History::with_times(0xa200_0000, 7, (1..=9).map(|n| 100_000 + n * 10_000));
    for (history, at) in [(&old, 0), (&new, 4)] {
        backup.base(history, at);
        backup.object(history, at + 1..history.records.len());
    }
    assert_eq!(backup.build(&new, At::Latest).await, Ok(90));
    assert_eq!(backup.build(&new, At::Time(165_000)).await, Ok(60));
    assert_eq!(backup.build(&old, At::Time(55_000)).await, Ok(50));
    assert_eq!(backup.build(&old, At::Index(40)).await, Ok(40));
    assert_refused(backup.build(&old, At::Index(55)).await, &["-timeline=ID"]);
    old.assert_has(&backup.build_in(Some("A1"), At::Index(55)).await.0.unwrap());
    let refusal = async |prefix| backup.build_in(Some(prefix), At::Latest).await.0.unwrap_err();
    std::assert_matches!(refusal("a").await, BuildError::SeveralTimelines);
    std::assert_matches!(refusal("b").await, BuildError::UnknownTimeline(_));
    new.origin = Origin::Bootstrap;
    backup.base(&new, 4);
    assert_refused(
        backup.build(&new, At::Latest).await,
        &["add -timeline=a1000000", "add -timeline=a2000000"],
    );
}

#[tokio::test]
async fn a_head_has_a_count_of_keys_only_if_a_snapshot_ends_at_its_last_write() {
    let (history, backup) = (History::new(1, 6, 6), Backup::new());
    let keys = async || history::Head::of(&backup.timelines().await.all[0], 0).keys;
    let count = |at: usize| {
        let name = backup.base(&history, at);
        backup.edit_note(name, |note| {
            note.summary.as_mut().unwrap().counts.insert("keys".to_owned(), 50 + at as u64);
        });
    };
    count(1);
    assert_eq!(keys().await, Some(51));
    backup.object(&history, 2..5);
    assert_eq!(keys().await, None);
    count(4);
    assert_eq!(keys().await, Some(54));
}

#[tokio::test]
async fn a_timeline_without_a_base_hides_the_others_unless_it_is_known_to_be_earlier() {
    // The base has the index 52. The timeline that the owner record names, and the record in the other's object.
    for (named, at, is_base_later) in
        [(None, 1, false), (Some(1), 1, true), (Some(1), 7, false), (Some(2), 1, false)]
    {
        let (based, bare, backup) = (History::new(1, 6, 9), History::new(2, 7, 9), Backup::new());
        backup.base(&based, 4);
        backup.object(&bare, at..at + 1);
        if let Some(named) = named {
            let timeline = uuid::Uuid::from_u128(named << 96);
            let branch = format!(
                r#"{{"Generation": "unnamed", "Timeline": "{timeline}", "Recipients": []}}"#
            );
            let record = format!(
                r#"{{"Version": 1, "Snapshot": "1", "HighestIndex": 52, "Branches": [{branch}]}}"#
            );
            fs::write(backup.path(backup::RecordName { number: 1, random: 0 }), record).unwrap();
        }
        match backup.build(&based, At::Latest).await {
            built if is_base_later => assert_eq!(built, Ok(52)),
            built => assert_refused(built, &["no snapshot", "choose a timeline"]),
        }
    }
}

#[tokio::test]
async fn a_conflict_outlasts_more_snapshots_than_a_reader_takes_at_first() {
    let (backup, lost, other) = (Backup::new(), History::new(1, 1, 1), History::new(2, 2, 120));
    let save =
        |history, at| backup.edit_note(backup.base(history, at), |it| it.follows = Some(vec![]));
    let latest = async || {
        let timelines = history::Timelines::read_recent(&backup.store()).await.unwrap();
        (timelines.choose(At::Latest).ok().map(|it| it.id), timelines.is_partial)
    };
    let choose = async |timeline| {
        let metadata =
            backup::StoreMetadata::read(&backup.store(), backup::Depth::All).await.unwrap();
        metadata.choose(&backup.store(), timeline, 0).await.unwrap();
    };
    save(&lost, 0);
    (1..120).for_each(|at| save(&other, at));
    assert_eq!(latest().await, (None, false));
    // That records the heads, as any writer does.
    choose(None).await;
    assert_eq!(latest().await, (None, false));
    let (kept, given_up) = (other.records[0].timeline, lost.records[0].timeline);
    choose(Some(kept)).await;
    assert_eq!(latest().await, (Some(kept), true));
    choose(Some(given_up)).await;
    assert_eq!(latest().await, (Some(given_up), false));
}

#[tokio::test]
async fn a_restore_follows_the_heads_of_all_stores_and_latest_names_what_it_has_left() {
    let (near, far) = (Backup::new(), Backup::new());
    let (lost, mut rebuilt) = (History::new(1, 1, 6), History::new(2, 2, 9));
    rebuilt.origin = Origin::Restore;
    for (backup, records) in [(&near, 1..6), (&far, 1..3)] {
        backup.base(&lost, 0);
        backup.object(&lost, records);
    }
    let mut built = far.build_in(None, At::Index(20)).await.0.unwrap();
    built.follow(&near.timelines().await);
    let follows = built.for_restore(0).0.timeline_ends();
    assert_eq!(Vec::from_iter(follows.iter().flatten().map(|it| it.index)), [60]);
    for backup in [&near, &far] {
        backup.edit_note(backup.base(&rebuilt, 8), |it| it.follows.clone_from(&follows));
        let (built, warnings) = backup.build_in(None, At::Latest).await;
        rebuilt.assert_has(&built.unwrap());
        assert!(warnings.concat().contains("-timeline=00000001 ends at index"), "{warnings:?}");
    }
}

#[tokio::test]
async fn a_timeline_without_a_snapshot_makes_no_index_jump() {
    let (based, bare, backup) = (History::new(1, 6, 9), History::new(2, 7, 9), Backup::new());
    backup.base(&based, 4);
    backup.object(&bare, 7..8);
    let built = backup.build_in(Some("00000001"), At::Latest).await.0.unwrap();
    assert_eq!(built.for_restore(built.point.time_ms).1, 80 + history::INDEX_MARGIN);
}

#[tokio::test]
async fn a_snapshot_after_the_end_of_history_is_the_latest_point() {
    let (history, backup) = (History::new(1, 6, 9), Backup::new());
    backup.base(&history, 1);
    let plain = backup.base(&history, 4);
    backup
        .edit_note(plain, |it| (it.history, it.generation) = (None, Some(backup::Branch::Unnamed)));
    assert_eq!(backup.timelines().await.latest_snapshot, Some(plain));
    assert_refused(backup.build(&history, At::Latest).await, &[&plain.to_string()]);
}

#[tokio::test]
async fn a_purged_version_is_never_built() {
    let (mut history, backup) = (History::new(1, 8, 40), Backup::new());
    let mut changes = history.records[3..].iter().flat_map(|record| &record.changes);
    let purged = changes.find(|it| it.after != Slot::Absent);
    let key = purged.unwrap().name.clone();
    let mut versions = history.records.iter_mut().skip(3).filter_map(|record| {
        let change = record.changes.iter_mut().find(|change| change.name == key)?;
        Some((record.index, change))
    });
    let (written, version) = versions.find(|(_, it)| it.after != Slot::Absent).unwrap();
    version.after = Slot::Purged;
    let (replaced, next) = versions.next().unwrap();
    let kept = std::mem::replace(&mut next.before, Slot::Purged);
    backup.base(&history, 0);
    backup.object(&history, 1..40);
    let nearest = ["purge", &format!("index {} (", written - 1), &format!("index {replaced} (")];
    assert_refused(backup.build(&history, At::Index(written)).await, &nearest);
    for index in [written - 1, replaced] {
        assert_eq!(backup.build(&history, At::Index(index)).await, Ok(index));
    }

    // It was current at the purge, so the change that replaced it has it.
    let record = history.records.iter_mut().find(|record| record.index == replaced).unwrap();
    record.changes.iter_mut().find(|change| change.name == key).unwrap().before = kept;
    let backup = Backup::new();
    backup.base(&history, 0);
    backup.object(&history, 1..40);
    assert_eq!(backup.build(&history, At::Index(written)).await, Ok(written));
}

#[tokio::test]
async fn changes_are_listed_newest_first_with_their_gaps() {
    let (history, backup) = (History::new(1, 9, 300), Backup::new());
    backup.base(&history, 0);
    // More objects than a batch, one of which is missing.
    for at in (1..300).filter(|at| *at != 20) {
        backup.object(&history, at..at + 1);
    }
    backup.object(&history, 100..105);
    let timelines = backup.timelines().await;
    let filter = ChangeFilter { name: Some("key/3".into()), ..ChangeFilter::default() };
    for (since, above, limit, gaps) in [
        (None, 10, 1000, 1),
        (None, 10, 3, 0),
        (Some(At::Index(1015)), 1015, 1000, 0),
        (Some(At::Time(2_000_000)), 2000, 1000, 1),
    ] {
        let query = Query { filter: filter.clone(), since };
        let mut indexes = Vec::new();
        let each = |entry| {
            let history::Entry::Change(change) = entry else { panic!("{entry:?}") };
            indexes.push(change.index);
            if indexes.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        };
        let listed = backup.read(&timelines, None, async |source, report| {
            history::list(source, &query, report, each).await
        });
        let (outcome, warnings) = listed.await;
        outcome.unwrap();
        let records = history.records.iter().rev().filter(|it| it.index > above && it.index != 210);
        let expected = records.filter(|it| it.changes.iter().any(|one| filter.matches(it, one)));
        let expected: Vec<_> = expected.map(|record| record.index).take(limit).collect();
        assert_eq!(indexes, expected);
        assert_eq!(warnings.len(), gaps, "{warnings:?}");
    }
}

#[tokio::test]
async fn a_restore_is_listed_under_every_filter() {
    let (mut history, backup) = (History::new(1, 10, 3), Backup::new());
    history.origin = model::history::Origin::Restore;
    backup.base(&history, 0);
    backup.object(&history, 1..3);
    let timelines = backup.timelines().await;
    let filter = ChangeFilter { prefix: "other/".into(), ..ChangeFilter::default() };
    let restore = [history::Entry::Restore(history.records[0].id())];
    for (since, expected) in
        [(None, &restore[..]), (Some(At::Index(9)), &restore), (Some(At::Index(10)), &[])]
    {
        let (query, mut entries) = (Query { filter: filter.clone(), since }, Vec::new());
        let each = |entry| {
            entries.push(entry);
            ControlFlow::Continue(())
        };
        let listed = backup.read(&timelines, None, async |source, report| {
            history::list(source, &query, report, each).await
        });
        listed.await.0.unwrap();
        assert_eq!(entries, expected, "{since:?}");
    }
}

#[tokio::test]
async fn a_listed_token_has_its_links_and_no_secret() {
    let (mut history, backup) = (History::new(1, 10, 2), Backup::new());
    let id = uuid::Uuid::from_u128(5);
    let mut details = model::TokenDetails::with_accessor(id);
    details.privileges.policies.push(model::AclLink::by_id(uuid::Uuid::from_u128(6)));
    let privileges = details.privileges.clone();
    let (name, details) = ("deploy".into(), Some(Box::new(details)));
    let token = model::AclToken { id: "s3cret".into(), name, details, ..Default::default() };
    let (name, after) = (id.to_string().as_str().into(), Slot::Present(Image::Token(token.into())));
    let record = &mut history.records[1];
    record.changes = vec![RowChange { kind: Kind::Token, name, before: Slot::Absent, after }];
    (record.total, record.stamp.accessor) = (1, Some(id));
    backup.base(&history, 0);
    backup.object(&history, 1..2);
    let (timelines, mut changes) = (backup.timelines().await, Vec::new());
    let query = Query { filter: ChangeFilter::default(), since: None };
    let each = |entry| {
        let history::Entry::Change(change) = entry else { panic!("{entry:?}") };
        changes.push(change);
        ControlFlow::Continue(())
    };
    let listed = backup.read(&timelines, None, async |source, report| {
        history::list(source, &query, report, each).await
    });
    listed.await.0.unwrap();
    let Some(ShownImage::Token(shown)) = &changes[0].after else { panic!("{changes:?}") };
    assert_eq!(shown.secret.0, model::Text::from(model::REDACTED_TOKEN));
    assert_eq!(shown.details.privileges, privileges);
    assert_eq!(changes[0].author.as_ref().unwrap().description, shown.description);
}

/// Damages, truncates, deletes, renames or swaps a file, or replaces it with one of another cluster.
fn spoil(backup: &Backup, files: &[String], foreign: &Backup, rng: &mut StdRng) {
    let name = files.choose(rng).unwrap();
    let (path, other) = (backup.path(name), backup.path(files.choose(rng).unwrap()));
    let Ok(bytes) = fs::read(&path) else { return };
    match rng.random_range(0..6) {
        0 => flip(path, rng.random()),
        1 => fs::write(path, &bytes[..rng.random_range(0..=bytes.len())]).unwrap(),
        2 => fs::remove_file(path).unwrap(),
        3 => {
            if let Ok(name) = name.parse::<ChangeName>() {
                let after = name.after.saturating_sub(rng.random_range(0..20));
                let last = name.last + rng.random_range(0..20);
                fs::rename(path, backup.path(ChangeName { after, last, ..name })).unwrap();
            }
        }
        4 => {
            if fs::rename(&other, &path).is_ok() {
                fs::write(other, bytes).unwrap();
            }
        }
        _ => drop(fs::copy(foreign.path(name), path).unwrap()),
    }
}

#[tokio::test]
async fn a_spoiled_store_gives_the_right_state_or_names_the_gap() {
    let (mut built, mut refused) = (0, 0);
    for seed in 0..60 {
        let mut rng = StdRng::seed_from_u64(seed);
        // The other cluster has the same timeline and indexes, as after a lost end of the log.
        let history = History::new(1, seed, 20);
        let other = History::with_times(1, !seed, (1..=20).map(|n| n * 10_000 + 1));
        let (mut backup, foreign) = (Backup::new(), Backup::new());
        backup.has_marks = seed % 2 == 0;
        let mut files = Vec::new();
        for at in [0, rng.random_range(1..20)] {
            let name = backup.base(&history, at);
            fs::rename(foreign.path(foreign.base(&other, at)), foreign.path(name)).unwrap();
            files.push(name.to_string());
        }
        let mut end = 1;
        while end < 20 {
            let records = rng.random_range(end.max(4) - 3..=end).min(end)
                ..20.min(end + rng.random_range(1..5));
            let name = backup.object(&history, records.clone());
            fs::rename(foreign.path(foreign.object(&other, records.clone())), foreign.path(name))
                .unwrap();
            files.push(name.to_string());
            end = records.end;
        }
        for _ in 0..rng.random_range(1..4) {
            spoil(&backup, &files, &foreign, &mut rng);
        }
        let index = rng.random_range(10..=200);
        for at in [At::Latest, At::Index(index), At::Time(index * 1000)] {
            match backup.build_in(None, at).await.0 {
                Ok(state) => {
                    history.assert_has(&state);
                    assert!(at == At::Latest || state.point.index / 10 == index / 10, "{seed}");
                    built += 1;
                }
                Err(BuildError::Unrestorable(error)) => {
                    let message = error.to_string();
                    assert!(
                        ["gap", "beyond", "no usable snapshot"]
                            .iter()
                            .any(|it| message.contains(it)),
                        "{seed}: {message}"
                    );
                    if let Some(point) = error.before {
                        let nearest = backup.build(&history, At::Index(point.index)).await;
                        assert_eq!(nearest, Ok(point.index), "{seed}: {message}");
                    }
                    refused += 1;
                }
                Err(error) => panic!("{seed}: {error}"),
            }
        }
    }
    assert!(built > 30 && refused > 30, "{built} built, {refused} refused");
}
