//! Records: they lead from any state to any later one, and reverts write all rows or none.

use model::history::{
    Configure, HistoryOp, Image, Kind, Origin, Record, Refusal, Revert, RevertCause, RowWrite, Slot,
};
use model::{
    AclOp, AclPolicy, Check, Command, CommandResponse, KvOp, KvVerb, LogEntry, Node, Registration,
    Session, Text, Uuid,
};
use proptest::prelude::*;
use state::archive::{self, RecordValidator, UnknownRecords};
use state::history::{self, RecordedDigest, Replay, ReplayError};
use state::{Store, View};

const TIMELINE: Uuid = Uuid::from_u128(29);

struct Applied {
    result: model::ApplyResult,
    record: Option<Record>,
}

fn apply(store: &mut Store, command: Command) -> Applied {
    let applied = store.apply(store.freeze().log_index() + 1, 1, LogEntry::new(1, command));
    Applied { result: applied.result, record: applied.record.map(|whole| whole.to_record()) }
}

fn configure(store: &mut Store, change: Configure) -> Option<Record> {
    let change = Configure { timeline: TIMELINE, ..change };
    apply(store, Command::History(Box::new(HistoryOp::Configure(change)))).record
}

fn enabled() -> Store {
    let mut store = Store::new();
    configure(&mut store, Configure { enabled: Some(true), ..Configure::default() });
    store
}

fn op(verb: KvVerb, key: &str, value: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: value.into(), flags: 0 }
}

fn set(store: &mut Store, key: &str, value: &str) -> Option<Record> {
    apply(store, Command::Kv(op(KvVerb::Set, key, value))).record
}

fn saved(view: &View) -> Vec<u8> {
    let mut bytes = Vec::new();
    archive::write(view, &mut bytes).unwrap();
    bytes
}

fn loaded(snapshot: &[u8]) -> View {
    archive::load(snapshot, UnknownRecords::Refuse, None).unwrap().into_view()
}

fn digest(snapshot: &[u8]) -> RecordedDigest {
    let (mut digest, mut validator) = (RecordedDigest::default(), RecordValidator::default());
    let add = |kind, object: &[u8]| {
        digest.add_snapshot_record(&mut validator, (kind, object), &[]).unwrap();
        Ok(())
    };
    archive::verify_each(snapshot, UnknownRecords::Refuse, None, add).unwrap();
    digest
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::size(24, 64)))]

    #[test]
    fn a_snapshot_and_the_later_records_give_each_later_state(
        entries in crate::model::entries(),
        base_at in 0..30_usize,
    ) {
        let mut store = enabled();
        let (before, after) = entries.split_at(base_at.min(entries.len()));
        for entry in before {
            apply(&mut store, entry.command.clone());
        }
        let base = saved(&store.freeze());
        let (mut replay, mut running) = (Replay::new(&loaded(&base)), digest(&base));
        for entry in after {
            let previous = store.freeze().history().unwrap().last;
            if let Some(record) = apply(&mut store, entry.command.clone()).record {
                prop_assert_eq!(record.previous, previous);
                let mut bytes = Vec::new();
                history::parts(&record, 200).for_each(|part| history::encode(&part, &mut bytes));
                let parts: Vec<Record> = history::decode(&bytes).map(Result::unwrap).collect();
                let changes: Vec<_> = parts.iter().flat_map(|part| part.changes.clone()).collect();
                prop_assert_eq!(changes, record.changes);
                for part in &parts {
                    replay.apply(part).unwrap();
                    prop_assert!(running.apply(part));
                }
            }
            let expected = digest(&saved(&store.freeze()));
            prop_assert_eq!(running, expected);
            prop_assert_eq!(digest(&saved(&replay.view().unwrap())), expected);
        }
    }
}

#[test]
fn a_transaction_has_one_change_for_each_key_and_none_after_a_rollback() {
    let mut store = enabled();
    let twice = vec![op(KvVerb::Set, "a", "1"), op(KvVerb::Set, "a", "2")];
    let failing = [twice.clone(), vec![op(KvVerb::Cas(7), "b", "")]].concat();
    assert_eq!(apply(&mut store, Command::Txn(failing)).record, None);
    let passing = vec![op(KvVerb::Set, "c", ""), op(KvVerb::Delete, "c", "")];
    assert_eq!(apply(&mut store, Command::Txn(passing)).record, None);
    let record = apply(&mut store, Command::Txn(twice)).record.unwrap();
    let [change] = &record.changes[..] else { panic!("{record:?}") };
    assert_eq!(change.before, Slot::Absent);
    std::assert_matches!(change.after.image(), Some(Image::Kv(entry)) if entry.value() == b"2");
}

