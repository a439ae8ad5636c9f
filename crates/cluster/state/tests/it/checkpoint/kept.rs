//! The memory of kept states, and the notes of the losses that they guard.

use ::model::history::{Configure, HistoryOp, Kind, Purge, RestoreTerms, UndoRestore};
use ::model::*;
use state::Store;
use state::archive::{Chunks, UnknownRecords, verify_for_restore};

use crate::archive::{fixture, written};
use crate::checkpoint::{checkpoint, installed};

const DAY_MS: u64 = 24 * 60 * 60 * 1000;

const TERMS: RestoreTerms = RestoreTerms {
    time_ms: 0,
    kept_bytes: Some(1),
    forgets_upto: 0,
    locks: None,
    keeps_losses: true,
};

fn apply(store: &mut Store, command: Command) -> Index {
    let applied = store.apply(store.freeze().log_index() + 1, 1, LogEntry::new(1, command));
    applied.result.unwrap();
    applied.index
}

fn history(store: &mut Store, op: HistoryOp) -> Index {
    apply(store, Command::History(Box::new(op)))
}

fn write(store: &mut Store, verb: KvVerb, key: &str, value: &str) {
    apply(store, Command::Kv(KvOp { verb, key: key.into(), value: value.into(), flags: 0 }));
}

fn restore(store: &mut Store, state: &[u8], terms: RestoreTerms) -> Index {
    let (verified, hash) =
        verify_for_restore(state, UnknownRecords::Skip, None, |_, _| {}).unwrap();
    let (id, last_index) = (Uuid::from_u128(1), verified.last_index);
    let begin = RestoreBegin { id, last_index, snapshot_index: 0, part: None, follows: Vec::new() };
    apply(store, Command::RestoreBegin(begin));
    let mut chunks = Chunks::open(state).unwrap();
    for sequence in 0..verified.chunks {
        let records = chunks.next_chunk().unwrap().unwrap();
        apply(store, Command::RestoreChunk(RestoreChunk { id, sequence, records }));
    }
    let commit = RestoreCommit { id, chunks: verified.chunks, hash, terms: Some(terms) };
    apply(store, Command::RestoreCommit(commit))
}

fn with_history() -> Store {
    let mut store = Store::new();
    let enable = Configure { enabled: Some(true), ..Configure::default() };
    history(&mut store, HistoryOp::Configure(enable));
    write(&mut store, KvVerb::Set, "first", "key");
    store
}

fn add_keys(store: &mut Store) {
    for number in 0..1000 {
        write(store, KvVerb::Set, &format!("flood/{number}"), &"x".repeat(100));
    }
}

fn add_services(store: &mut Store) {
    for number in 0..500 {
        let node = Node { name: format!("n{}", number % 10).into(), ..Node::default() };
        let name = Text::from(format!("s{number}"));
        let service = Service { id: name.clone(), name, ..Service::default() };
        let registration = Registration { node, service: Some(service), ..Registration::default() };
        apply(store, Command::Register(Box::new(registration)));
    }
}

/// Returns the memory of the kept states, and checks that a server that starts from a checkpoint counts about as much.
fn kept_bytes(store: &Store) -> u64 {
    let view = store.freeze();
    let bytes = view.size().kept;
    let after_restart = installed(&checkpoint(&view)).unwrap().freeze().size().kept;
    assert!(bytes.abs_diff(after_restart) <= bytes / 10, "{bytes}, then {after_restart}");
    bytes
}

#[test]
fn sixteen_restores_of_one_snapshot_keep_a_fraction_of_the_state() {
    for fill in [add_keys, add_services] {
        let mut store = with_history();
        fill(&mut store);
        let (snapshot, state_bytes) = (written(&store.freeze()), store.freeze().size().total());
        for _ in 0..16 {
            restore(&mut store, &snapshot, TERMS);
        }
        let bytes = kept_bytes(&store);
        assert!(bytes > 0 && bytes < state_bytes / 4, "{bytes} beside {state_bytes}");
    }
}

#[test]
fn keys_that_only_kept_states_have_count_once_until_the_last_of_those_goes() {
    for is_overwritten in [false, true] {
        let mut store = with_history();
        add_keys(&mut store);
        let (snapshot, flood_bytes) = (written(&store.freeze()), store.freeze().size().keys);
        let indexes = [(); 3].map(|()| restore(&mut store, &snapshot, TERMS));
        if is_overwritten {
            add_keys(&mut store);
            add_keys(&mut store);
        } else {
            write(&mut store, KvVerb::DeleteTree, "flood/", "");
        }
        for index in [indexes[1], indexes[2], indexes[0]] {
            let bytes = kept_bytes(&store);
            assert!(bytes.abs_diff(flood_bytes) < flood_bytes / 20, "{bytes} for {flood_bytes}");
            history(&mut store, HistoryOp::ForgetRestore(index));
        }
        assert_eq!(kept_bytes(&store), 0);
    }
}

#[test]
fn a_purge_frees_what_it_removes_from_kept_states() {
    for (fill, kind, prefix) in
        [(add_keys as fn(&mut Store), Kind::Kv, "flood/"), (add_services, Kind::Service, "n")]
    {
        let mut store = with_history();
        let empty = written(&store.freeze());
        fill(&mut store);
        let index = restore(&mut store, &empty, TERMS);
        let before = kept_bytes(&store);
        let purge = Purge { kind, name: prefix.into(), is_prefix: true, index: 0 };
        history(&mut store, HistoryOp::Purge(purge));
        assert!(kept_bytes(&store) < before / 2, "{kind:?}");
        assert!(store.freeze().unkept(index).1.count() >= 500);
    }
}

#[test]
fn an_undo_brings_back_every_kind_of_row_also_after_a_restart() {
    for name in ["full-0.7.1.snap", "from-1.4.0.snap"] {
        let mut store = with_history();
        let empty = written(&store.freeze());
        restore(&mut store, &fixture(name), TERMS);
        let wanted = store.freeze().digest();
        let index = restore(&mut store, &empty, TERMS);
        let mut store = installed(&checkpoint(&store.freeze())).unwrap();
        let undo = UndoRestore { index, terms: TERMS, ..UndoRestore::default() };
        history(&mut store, HistoryOp::UndoRestore(undo));
        // Restored keys get the index of the undo, and deletions are not kept.
        let mut differing = store.freeze().digest().differing_tables(&wanted);
        differing
            .retain(|table| !["keys", "tombstones", "lock-delays", "settings"].contains(table));
        assert_eq!(differing, [""; 0], "{name}");
    }
}

#[test]
fn a_loss_stays_noted_beyond_a_day_unless_the_terms_are_those_of_the_previous_release() {
    for keeps_losses in [true, false] {
        let mut store = with_history();
        let empty = written(&store.freeze());
        add_keys(&mut store);
        let loss = restore(&mut store, &empty, TERMS);
        assert_eq!(store.freeze().losses(2 * DAY_MS).len(), 1);
        restore(&mut store, &empty, RestoreTerms { time_ms: 2 * DAY_MS, keeps_losses, ..TERMS });
        let view = store.freeze();
        assert_eq!(view.guards_loss(loss), keeps_losses);
        assert_eq!(view.spare_bytes() == 0, keeps_losses);
    }
}
