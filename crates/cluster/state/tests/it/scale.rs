//! Work in proportion to the request: row budgets, exact wakeups and shared lists.

use std::collections::BTreeSet;
use std::sync::Arc;

use model::*;
use state::{Read, ReadContext, RowBudget, Store, Subscription, WatchSet};

const BUDGET: usize = 50;

pub(crate) fn apply(store: &mut Store, command: Command) {
    let log_index = store.freeze().log_index() + 1;
    store.apply(log_index, 1, LogEntry::new(0, command)).result.unwrap();
    store.publish();
}

/// Registers an instance with one check, as the leader of an upgraded cluster does.
fn instance((node, address): (&str, &str), (name, id): (&str, usize), status: &str) -> Command {
    let id = Text::from(format!("{name}-{id}"));
    let check = Check {
        check_id: id.clone(),
        service_id: id.clone(),
        status: status.into(),
        ..Check::default()
    };
    let mut registration = Registration {
        node: Node { name: node.into(), address: address.into(), ..Node::default() },
        service: Some(Service { id, name: name.into(), ..Service::default() }),
        checks: vec![check],
        ..Default::default()
    };
    registration.keeps_unchanged_node = true;
    Command::Register(Box::new(registration))
}

fn op(verb: KvVerb, key: &str) -> KvOp {
    KvOp { verb, key: key.into(), value: Text::default(), flags: 0 }
}

pub(crate) fn read<Q: Read>(store: &Store, request: &Q) -> Q::Response {
    request.read(&store.freeze(), &mut WatchSet::disabled()).response
}

pub(crate) fn is_long(store: &Store, request: &impl Read) -> bool {
    let (permissions, budget) = (&Permissions::unlimited(), &RowBudget::new(BUDGET));
    request.execute(
        &store.freeze(),
        ReadContext { watch: &mut WatchSet::disabled(), permissions, budget },
    );
    budget.is_exceeded()
}

fn subscribe(store: &Store, request: &impl Read) -> Subscription {
    let (view, mut watch) = (store.reader().view(), WatchSet::enabled());
    request.read(&view, &mut watch);
    store.reader().subscribe(&view, &watch)
}

fn health(service: &str) -> HealthService {
    HealthService { service: service.into(), tag: None, passing_only: false }
}

const HOST: (&str, &str) = ("host", "10.0.0.1");

/// Returns a store with more keys, nodes, instances of `web` and services on [`HOST`] than the budget has rows.
fn large_store() -> Store {
    let mut store = Store::new();
    for number in 0..200 {
        apply(&mut store, Command::Kv(op(KvVerb::Set, &format!("tree/{number}"))));
        apply(&mut store, instance(HOST, ("web", number), PASSING));
        apply(&mut store, instance((&format!("n{number}"), "10.0.0.2"), ("db", 0), PASSING));
    }
    store
}

#[test]
fn reads_of_many_rows_exceed_the_budget() {
    let mut store = large_store();
    let tree = KvList { prefix: "tree/".into() };
    assert!(is_long(&store, &tree));
    assert!(is_long(&store, &KvKeys { prefix: "tree/".into(), separator: "/".into() }));
    assert!(is_long(&store, &TxnRead { ops: vec![op(KvVerb::GetTree, "tree/")] }));
    assert!(is_long(&store, &CatalogNodes));
    assert!(is_long(&store, &CatalogNode { node: HOST.0.into() }));
    assert!(is_long(&store, &CatalogService { service: "db".into(), tag: None }));
    assert!(is_long(&store, &HealthNode { node: HOST.0.into() }));
    assert!(is_long(&store, &HealthChecks { service: "db".into() }));
    assert!(is_long(&store, &HealthState { state: "any".into() }));
    assert!(is_long(&store, &HealthState { state: PASSING.into() }));
    assert!(is_long(&store, &health("db")));

    assert!(!is_long(&store, &AddressLookup { address: [10, 9, 9, 9].into() }));
    assert!(!is_long(&store, &KvList { prefix: "tree/19".into() }));
    assert!(!is_long(&store, &HealthState { state: CRITICAL.into() }));
    assert!(!is_long(&store, &CatalogServices));
    assert!(!is_long(&store, &KvKeys { prefix: "".into(), separator: "/".into() }));
    assert!(!is_long(&store, &CatalogService { service: "db".into(), tag: Some("unused".into()) }));

    apply(&mut store, Command::Kv(op(KvVerb::DeleteTree, "tree/")));
    assert!(is_long(&store, &tree), "tombstones are rows, too");
}

#[test]
fn commands_on_many_rows_exceed_the_budget() {
    let store = large_store();
    let deregister = |node: &str| {
        Command::Deregister(Deregistration { node: node.into(), target: DeregisterTarget::Node })
    };
    for (command, expected) in [
        (Command::Kv(op(KvVerb::DeleteTree, "tree/")), true),
        (Command::Kv(op(KvVerb::DeleteTree, "tree/19")), false),
        (Command::Txn(vec![op(KvVerb::Set, "a"), op(KvVerb::GetTree, "tree/")]), true),
        (instance((HOST.0, "10.0.0.9"), ("web", 0), PASSING), true),
        (instance(HOST, ("web", 0), CRITICAL), false),
        (deregister(HOST.0), true),
        (deregister("n1"), false),
    ] {
        let budget = RowBudget::new(BUDGET);
        store.charge(&command, &budget);
        assert_eq!(budget.is_exceeded(), expected, "{command:?}");
    }
}