#[test]
fn only_other_settings_start_a_timeline() {
    let origin = |record: Option<Record>| match record?.changes[0].after.image() {
        Some(Image::Timeline(timeline)) => Some(timeline.origin),
        other => panic!("{other:?}"),
    };
    let (none, hot) = (Configure::default, || Some(vec![Text::from("hot/")]));
    let mut store = Store::new();
    for (change, expected, records_hot_keys) in [
        (Configure { new_timeline: true, ..none() }, None, false),
        (
            Configure { enabled: Some(true), is_bootstrap: true, ..none() },
            Some(Origin::Bootstrap),
            true,
        ),
        (Configure { enabled: Some(true), ..none() }, None, true),
        (Configure { exclude_prefixes: hot(), ..none() }, Some(Origin::Enable), false),
        (Configure { exclude_prefixes: hot(), ..none() }, None, false),
        (Configure { new_timeline: true, ..none() }, Some(Origin::Diverged), false),
        (Configure { enabled: Some(false), ..none() }, None, false),
        (Configure { enabled: Some(true), ..none() }, Some(Origin::Enable), true),
    ] {
        assert_eq!(origin(configure(&mut store, change.clone())), expected, "{change:?}");
        assert_eq!(set(&mut store, "hot/a", "").is_some(), records_hot_keys, "{change:?}");
    }
}

#[test]
fn a_checkpoint_keeps_the_state_of_history() {
    let mut store = enabled();
    set(&mut store, "a", "1");
    let (view, mut bytes, mut other) = (store.freeze(), Vec::new(), Store::new());
    state::checkpoint::write(&view, &mut bytes).unwrap();
    other.install(&mut &bytes[..]).unwrap();
    assert_eq!(set(&mut other, "a", "2"), set(&mut store, "a", "2"));
    assert_eq!(other.digest(), store.digest());
}

#[test]
fn a_replay_refuses_a_missing_record_and_a_purged_version() {
    let mut store = enabled();
    let mut records = ["1", "2", "3"].map(|value| set(&mut store, "a", value).unwrap());
    let mut replay = Replay::new(&Store::new().freeze());
    replay.apply(&records[0]).unwrap();
    std::assert_matches!(replay.apply(&records[2]), Err(ReplayError::Mismatch { index: 4, .. }));

    records[0].changes[0].after = Slot::Purged;
    records[1].changes[0].before = Slot::Purged;
    let mut replay = Replay::new(&Store::new().freeze());
    replay.apply(&records[0]).unwrap();
    std::assert_matches!(replay.view(), Err(ReplayError::Purged { index: 2, .. }));
    replay.apply(&records[1]).unwrap();
    assert_eq!(
        replay.view().unwrap().row(Kind::Kv, b"a").as_ref(),
        records[1].changes[0].after.image()
    );
}

fn reverse(record: &Record) -> Vec<RowWrite> {
    let rows = record.changes.iter().map(|change| RowWrite {
        kind: change.kind,
        name: change.name.clone(),
        expected: change.after.image().map(Image::modify_index),
        image: change.before.image().cloned(),
    });
    rows.collect()
}

fn part(sequence: u32, is_last: bool, rows: &[RowWrite]) -> Revert {
    let (id, cause, rows) = (Uuid::from_u128(1), RevertCause::Undo, rows.to_vec());
    let writes_catalog = rows.iter().any(|row| row.kind.is_catalog());
    let (timeline, spares_sessions) = (TIMELINE, false);
    Revert { id, sequence, is_last, cause, timeline, rows, writes_catalog, spares_sessions }
}

fn revert(sequence: u32, is_last: bool, rows: &[RowWrite]) -> Command {
    Command::History(Box::new(HistoryOp::Revert(part(sequence, is_last, rows))))
}

