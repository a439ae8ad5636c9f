//! Listings of keys skip folders and what the rules hide, and still have the indexes of all readable keys.

use std::collections::{BTreeMap, BTreeSet};

use model::*;
use proptest::prelude::*;
use state::{IndexedResponse, Read, ReadContext, RowBudget, Store, WatchSet};

use crate::summary::apply;

fn op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: Text::default(), flags: 0 }
}

/// Returns the response, and the rows that it has cost.
fn read<Q: Read>(
    store: &Store,
    request: &Q,
    permissions: &Permissions,
) -> (IndexedResponse<Q::Response>, usize) {
    let (watch, budget) = (&mut WatchSet::disabled(), &RowBudget::unlimited());
    (request.execute(&store.freeze(), ReadContext { watch, permissions, budget }), budget.spent())
}

#[test]
fn the_cost_of_a_listing_follows_its_answer() {
    let mut store = Store::new();
    let keys = (0..20_000).map(|number| format!("top/f{}/k{number}", number % 10));
    apply(&mut store, Command::Txn(keys.map(|key| op(KvVerb::Set, &key)).collect()));
    apply(&mut store, Command::Kv(op(KvVerb::DeleteTree, "top/f1/")));
    let own = apply(&mut store, Command::Kv(op(KvVerb::Set, "top/own/state")));
    let all = &Permissions::unlimited();
    let folders = KvKeys { prefix: "top/".into(), separator: "/".into() };
    read(&store, &folders, all);
    let newest = apply(&mut store, Command::Kv(op(KvVerb::Set, "top/f5/k10005")));

    let (found, cost) = read(&store, &folders, all);
    assert_eq!((found.response.len(), found.index), (10, newest));
    assert!(cost < 1500, "{cost}");
    for (locked_only, total) in [(false, 1), (true, 0)] {
        let top = KeySummaries {
            separator: "/".into(),
            locked_only,
            limit: 200,
            ..KeySummaries::default()
        };
        let (found, cost) = read(&store, &top, all);
        assert_eq!((found.response.total, found.index), (total, newest));
        assert!(cost < 10, "{cost}");
    }
    let rules = [Rule::prefix(Resource::Key, "top/own/", Access::Read)];
    let limited = Permissions::limited(Policy::merge(rules, Access::Deny), true);
    let (found, cost) = read(&store, &KvList { prefix: Text::default() }, &limited);
    assert_eq!((found.response.len(), found.last_change), (1, own));
    assert!(cost < 20, "{cost}");
}

#[test]
fn a_write_wakes_only_the_missing_folders_beside_it_whose_token_may_read_it() {
    let rules = [
        Rule::prefix(Resource::Key, "config/web", Access::Read),
        Rule::exact(Resource::Key, "config/shared", Access::Read),
    ];
    let narrow = &Permissions::limited(Policy::merge(rules, Access::Deny), true);
    let all = &Permissions::unlimited();
    for (permissions, prefix, key, wakes) in [
        (all, "config/web,test/", "config/web/port", true),
        (all, "config/web,test", "config/db/port", true),
        (all, "config/web,test/", "jobs/last", false),
        (all, "config/web/test/", "config/db/port", false),
        (all, "missing/", "jobs/last", false),
        (all, "config/full/", "config/web/port", false),
        (all, "config/emptied/", "config/web/port", false),
        (narrow, "config/web,test/", "config/web/port", true),
        (narrow, "config/web,test/", "config/shared", true),
        (narrow, "config/web,test/", "config/db/port", false),
    ] {
        let mut store = Store::new();
        apply(&mut store, Command::Kv(op(KvVerb::Set, "config/full/a")));
        apply(&mut store, Command::Kv(op(KvVerb::Set, "config/emptied/a")));
        apply(&mut store, Command::Kv(op(KvVerb::Delete, "config/emptied/a")));
        let request = KvList { prefix: prefix.into() };
        let index = read(&store, &request, permissions).0.index;
        // A subscription finds what to watch with a read that has no budget.
        let mut watch = WatchSet::enabled();
        let cx = ReadContext { watch: &mut watch, permissions, budget: &RowBudget::new(0) };
        request.execute(&store.freeze(), cx);
        let subscription = store.reader().subscribe(&store.freeze(), &watch);

        apply(&mut store, Command::Kv(op(KvVerb::Set, key)));
        let is_newer = read(&store, &request, permissions).0.is_newer_than(index);
        assert_eq!((subscription.has_changed(), is_newer), (wakes, wakes), "{prefix} after {key}");
    }
}

