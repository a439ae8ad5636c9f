//! Entries that change very many rows: their records, and the bound on their responses.

use std::collections::{BTreeMap, BTreeSet};

use ::model::history::{
    Configure, HistoryOp, Image, Kind, Refusal, Revert, RevertCause, RowChange, RowWrite,
};
use ::model::*;
use state::history::{self, WholeRecord};
use state::{Applied, Read, Store, TreeReads, WatchSet};

const KEYS: usize = 2500;
const SESSION: Uuid = Uuid::from_u128(7);

fn apply(store: &mut Store, command: Command) -> Applied {
    store.apply(store.freeze().log_index() + 1, 1, LogEntry::new(1, command))
}

fn op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: "v".into(), flags: 0 }
}

fn each(verb: &KvVerb, folder: &str, step: usize) -> Vec<KvOp> {
    (0..KEYS).step_by(step).map(|n| op(verb.clone(), &format!("{folder}/{n}"))).collect()
}

/// Returns a state with the folders `a`, `b` and `locked`. History excludes `a/2`.
fn filled(behavior: Behavior) -> Store {
    let exclude_prefixes = Some(vec!["a/2".into()]);
    let enable = Configure { enabled: Some(true), exclude_prefixes, ..Configure::default() };
    let node = Node { name: "n".into(), address: "10.0.0.1".into(), ..Node::default() };
    let session = Session { id: SESSION, node: "n".into(), behavior, ..Session::default() };
    let mut store = Store::new();
    for command in [
        Command::History(Box::new(HistoryOp::Configure(enable))),
        Command::Register(Box::new(Registration { node, ..Registration::default() })),
        Command::SessionCreate(Box::new(session)),
        Command::Txn(each(&KvVerb::Set, "a", 1)),
        Command::Txn(each(&KvVerb::Set, "b", 1)),
        Command::Txn(each(&KvVerb::Lock(SESSION.to_string().into()), "locked", 2)),
    ] {
        apply(&mut store, command).result.unwrap();
    }
    store
}

fn recorded_keys(store: &Store) -> BTreeMap<Text, KvEntry> {
    let all = KvList { prefix: Text::default() }.read(&store.freeze(), &mut WatchSet::disabled());
    let recorded = all.response.into_iter().filter(|entry| !entry.key().starts_with(b"a/2"));
    recorded.map(|entry| (entry.key().into(), entry)).collect()
}

/// Applies a command, and compares its record with the difference between the lists of all keys.
fn apply_and_compare(store: &mut Store, command: Command) -> Option<WholeRecord> {
    let before = recorded_keys(store);
    let record = apply(store, command).record;
    let after = recorded_keys(store);
    let mut expected = Vec::new();
    for name in BTreeSet::from_iter(before.keys().chain(after.keys())) {
        let [before, after] = [&before, &after].map(|all| all.get(name).cloned().map(Image::Kv));
        if before != after {
            let name = name.clone();
            expected.push(RowChange {
                kind: Kind::Kv,
                name,
                before: before.into(),
                after: after.into(),
            });
        }
    }
    let Some(whole) = record else {
        assert!(expected.is_empty());
        return None;
    };
    let mut changes = Vec::new();
    for part in whole.parts() {
        assert!(part.offset as usize == changes.len() && part.changes.len() <= 1024);
        changes.extend_from_slice(&part.changes);
    }
    assert_eq!(whole.head().total as usize, changes.len());
    assert!(changes.starts_with(&expected));
    assert!(changes[expected.len()..].iter().all(|change| change.kind != Kind::Kv));
    assert_eq!(whole.weight(), changes.iter().map(history::weight).sum::<usize>());
    for start in (0..whole.head().total).step_by(199) {
        let end = whole.head().total.min(start + 300);
        assert!(*whole.changes(start..end) == changes[start as usize..end as usize]);
    }
    Some(whole)
}

#[test]
fn the_parts_of_a_large_record_have_each_changed_key_once() {
    let tree = |prefix| op(KvVerb::DeleteTree, prefix);
    let set = |key| op(KvVerb::Set, key);
    let failing = op(KvVerb::Cas(1), "missing");
    let in_catalog = |ops: Vec<KvOp>| Command::CatalogTxn(ops.into_iter().map(TxnOp::Kv).collect());
    // Of the keys in `a`, 611 are excluded.
    for (behavior, command, total) in [
        (Behavior::Release, Command::Kv(tree("b/")), Some(KEYS)),
        (Behavior::Release, Command::Kv(tree("")), Some(2 * KEYS - 611 + KEYS / 2)),
        (Behavior::Release, Command::Kv(tree("a/2")), None),
        (
            Behavior::Release,
            Command::Txn(vec![set("b/1"), set("b/new"), set("c"), tree("b/"), set("b/7")]),
            Some(KEYS + 1),
        ),
        (Behavior::Release, Command::Txn(vec![set("c"), tree("b/"), failing.clone()]), None),
        (Behavior::Release, in_catalog(vec![set("c"), tree("b/"), failing]), None),
        (Behavior::Release, Command::Txn(each(&KvVerb::Set, "b", 2)), Some(KEYS / 2)),
        (
            Behavior::Release,
            Command::Txn([each(&KvVerb::Set, "c", 1), vec![tree("c/")]].concat()),
            None,
        ),
        (Behavior::Release, Command::SessionDestroy(SESSION), Some(KEYS / 2 + 1)),
        (Behavior::Delete, Command::SessionDestroy(SESSION), Some(KEYS / 2 + 1)),
    ] {
        let record = apply_and_compare(&mut filled(behavior), command);
        assert_eq!(record.map(|whole| whole.head().total as usize), total);
    }
}