#[test]
fn a_session_that_begins_during_an_undo_ends_only_by_force() {
    let register = |store: &mut Store, status: &str| {
        let node = Node { name: "Db".into(), address: "10.0.0.1".into(), ..Node::default() };
        let check = Check { check_id: "Up".into(), status: status.into(), ..Check::default() };
        let registration = Registration { node, checks: vec![check], ..Registration::default() };
        reverse(&apply(store, Command::Register(Box::new(registration))).record.unwrap())
    };
    let (node, check) = ((Kind::Node, Text::from("db")), (Kind::Check, Text::from("db/up")));
    // The check's status before the undone write, and the rows that would end the session.
    for (before, expected) in [
        (None, vec![node, check.clone()]),
        (Some("critical"), vec![check]),
        (Some("warning"), vec![]),
    ] {
        let mut store = enabled();
        if let Some(status) = before {
            register(&mut store, status);
        }
        let rows = register(&mut store, "passing");
        let (id, checks) = (Uuid::from_u128(7), vec!["Up".into()]);
        let session = Session { id, node: "Db".into(), checks, ..Session::default() };
        apply(&mut store, Command::SessionCreate(Box::new(session))).result.unwrap();

        let sparing = HistoryOp::Revert(Revert { spares_sessions: true, ..part(0, true, &rows) });
        let result = apply(&mut store, Command::History(Box::new(sparing))).result;
        let Ok(CommandResponse::Reverted(outcome)) = result else { panic!("{result:?}") };
        assert_eq!(store.freeze().sessions().count(), 1, "{before:?}");
        if expected.is_empty() {
            assert!(outcome.is_ok(), "{outcome:?}");
            continue;
        }
        let count = expected.len() as u64;
        assert_eq!(*outcome, Err(Refusal::Changed(expected, count)));
        apply(&mut store, revert(0, true, &rows)).result.unwrap();
        assert_eq!(store.freeze().sessions().count(), 0, "{before:?}");
    }
}

#[test]
fn a_revert_in_parts_writes_all_rows_or_none() {
    let mut store = enabled();
    set(&mut store, "a", "1");
    set(&mut store, "b", "1");
    let deleted = apply(&mut store, Command::Kv(op(KvVerb::DeleteTree, "", ""))).record.unwrap();
    let rows = reverse(&deleted);
    let first = || revert(0, false, &rows[..1]);
    let last = || revert(1, true, &rows[1..]);

    apply(&mut store, first());
    assert!(store.has_open_restore(), "a checkpoint would lose the first part");
    set(&mut store, "a", "2");
    let changed = Box::new(Err(Refusal::Changed(vec![(Kind::Kv, "a".into())], 1)));
    assert_eq!(apply(&mut store, last()).result, Ok(CommandResponse::Reverted(changed)));
    apply(&mut store, Command::Kv(op(KvVerb::Delete, "a", "")));

    apply(&mut store, first());
    let index = store.freeze().log_index() + 1;
    assert!(store.apply(index, 2, LogEntry::new(1, last())).result.is_err(), "another term");
    assert_eq!(store.freeze().key_count(), 0);

    apply(&mut store, first());
    let record = apply(&mut store, last()).record.unwrap();
    assert_eq!((record.operation, record.total, store.freeze().key_count()), ("undo".into(), 2, 2));
    assert!(!store.has_open_restore());
}

#[test]
fn a_policy_whose_name_is_taken_is_not_brought_back() {
    let mut store = enabled();
    let acl = |op| Command::Acl(Box::new(op));
    let policy =
        |id| AclPolicy { id: Uuid::from_u128(id), name: "web".into(), ..AclPolicy::default() };
    apply(&mut store, acl(AclOp::PolicyCreate(policy(100))));
    let deleted = apply(&mut store, acl(AclOp::PolicyDelete(policy(100).id))).record.unwrap();
    apply(&mut store, acl(AclOp::PolicyCreate(policy(101))));
    let refused = apply(&mut store, revert(0, true, &reverse(&deleted)));
    assert!(refused.result.unwrap_err().to_string().contains("already exists"));
    assert_eq!(
        (refused.record, store.freeze().row(Kind::Policy, &deleted.changes[0].name)),
        (None, None)
    );
}

#[test]
fn snapshots_and_records_say_whether_the_upgrade_is_finished() {
    let mut store = enabled();
    let before = loaded(&saved(&store.freeze()));
    let finish = Command::FinishUpgrade(model::upgrade::Finish { level: 7, is_founding: false });
    let record = apply(&mut store, finish.clone()).record.unwrap();
    assert_eq!(apply(&mut store, finish).record, None);
    let mut replay = Replay::new(&before);
    replay.apply(&record).unwrap();
    let levels = [before, replay.view().unwrap(), loaded(&saved(&store.freeze()))];
    let finished = Some(protocol::FeatureLevel::Seven);
    assert_eq!(levels.map(|view| view.finished_level()), [None, finished, finished]);
}