#[test]
fn a_check_of_a_node_is_charged_once_for_each_of_its_instances() {
    for (services, expected) in [(4, false), (6, true)] {
        let mut store = Store::new();
        for number in 0..services {
            apply(&mut store, instance(HOST, ("web", number), PASSING));
        }
        let mut command = instance(HOST, ("disk", 0), PASSING);
        let Command::Register(registration) = &mut command else { unreachable!() };
        registration.service = None;
        registration.checks[0].service_id = Text::default();

        let budget = RowBudget::new(BUDGET);
        store.charge(&command, &budget);
        assert_eq!(budget.is_exceeded(), expected, "{services} services");
    }
}

#[test]
fn a_changed_check_leaves_the_other_services_of_its_node_alone() {
    for services in [17, 100] {
        let mut store = Store::new();
        let names: Vec<String> = (0..services).map(|number| format!("s{number}")).collect();
        for name in &names {
            apply(&mut store, instance(HOST, (name, 0), PASSING));
        }
        let subscriptions: Vec<_> =
            names.iter().map(|name| subscribe(&store, &health(name))).collect();
        let woken =
            || (0..services).filter(|at| subscriptions[*at].has_changed()).collect::<Vec<_>>();
        let neighbour = read(&store, &health("s4"));

        apply(&mut store, instance(HOST, ("s3", 0), CRITICAL));
        assert_eq!(woken(), [3]);
        assert!(Arc::ptr_eq(&neighbour[0], &read(&store, &health("s4"))[0]));

        apply(&mut store, instance((HOST.0, "10.0.0.9"), ("s3", 0), CRITICAL));
        assert_eq!(woken().len(), services);
    }
}

#[test]
fn the_list_of_services_is_shared_until_it_changes() {
    let mut store = Store::new();
    apply(&mut store, instance(HOST, ("web", 0), PASSING));
    let list = read(&store, &CatalogServices);
    apply(&mut store, instance(HOST, ("web", 1), PASSING));
    assert_eq!(read(&store, &CatalogServices).as_ptr(), list.as_ptr());
    apply(&mut store, instance(HOST, ("db", 0), PASSING));
    assert_eq!(*read(&store, &CatalogServices), [("db".into(), vec![]), ("web".into(), vec![])]);
    assert_eq!(list.len(), 1);
}

#[test]
fn a_lookup_finds_rare_addresses_without_visiting_every_instance() {
    let mut store = large_store();
    let addresses = |store: &Store, record_type| {
        let lookup = ServiceLookup {
            service: "web".into(),
            tag: None,
            only_passing: true,
            record_type,
            prefer_wan: false,
            limit: 3,
            seed: 7,
            port: None,
        };
        let found = read(store, &lookup);
        assert!(found.has_healthy);
        assert!(!is_long(store, &lookup), "the first lookup has grouped the instances");
        let addresses = found.endpoints.iter().map(|endpoint| endpoint.node.address.to_string());
        Vec::from_iter(addresses.collect::<BTreeSet<_>>())
    };
    assert_eq!(addresses(&store, RecordType::A), [HOST.1]);
    assert!(addresses(&store, RecordType::Aaaa).is_empty());

    apply(&mut store, instance(("v4", "10.0.0.4"), ("web", 0), PASSING));
    apply(&mut store, instance(("v6", "fd00::6"), ("web", 0), PASSING));
    apply(&mut store, instance(("slow", "10.0.0.5"), ("web", 0), "warning"));
    assert_eq!(addresses(&store, RecordType::A), [HOST.1, "10.0.0.4"]);
    assert_eq!(addresses(&store, RecordType::Aaaa), ["fd00::6"]);

    apply(&mut store, instance((HOST.0, "fd00::1"), ("db", 0), PASSING));
    assert_eq!(addresses(&store, RecordType::A), ["10.0.0.4"]);
    assert_eq!(addresses(&store, RecordType::Aaaa), ["fd00::1", "fd00::6"]);
}

#[test]
fn wakeups_can_be_delivered_in_portions() {
    let mut store = Store::new();
    let subscriptions: Vec<_> =
        (0..10).map(|_| subscribe(&store, &KvGet { key: "k".into() })).collect();
    let woken = || subscriptions.iter().filter(|subscription| subscription.has_changed()).count();
    store.apply(1, 1, LogEntry::new(0, Command::Kv(op(KvVerb::Set, "k"))));
    let mut wakeups = store.publish();
    assert!(wakeups.wake(4));
    assert_eq!(woken(), 4);
    drop(wakeups);
    assert_eq!(woken(), 10);
}

/// With work that is quadratic in the rows, this test takes minutes at its full size.
#[test]
fn many_checks_and_services_of_one_node_are_written_and_removed() {
    let rows = testkit::size(2_500, 10_000);
    let mut store = Store::new();
    for number in 0..rows {
        apply(&mut store, instance(HOST, ("web", number), PASSING));
    }
    let mut command = instance(HOST, ("db", 0), PASSING);
    let Command::Register(registration) = &mut command else { unreachable!() };
    let check = registration.checks.remove(0);
    let checks = (0..rows).map(|n| Check { check_id: format!("c{n}").into(), ..check.clone() });
    registration.checks.extend(checks);
    apply(&mut store, command);
    assert_eq!(read(&store, &health("db"))[0].checks.len(), rows);

    let budget = RowBudget::new(BUDGET);
    store.charge(&instance(HOST, ("db", 0), PASSING), &budget);
    assert!(budget.is_exceeded(), "an instance is built from all its checks");

    let node = Deregistration { node: HOST.0.into(), target: DeregisterTarget::Node };
    apply(&mut store, Command::Deregister(node));
    assert!(read(&store, &health("db")).is_empty() && read(&store, &health("web")).is_empty());
}
