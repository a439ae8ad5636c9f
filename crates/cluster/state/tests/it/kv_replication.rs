//! Replication of keys from one store to another, page by page.

use std::collections::BTreeMap;

use ::model::*;
use proptest::prelude::*;
use state::archive::{RecordKind, UnknownRecords, verify};
use state::kv_replication::{first_cursor, next_request};
use state::{Read, Store, WatchSet};

use crate::archive::{restore, written};
use crate::checkpoint::{checkpoint, installed};
use crate::parts::restore_part;

const TARGET: &str = "copy/";

/// The page size, so small that most passes have several pages.
const LIMIT: usize = 2;

fn apply(store: &mut Store, command: Command) -> ApplyResult {
    let log_index = store.freeze().log_index() + 1;
    store.apply(log_index, 1, LogEntry::new(0, command)).result
}

fn put(store: &mut Store, key: &str, value: &str) {
    let op = KvOp { verb: KvVerb::Set, key: key.into(), value: value.into(), flags: 7 };
    apply(store, Command::Kv(op)).unwrap();
}

fn delete(store: &mut Store, key: &str) {
    let op = KvOp { verb: KvVerb::DeleteTree, key: key.into(), value: Text::default(), flags: 0 };
    apply(store, Command::Kv(op)).unwrap();
}

fn reap(store: &mut Store) {
    apply(store, Command::TombstoneReap(Index::MAX)).unwrap();
}

fn restore_all(store: &mut Store, state: &[u8]) {
    restore(store, state, UnknownRecords::Refuse).unwrap();
}

fn restore_keys(store: &mut Store, state: &[u8]) {
    let part = RestorePart::new([Section::Kv].into(), vec![], None, RestoreMode::Replace).unwrap();
    let mut log_index = store.freeze().log_index();
    restore_part(store, &mut log_index, state, &part).result.unwrap();
}

/// Returns the values and flags under a prefix, by suffix.
fn contents(store: &Store, prefix: &str) -> BTreeMap<String, (Text, u64)> {
    let found = KvList { prefix: prefix.into() }.read(&store.freeze(), &mut WatchSet::disabled());
    let suffix = |entry: &KvEntry| Text::from(&entry.key()[prefix.len()..]).to_string();
    found.response.iter().map(|it| (suffix(it), (it.value().into(), it.flags()))).collect()
}

/// A source and a target that copies `app/`, except for `app/secret`.
struct Pair {
    source: Store,
    server_id: u64,
    target: Store,
}

impl Pair {
    /// Creates a pair that has copied the keys `a` to `e`.
    fn synced() -> Self {
        let mut pair = Self { source: Store::new(), server_id: 1, target: Store::new() };
        for name in ["a", "b", "c", "d", "e"] {
            put(&mut pair.source, &format!("app/{name}"), name);
        }
        pair.sync();
        pair
    }

    fn next_page(&self) -> (KvPage, KvBatch) {
        let replica = self.target.freeze().kv_replica(&TARGET.into());
        let exclude = vec!["app/secret".into()];
        let source = KvSource { datacenter: "dc1".into(), prefix: "app/".into(), exclude };
        let cursor = replica.cursor().cloned().unwrap_or_else(|| first_cursor(&source));
        let request = next_request(&cursor, LIMIT);
        let mut page = request.read(&self.source.freeze(), &mut WatchSet::disabled()).response;
        page.history.servers = vec![self.server_id];
        let batch = replica.plan(&cursor, &page, LIMIT);
        assert!(batch.set.len() <= LIMIT && batch.delete.len() + batch.hold.len() <= LIMIT);
        (page, batch)
    }

    fn execute(&mut self, op: KvReplicationOp) -> ApplyResult {
        apply(&mut self.target, Command::KvReplication(op))
    }

    /// Copies one page, and returns whether the target is current.
    fn step(&mut self) -> bool {
        let (page, batch) = self.next_page();
        let KvCursor { pass, index, .. } = batch.cursor;
        self.execute(KvReplicationOp::Apply(Box::new(batch))).unwrap();
        pass == KvPass::Incremental && index == page.index
    }

    fn sync(&mut self) {
        assert!((0..100).any(|_| self.step()), "the passes don't end");
    }

    fn accept(&mut self) {
        self.execute(KvReplicationOp::AcceptDeletions(TARGET.into())).unwrap();
    }

    /// Replaces the source with an empty cluster whose index is ahead.
    fn rebuild_source(&mut self) {
        let index = self.source.freeze().index();
        self.source = Store::new();
        self.source.advance(index + 1, 1);
        self.server_id += 1;
    }

    /// Returns the concatenated suffixes at the target, and the number of held deletions.
    fn summary(&self) -> (String, usize) {
        let held = self.target.freeze().kv_replica(&TARGET.into()).held();
        (contents(&self.target, TARGET).into_keys().collect(), held)
    }
}

#[test]
fn only_selected_changes_are_sent() {
    let mut pair = Pair::synced();
    assert_eq!(contents(&pair.target, TARGET), contents(&pair.source, "app/"));
    for key in ["app/c", "app/secret/db", "apple"] {
        put(&mut pair.source, key, "new");
    }
    delete(&mut pair.source, "app/d");
    let (page, _) = pair.next_page();
    assert_eq!(page.entries.iter().map(KvEntry::key).collect::<Vec<_>>(), [b"app/c"]);
    assert_eq!((page.deleted, page.next), (vec!["app/d".into()], None));
}

