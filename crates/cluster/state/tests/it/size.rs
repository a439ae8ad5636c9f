//! The counted size of the state against the allocator, and the estimates against the counted size.

use std::ops::Range;
use std::sync::Arc;

use ::model::history::{HistoryOp, Image, Kind, Revert, RevertCause, RowWrite};
use ::model::*;
use proptest::prelude::*;
use state::archive::{UnknownRecords, verify};
use state::{Read, Store, WatchSet};

use crate::archive::{fixture, restored, written};
use crate::checkpoint::checkpoint;
use crate::model::{cases, entries};
use floods::*;

mod floods;
mod removals;

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn with_base() -> Store {
    let mut store = Store::new();
    for command in base() {
        apply(&mut store, command);
    }
    store
}

fn total(store: &Store) -> i64 {
    store.freeze().size().total().cast_signed()
}

fn apply(store: &mut Store, mut command: Command) {
    let log_index = store.freeze().log_index();
    if let Command::KvReplication(KvReplicationOp::Apply(batch)) = &mut command
        && store.freeze().key_count() > 0
    {
        batch.revision = log_index;
    }
    store.apply(log_index + 1, 1, LogEntry::new(0, command)).result.unwrap();
}

/// Returns the number of a round. The order of insertion decides how full the nodes of the indexes are.
fn number(round: u32, is_ordered: bool) -> u32 {
    let hash = rapidhash::v3::rapidhash_v3(&round.to_le_bytes());
    if is_ordered { round } else { u32::try_from(hash >> 32).unwrap() }
}

fn is_within(percent: i64, estimate: i64, real: i64) -> bool {
    (estimate - real).abs() * 100 < real.abs() * percent
}

/// Returns the bytes of the blocks that the process has allocated.
fn allocated() -> i64 {
    mimalloc::collect(true);
    let stats = mimalloc::stats_json().unwrap();
    let stats: serde_json::Value = serde_json::from_str(stats.as_str()).unwrap();
    stats["allocated"]["current"].as_i64().unwrap()
}

/// Applies rounds of a flood. Returns the counted size and the allocated memory after them.
fn measure(store: &mut Store, flood: &Flood, rounds: Range<u32>, is_ordered: bool) -> (i64, i64) {
    let (_, _, commands) = flood;
    for round in rounds {
        for command in commands(number(round, is_ordered)) {
            apply(store, command);
        }
        store.publish();
    }
    // The first use compiles a template.
    let view = store.freeze();
    for query in QueryList.read(&view, &mut WatchSet::disabled()).response {
        let request = QueryExplain { query: format!("{}-name", query.name).into() };
        request.read(&view, &mut WatchSet::disabled());
    }
    (total(store), allocated())
}

/// Returns whether the test runs in a process of its own, for which the allocator counts. Otherwise runs it in one.
fn is_alone() -> bool {
    const IS_ALONE: &str = "STATE_TEST_IS_ALONE";
    if std::env::var_os(IS_ALONE).is_some() {
        return true;
    }
    let output = std::process::Command::new(std::env::current_exe().unwrap())
        .args([std::thread::current().name().unwrap(), "--exact", "--nocapture"])
        .env(IS_ALONE, "1")
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert!(printed.contains(" 1 passed;"), "{}", String::from_utf8_lossy(&output.stderr));
    false
}

#[test]
fn the_counted_size_is_within_a_fifth_of_the_allocated_memory() {
    if !is_alone() {
        return;
    }
    let mut misses = Vec::new();
    for flood @ (name, rounds, _) in FLOODS {
        for is_ordered in [true, false] {
            // The first round allocates the roots of the tables, which are not counted.
            let mut store = with_base();
            let before = measure(&mut store, flood, 0..1, is_ordered);
            let after = measure(&mut store, flood, 1..rounds + 1, is_ordered);
            let counted = after.0 - before.0;
            let allocated = after.1 - before.1;
            if !is_within(20, counted, allocated) {
                misses.push(format!("{name}: {counted} bytes instead of {allocated}"));
            }
        }
    }
    assert_eq!(misses, [""; 0]);
}

