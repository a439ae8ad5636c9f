//! The memory of entries that end a flood, while readers hold the old version and the journal holds the record.

use ::model::history::{Configure, HistoryOp};
use ::model::*;

use super::floods::{METHOD, SESSION, acl, base_node, checked_service, lock, login, op, set};
use super::{allocated, apply, is_alone, with_base};

/// A name, the rounds and the command of the flood, its end, and the most percent of the flood that the end may take.
type Case = (&'static str, u32, fn(u32) -> Command, Command, i64);

#[test]
fn ending_a_flood_takes_a_small_part_of_its_memory() {
    if !is_alone() {
        return;
    }
    let key = |n| set(&format!("app/{n:036}"), 3);
    let long_lock =
        |n: u32| Command::Kv(op(KvVerb::Lock(SESSION.to_string().into()), &n.to_string(), 20_000));
    let tree = || op(KvVerb::DeleteTree, "", 0);
    let failing = Command::Txn(vec![tree(), op(KvVerb::Get, "missing", 0)]);
    let node = Deregistration { node: base_node().name, target: DeregisterTarget::Node };
    let cases: [Case; 7] = [
        ("tree", 10_000, key, Command::Kv(tree()), 15),
        ("rollback", 10_000, key, failing, 1),
        ("locked tree", 5000, |n| lock(n, SESSION), Command::Kv(tree()), 10),
        ("long values", 200, long_lock, Command::SessionDestroy(SESSION), 3),
        ("locks", 5000, |n| lock(n, SESSION), Command::SessionDestroy(SESSION), 60),
        ("node", 1500, checked_service, Command::Deregister(node), 25),
        ("auth method", 1500, login, acl(AclOp::AuthMethodDelete(METHOD.into())), 40),
    ];
    let mut misses = Vec::new();
    for (name, rounds, flood, end, percent_max) in cases {
        let mut store = with_base();
        let enable = Configure { enabled: Some(true), ..Configure::default() };
        apply(&mut store, Command::History(Box::new(HistoryOp::Configure(enable))));
        let empty = allocated();
        for round in 0..rounds {
            apply(&mut store, flood(round));
        }
        store.publish();
        let full = allocated();
        let applied = store.apply(store.freeze().log_index() + 1, 1, LogEntry::new(0, end));
        let percent = (allocated() - full) * 100 / (full - empty);
        assert_eq!(applied.record.is_none(), name == "rollback");
        if percent > percent_max {
            misses.push(format!("{name}: {percent} %"));
        }
    }
    assert_eq!(misses, [""; 0]);
}