#[test]
fn pages_are_bounded_by_bytes() {
    let mut pair = Pair::synced();
    for key in ["app/a", "app/b"] {
        put(&mut pair.source, key, &"x".repeat(VALUE_MAX));
    }
    let (page, _) = pair.next_page();
    assert_eq!((page.entries.len(), page.next), (1, Some("b".into())));
}

#[test]
fn keys_that_clients_wrote_are_never_deleted() {
    let mut pair = Pair::synced();
    put(&mut pair.target, "copy/z", "local");
    delete(&mut pair.source, "app/");
    let (_, batch) = pair.next_page();
    put(&mut pair.target, "copy/a", "written while the batch was in flight");
    pair.execute(KvReplicationOp::Apply(Box::new(batch))).unwrap();
    pair.sync();
    assert_eq!(pair.summary(), ("az".to_owned(), 0));
}

#[test]
fn a_source_that_lost_its_keys_deletes_nothing_until_accepted() {
    let losses: [fn(&mut Pair, &[u8]); 4] = [
        |pair, empty| restore_all(&mut pair.source, empty),
        |pair, empty| restore_keys(&mut pair.source, empty),
        |pair, _| pair.rebuild_source(),
        // The same servers on older disks.
        |pair, _| pair.source = Store::new(),
    ];
    for (lose, is_reaped) in losses.into_iter().flat_map(|lose| [(lose, false), (lose, true)]) {
        let mut pair = Pair::synced();
        lose(&mut pair, &written(&Store::new().freeze()));
        for _ in 0..2 {
            put(&mut pair.source, "other", "");
            delete(&mut pair.source, "other");
            if is_reaped {
                reap(&mut pair.source);
            }
            pair.sync();
            assert_eq!(pair.summary(), ("abcde".to_owned(), 5));
        }
        put(&mut pair.source, "app/b", "b");
        put(&mut pair.target, "copy/d", "local");
        pair.sync();
        pair.accept();
        assert_eq!(pair.summary(), ("bd".to_owned(), 0));
    }
}

#[test]
fn deletions_are_found_after_their_tombstones_were_reaped() {
    let mut pair = Pair::synced();
    delete(&mut pair.source, "app/c");
    reap(&mut pair.source);
    pair.sync();
    assert_eq!(pair.summary(), ("abde".to_owned(), 0));
}

#[test]
fn a_restore_at_the_target_keeps_the_record_and_voids_planned_batches() {
    let mut pair = Pair::synced();
    put(&mut pair.target, "copy/a", "local");
    let snapshot = written(&pair.target.freeze());
    delete(&mut pair.source, "app/");
    let (_, batch) = pair.next_page();
    restore_all(&mut pair.target, &snapshot);
    let outdated = pair.execute(KvReplicationOp::Apply(Box::new(batch)));
    assert_eq!(outdated, Ok(CommandResponse::Applied(false)));
    pair.sync();
    assert_eq!(pair.summary(), ("a".to_owned(), 0));
}

#[test]
fn a_forgotten_replica_leaves_only_records_of_the_original() {
    let mut pair = Pair::synced();
    let kinds = |store: &Store| {
        let verified = verify(&written(&store.freeze())[..], UnknownRecords::Refuse).unwrap();
        verified.records.into_keys().collect::<Vec<_>>()
    };
    assert_eq!(kinds(&pair.source), [RecordKind::Kvs]);
    assert_eq!(kinds(&pair.target), [RecordKind::Kvs, RecordKind::ReplicatedKey]);
    pair.execute(KvReplicationOp::Forget(TARGET.into())).unwrap();
    assert_eq!(kinds(&pair.target), [RecordKind::Kvs]);
    let again = pair.execute(KvReplicationOp::Forget(TARGET.into()));
    std::assert_matches!(again, Err(Error::NotFound(_)));
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(testkit::size(96, 256)))]

    /// Interleaves single pages with writes and restarts, and in half of the cases with restores and rebuilds.
    #[test]
    fn copies_converge_and_only_deletions_delete(
        events in prop::collection::vec((0..18, prop::char::range('a', 'h')), 0..60),
        has_restores in any::<bool>(),
    ) {
        let mut pair = Pair::synced();
        let save = |pair: &Pair| (written(&pair.source.freeze()), written(&pair.target.freeze()));
        let (mut saved, mut deleted) = (save(&pair), Vec::new());
        for (number, (event, name)) in events.into_iter().enumerate() {
            let key = format!("app/{name}");
            match event {
                0..=3 => put(&mut pair.source, &key, &number.to_string()),
                4..=5 => {
                    delete(&mut pair.source, &key);
                    deleted.push(name);
                }
                6 => reap(&mut pair.source),
                7 => {
                    let planned = pair.next_page();
                    pair.source = installed(&checkpoint(&pair.source.freeze())).unwrap();
                    pair.target = installed(&checkpoint(&pair.target.freeze())).unwrap();
                    prop_assert_eq!(pair.next_page(), planned);
                }
                8 if has_restores => saved = save(&pair),
                9 if has_restores => restore_all(&mut pair.source, &saved.0),
                10 if has_restores => restore_keys(&mut pair.source, &saved.0),
                11 if has_restores => restore_all(&mut pair.target, &saved.1),
                12 if has_restores => pair.rebuild_source(),
                _ => {
                    let (before, _) = pair.summary();
                    pair.step();
                    let (after, _) = pair.summary();
                    prop_assert!(before.chars().all(|it| after.contains(it) || deleted.contains(&it)));
                }
            }
        }
        pair.sync();
        if has_restores {
            pair.accept();
        }
        prop_assert_eq!(contents(&pair.target, TARGET), contents(&pair.source, "app/"));
    }
}