#[test]
fn a_large_removal_records_each_row_once_with_its_first_version() {
    let service = |id: &str, port| {
        let service = Service { id: id.into(), name: "web".into(), port, ..Service::default() };
        TxnOp::Catalog(CatalogVerb::Set, Box::new(CatalogRow::Service("n".into(), service)))
    };
    let node = |verb| {
        let node = Node { name: "n".into(), address: "10.0.0.2".into(), ..Node::default() };
        TxnOp::Catalog(verb, Box::new(CatalogRow::Node(node)))
    };
    let ids = Vec::from_iter((0..1500).map(|n| format!("S{n}")));
    let sessions = Vec::from_iter((1..1500).map(|n| Uuid::from_u128(n << 115)).chain([SESSION]));
    let mut store = filled(Behavior::Release);
    apply(&mut store, Command::CatalogTxn(ids.iter().map(|id| service(id, 1)).collect()));
    for id in sessions.iter().filter(|id| **id != SESSION) {
        let session = Session { id: *id, node: "n".into(), ..Session::default() };
        apply(&mut store, Command::SessionCreate(Box::new(session))).result.unwrap();
    }
    let mut names =
        BTreeSet::from([(Kind::Node, "n".to_owned()), (Kind::Service, "n/new".to_owned())]);
    names.extend(ids.iter().map(|id| (Kind::Service, format!("n/{}", id.to_lowercase()))));
    names.extend(sessions.iter().map(|id| (Kind::Session, id.to_string())));

    // Rows change before their removal, and return after it, among the first changes and among the later ones.
    let mut ops = vec![
        service("S999", 2),
        service("brief", 2),
        node(CatalogVerb::Delete),
        node(CatalogVerb::Set),
    ];
    ops.extend(["S0", "S998", "new", "new"].map(|id| service(id, 3)));
    let before = store.freeze();
    let whole = apply_and_compare(&mut store, Command::CatalogTxn(ops)).unwrap();
    let after = store.freeze();
    let expected = names.into_iter().map(|(kind, name)| {
        let [before, after] = [&before, &after].map(|view| view.row(kind, name.as_bytes()).into());
        RowChange { kind, name: name.into(), before, after }
    });
    let mut recorded =
        whole.to_record().changes.into_iter().filter(|change| change.kind != Kind::Kv);
    for change in expected {
        assert_eq!(recorded.next(), Some(change));
    }
    assert_eq!(recorded.next(), None);
}

fn revert(sequence: u32, is_last: bool, rows: Vec<RowWrite>) -> Command {
    Command::History(Box::new(HistoryOp::Revert(Revert {
        id: Uuid::from_u128(1),
        sequence,
        is_last,
        cause: RevertCause::Undo,
        timeline: Uuid::nil(),
        rows,
        writes_catalog: false,
        spares_sessions: false,
    })))
}

#[test]
fn a_large_revert_creates_replaces_and_deletes_keys_unless_one_has_changed() {
    for changed in [None, Some("b/5"), Some("a/1"), Some("c/5")] {
        let mut store = filled(Behavior::Release);
        let original = recorded_keys(&store);
        let mut ops =
            vec![op(KvVerb::DeleteTree, "b/"), KvOp { flags: 1, ..op(KvVerb::Set, "a/1") }];
        ops.extend(each(&KvVerb::Set, "c", 5));
        let record = apply(&mut store, Command::Txn(ops)).record.unwrap().to_record();
        let rows = record.changes.into_iter().map(|change| RowWrite {
            kind: change.kind,
            name: change.name,
            expected: change.after.image().map(Image::modify_index),
            image: change.before.image().cloned(),
        });
        apply(&mut store, revert(0, false, rows.collect())).result.unwrap();
        let last = revert(1, true, Vec::new());
        if let Some(key) = changed {
            apply(&mut store, Command::Kv(op(KvVerb::Set, key)));
            let refusal = Box::new(Err(Refusal::Changed(vec![(Kind::Kv, key.into())], 1)));
            assert_eq!(apply(&mut store, last).result, Ok(CommandResponse::Reverted(refusal)));
            continue;
        }
        assert_eq!(apply_and_compare(&mut store, last).unwrap().head().total, record.total);
        let content = |entry: KvEntry| (Text::from(entry.key()), entry.flags());
        let restored = recorded_keys(&store).into_values().map(content);
        assert!(restored.eq(original.into_values().map(content)));
    }
}

#[test]
fn a_writing_transaction_returns_a_bounded_number_of_keys() {
    let mut store = filled(Behavior::Release);
    let txn = |trees| {
        Command::Txn([vec![op(KvVerb::Set, "c")], vec![op(KvVerb::GetTree, "a/"); trees]].concat())
    };
    let view = store.freeze();
    let check = |trees| TreeReads::to_check(&txn(trees), &view).map(|reads| reads.check(&view));
    assert_eq!(check(1), None);
    assert_eq!(check(400), Some(Ok(())));
    std::assert_matches!(check(401), Some(Err(Error::Invalid(_))));

    // The log of an earlier release may have such an entry.
    let error = apply(&mut store, txn(2000)).result.unwrap_err();
    assert!(error.to_string().contains("the transaction was applied"), "{error}");
    assert!(store.freeze().row(Kind::Kv, b"c").is_some());
}