#[test]
fn growth_checkpoints_and_snapshots_agree_with_the_counted_size() {
    for (name, rounds, commands) in FLOODS {
        let mut store = with_base();
        // This is enough instances for an index of labels.
        for round in 0..(*rounds).min(70) {
            for command in commands(round) {
                let before = total(&store);
                let growth = store.freeze().growth(&command);
                apply(&mut store, command);
                let change = total(&store) - before;
                // The first rows add names, and the 65th instance adds the labels of all.
                if round > 0 && round != 64 && *name != "lock-delays" {
                    assert!(is_within(20, growth, change), "{name} {round}: {growth} for {change}");
                }
            }
        }
        let view = store.freeze();
        checkpoint(&view);
        let snapshot = written(&view);
        let verified = verify(&snapshot[..], UnknownRecords::Refuse).unwrap();
        assert_eq!(verified.memory_bytes, restored_size(&snapshot), "{name}");
    }
}

/// Returns the size of a snapshot's state, without the empty one that it replaces.
fn restored_size(snapshot: &[u8]) -> u64 {
    StateSize { kept: 0, ..restored(snapshot).size() }.total()
}

#[test]
fn verification_predicts_the_size_of_the_originals_snapshots() {
    for name in ["full-0.7.1.snap", "from-1.4.0.snap"] {
        let snapshot = fixture(name);
        let verified = verify(&snapshot[..], UnknownRecords::Skip).unwrap();
        let real = restored_size(&snapshot).cast_signed();
        assert!(is_within(1, verified.memory_bytes.cast_signed(), real), "{name}");
    }
}

#[test]
fn a_write_that_is_no_larger_has_no_growth() {
    let with_status = |status: &str| {
        let check = Check { status: status.into(), ..check(1, 100) };
        register(base_node(), None, vec![check])
    };
    let with_tag =
        |n, tag: &str| on_node(Service { tags: Some(vec![tag.into()]), ..service(n, "db") });
    let mut store = with_base();
    let stored = [
        set("k", 100),
        session(id(1), 0),
        lock(1, id(1)),
        with_status("passing"),
        with_tag(1, "replica"),
        with_tag(2, "replica"),
        checked_service(3),
        acl(AclOp::TokenCreate { token: token(1, 3), ttl: None }),
    ];
    for command in stored {
        apply(&mut store, command);
    }
    let view = store.freeze();
    for command in [
        set("k", 100),
        Command::KeepUnchanged(Box::new(set("k", 99))),
        Command::Txn(vec![op(KvVerb::Set, "k", 5000), op(KvVerb::Set, "k", 100)]),
        lock(1, id(1)),
        with_status("warning"),
        with_status("critical"),
        with_tag(1, "primary"),
        checked_service(3),
        acl(AclOp::TokenUpdate(token(1, 3))),
        Command::Kv(op(KvVerb::Delete, "missing", 0)),
        Command::Kv(op(KvVerb::DeleteTree, "missing/", 0)),
        Command::SessionDestroy(id(2)),
        Command::Deregister(Deregistration {
            node: "missing".into(),
            target: DeregisterTarget::Node,
        }),
        acl(AclOp::TokenDelete(id(2))),
    ] {
        assert_eq!(view.growth(&command), 0, "{command:?}");
    }
}

#[test]
fn a_new_name_grows_the_state_although_its_row_is_no_larger() {
    let with_status = |status: &str| {
        let check = Check { status: status.into(), ..check(1, 0) };
        register(base_node(), None, vec![check])
    };
    let mut store = with_base();
    apply(&mut store, on_node(service(1, "one")));
    apply(&mut store, with_status("one"));
    for command in [on_node(service(1, "two")), with_status("two")] {
        let before = total(&store);
        let growth = store.freeze().growth(&command);
        apply(&mut store, command);
        assert!(growth > 0);
        assert_eq!(growth, total(&store) - before);
    }
}