proptest! {
    #[test]
    fn a_listing_has_exactly_the_readable_keys(
        writes in proptest::collection::vec((any::<bool>(), "[ab]{1,2}(/[ab]{1,2}){0,2}"), 0..40),
        rules in proptest::collection::vec((any::<bool>(), any::<bool>(), "[ab]{0,2}(/[ab]{0,2})?"), 0..6),
        prefix in "([ab]/?)?",
    ) {
        let (mut store, mut changes) = (Store::new(), BTreeMap::new());
        for (is_deleted, key) in writes {
            let mut index = apply(&mut store, Command::Kv(op(KvVerb::Set, &key)));
            if is_deleted {
                index = apply(&mut store, Command::Kv(op(KvVerb::Delete, &key)));
            }
            changes.insert(key, (index, is_deleted));
        }
        let rules = rules.into_iter().map(|(is_prefix, is_allowed, name)| {
            let access = if is_allowed { Access::Read } else { Access::Deny };
            Rule { is_prefix, ..Rule::exact(Resource::Key, name, access) }
        });
        let permissions = &Permissions::limited(Policy::merge(rules, Access::Deny), true);
        changes.retain(|key, _| key.starts_with(&prefix) && permissions.allows(Resource::Key, key.as_bytes(), Access::Read));
        // The whole table has an index even before its first write.
        let is_whole = prefix.is_empty() && permissions.allows_prefix(Resource::Key, b"", Access::Read);
        let newest = changes.values().map(|it| it.0).max().unwrap_or(is_whole.into());
        changes.retain(|_, (_, is_deleted)| !*is_deleted);
        let folder = |key: &String| key[prefix.len()..].find('/').map_or(key.clone(), |at| key[..=prefix.len() + at].to_owned());
        let folders = BTreeSet::from_iter(changes.keys().map(folder));

        let (list, _) = read(&store, &KvList { prefix: prefix.as_str().into() }, permissions);
        prop_assert!(list.response.iter().map(KvEntry::key).eq(changes.keys().map(String::as_bytes)));
        let (keys, _) = read(&store, &KvKeys { prefix: prefix.as_str().into(), separator: "/".into() }, permissions);
        prop_assert!(keys.response.iter().map(Text::to_string).eq(folders));
        prop_assert_eq!((list.last_change, keys.last_change), (newest, newest));
    }
}

#[test]
fn usage_adds_up_to_the_counted_size_and_is_bounded() {
    let mut store = Store::new();
    let long = "n".repeat(KvUsage::NAME_BYTES_MAX / 2);
    let mut keys = Vec::from_iter((0..3000).map(|number| format!("flat/{number:04}")));
    keys.extend((0..5).map(|number| format!("long/{number}{long}")));
    apply(&mut store, Command::Txn(keys.iter().map(|key| op(KvVerb::Set, key)).collect()));
    let usage = |prefix: &str, limit| {
        let request = KvUsage { prefix: prefix.into(), limit };
        read(&store, &request, &Permissions::unlimited())
    };
    let all = KeysSize { bytes: store.freeze().size().keys, keys: 3005 };
    for prefix in ["", "/"] {
        assert_eq!(usage(prefix, 9).0.response.total(), all);
    }
    for (prefix, listed, rest) in [("flat/", 1000, 2000), ("/flat/", 1000, 2000), ("long/", 2, 3)] {
        let (found, cost) = usage(prefix, usize::MAX);
        assert_eq!((found.response.largest.len(), found.response.rest_names), (listed, rest));
        // The budget moves a long count off the event loop.
        assert!(cost > listed, "{cost}");
    }
}

proptest! {
    #[test]
    fn usage_has_the_largest_readable_names_and_the_sum_of_the_others(
        sizes in prop::collection::btree_map("[ab](/?[abc]){0,3}/?", 0..200_usize, 0..30),
        prefix in "([ab]/?)?",
        hidden in "[ab]/[abc]",
        limit in 0..6_usize,
    ) {
        let mut store = Store::new();
        let mut names = BTreeMap::<Text, KeysSize>::new();
        for (key, size) in &sizes {
            let value = vec![0; *size];
            let set = KvOp { value: value[..].into(), ..op(KvVerb::Set, key) };
            apply(&mut store, Command::Txn(vec![set]));
            if key.starts_with(&prefix) && !key.starts_with(&hidden) {
                let end = key[prefix.len()..].find('/').map_or(key.len(), |at| prefix.len() + at + 1);
                let parts = KvParts { key: key.as_bytes(), value: &value, ..KvParts::default() };
                let bytes = state::key_size(&KvEntry::new(&parts));
                *names.entry(key[..end].into()).or_default() += KeysSize { bytes, keys: 1 };
            }
        }
        let mut expected = KvSizes { largest: Vec::from_iter(names), ..KvSizes::default() };
        expected.largest.sort_by_key(|(_, size)| std::cmp::Reverse(*size));
        for (_, size) in expected.largest.split_off(limit.min(expected.largest.len())) {
            expected.rest += size;
            expected.rest_names += 1;
        }
        let rules = [Rule::prefix(Resource::Key, hidden.as_str(), Access::Deny)];
        let permissions = Permissions::limited(Policy::merge(rules, Access::Read), true);
        let request = KvUsage { prefix: prefix.as_str().into(), limit };
        prop_assert_eq!(read(&store, &request, &permissions).0.response, expected);
    }
}