#[test]
fn a_write_that_multiplies_is_estimated_in_full() {
    let checks =
        |numbers: Range<u32>| register(base_node(), None, numbers.map(|n| check(n, 0)).collect());
    let tags = Some((0..1000).map(|n| n.to_string().into()).collect());
    let mut store = with_base();
    for command in [set("k", 100_000), checked_service(0), checks(0..1), session(id(1), 1)] {
        assert!(store.freeze().has_small_growth(&command), "{command:?}");
    }
    for n in 0..600 {
        apply(&mut store, on_node(service(n, "web")));
    }
    for command in [
        checks(0..1),
        checks(1..300),
        on_node(service(600, "web")),
        on_node(Service { tags, ..service(0, "db") }),
    ] {
        let before = total(&store);
        let view = store.freeze();
        assert!(!view.has_small_growth(&command));
        let growth = view.growth(&command);
        apply(&mut store, command);
        assert!(
            is_within(5, growth, total(&store) - before),
            "{growth} for {}",
            total(&store) - before
        );
    }
}

#[test]
fn deletions_free_each_row_once_and_visit_few() {
    let mut store = Store::new();
    apply(&mut store, set("large", 10_000));
    apply(&mut store, set("a-key-that-is-not-inline", 0));
    apply(
        &mut store,
        Command::Txn((0..1000).map(|n| op(KvVerb::Set, &format!("tree/{n}"), 100)).collect()),
    );
    let view = store.freeze();
    let delete = |key| op(KvVerb::Delete, key, 0);

    let ops = vec![
        delete("large"),
        delete("large"),
        op(KvVerb::DeleteTree, "l", 0),
        op(KvVerb::Set, "new", 15_000),
    ];
    assert!(view.growth(&Command::Txn(ops)) > 5000);
    assert!(view.growth(&Command::Kv(delete("a-key-that-is-not-inline"))) < 0);

    let of_one = view.growth(&Command::Kv(delete("tree/1")));
    let of_tree = view.growth(&Command::Kv(op(KvVerb::DeleteTree, "tree/", 0)));
    assert!((200..300).contains(&(of_tree / of_one)), "{of_tree}");
}

#[test]
fn a_revert_grows_by_the_rows_that_it_brings_back() {
    let entry = KvEntry::new(&KvParts { key: b"k", value: &[0; 1000], ..KvParts::default() });
    let node = Image::Node(Arc::new(base_node()));
    let row = |kind, name: &str, image| RowWrite {
        kind,
        name: name.into(),
        expected: None,
        image: Some(image),
    };
    let revert = Revert {
        id: id(1),
        sequence: 0,
        is_last: true,
        cause: RevertCause::Undo,
        timeline: id(2),
        rows: vec![row(Kind::Kv, "k", Image::Kv(entry.clone())), row(Kind::Node, NODE, node)],
        writes_catalog: true,
        spares_sessions: true,
    };
    let growth =
        with_base().freeze().growth(&Command::History(Box::new(HistoryOp::Revert(revert))));
    assert_eq!(growth, state::key_size(&entry).cast_signed());
}

proptest! {
    #![proptest_config(cases())]

    /// Cascades and rollbacks leave no trace in the count, and no command adds much more than its estimate.
    #[test]
    fn the_size_depends_on_the_rows_alone(entries in entries()) {
        /// What a registration may add to the indexes of last changes, beside its rows.
        const NAMES_MAX: i64 = 1000;
        let mut store = Store::new();
        for (log_index, entry) in (1..).zip(entries) {
            let before = total(&store);
            let growth = store.freeze().growth(&entry.command);
            let command = entry.command.clone();
            store.apply(log_index, 1, entry);
            let change = total(&store) - before;
            prop_assert!(change <= growth.max(0) + NAMES_MAX, "{} for {}: {:?}", growth, change, command);
        }
        checkpoint(&store.freeze());
    }
}
