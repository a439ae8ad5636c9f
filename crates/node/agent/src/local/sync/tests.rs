use std::collections::BTreeMap;
use std::time::Duration;

use model::{Node, SERF_HEALTH};
use proptest::collection::{btree_map, vec};
use proptest::prelude::*;
use tokio::time::Instant;

use super::super::LocalConfig;
use super::super::differences::{compare, is_same_check, is_same_node};
use super::super::mock_servers::ModelCatalog;
use super::*;
use crate::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status};

const SECOND: Duration = Duration::from_secs(1);

fn config() -> LocalConfig {
    LocalConfig {
        node: "n1".into(),
        address: "10.0.0.1".into(),
        tagged_addresses: [("lan".into(), "10.0.0.1".into())].into(),
        node_meta: [("rack".into(), "7".into())].into(),
        token: "agent".into(),
        agent_token: "agent".into(),
        check_update_interval: 300 * SECOND,
        ..LocalConfig::default()
    }
}

/// A random operation on a state.
#[derive(Debug, Clone)]
enum Operation {
    Service {
        id: String,
        name: String,
        tags: Option<Vec<String>>,
        checks: usize,
        overridable: bool,
        token: String,
    },
    RemoveService(String),
    Check {
        id: String,
        service: String,
        token: String,
    },
    RemoveCheck(String),
    UpdateTtl(String, Status, String),
    Push(Outcome),
}

fn id() -> impl Strategy<Value = String> {
    // Some differ only in case.
    prop::sample::select(vec!["a", "A", "b", "c"]).prop_map(str::to_owned)
}

fn token() -> impl Strategy<Value = String> {
    prop::sample::select(vec!["", "t"]).prop_map(str::to_owned)
}

fn tags() -> impl Strategy<Value = Option<Vec<String>>> {
    let tag = prop::sample::select(vec!["x", "y"]).prop_map(str::to_owned);
    prop::option::of(vec(tag, 0..3))
}

fn status() -> impl Strategy<Value = Status> {
    prop::sample::select(vec![Status::Passing, Status::Warning, Status::Critical])
}

fn outcome() -> impl Strategy<Value = Outcome> {
    prop::sample::select(vec![Outcome::Done, Outcome::Rejected, Outcome::Failed])
}

fn check_id() -> impl Strategy<Value = String> {
    let ids = ["a", "B", "service:a", "service:A:1", "service:b:2", "k"];
    prop::sample::select(ids.to_vec()).prop_map(str::to_owned)
}

fn operation() -> impl Strategy<Value = Operation> {
    let name = prop::sample::select(vec!["web", "db"]).prop_map(str::to_owned);
    let service = (id(), name, tags(), 0..3_usize, any::<bool>(), token());
    prop_oneof![
        4 => service.prop_map(|(id, name, tags, checks, overridable, token)| Operation::Service {
            id, name, tags, checks, overridable, token,
        }),
        2 => id().prop_map(Operation::RemoveService),
        2 => (check_id(), prop_oneof![Just(String::new()), id()], token())
            .prop_map(|(id, service, token)| Operation::Check { id, service, token }),
        1 => check_id().prop_map(Operation::RemoveCheck),
        4 => (check_id(), status(), "[ab]").prop_map(|(id, status, output)| Operation::UpdateTtl(id, status, output)),
        4 => outcome().prop_map(Operation::Push),
    ]
}

fn ttl() -> CheckDefinition {
    CheckDefinition { kind: Some(CheckKind::Ttl(1000 * SECOND)), ..CheckDefinition::default() }
}

/// Performs an operation; invalid ones are ignored.
fn perform(state: &mut State, model: &mut ModelCatalog, operation: Operation, now: Instant) {
    match operation {
        Operation::Service { id, name, tags, checks, overridable, token } => {
            let tags = tags.map(|tags| tags.into_iter().map(Text::from).collect());
            let definition = ServiceDefinition {
                service: Service {
                    id: id.into(),
                    name: name.into(),
                    tags,
                    enable_tag_override: overridable,
                    ..Service::default()
                },
                checks: vec![ttl(); checks],
                token: token.into(),
            };
            state.register_service(definition, now).unwrap();
        }
        Operation::RemoveService(id) => {
            state.deregister_service(&id.into()).unwrap();
        }
        Operation::Check { id, service, token } => {
            let definition = CheckDefinition {
                id: id.as_str().into(),
                name: id.into(),
                service_id: service.into(),
                token: token.into(),
                ..ttl()
            };
            let _ = state.register_check(definition, now);
        }
        Operation::RemoveCheck(id) => {
            state.deregister_check(&id.into()).unwrap();
        }
        Operation::UpdateTtl(id, status, output) => {
            let _ = state.update_ttl(&id.into(), status, output.into(), now);
        }
        Operation::Push(outcome) => {
            if let Some(push) = state.next_push() {
                if outcome == Outcome::Done {
                    // A rejected command is found by the next comparison.
                    let _ = model.apply(&push.command);
                }
                state.finish_push(&push, outcome);
            }
        }
    }
}

fn model() -> impl Strategy<Value = ModelCatalog> {
    let service = (id(), prop::sample::select(vec!["web", "db"]), tags(), any::<bool>());
    let service = service.prop_map(|(id, name, tags, enable_tag_override)| Service {
        id: id.into(),
        name: name.into(),
        tags: tags.map(|tags| tags.into_iter().map(Text::from).collect()),
        enable_tag_override,
        ..Service::default()
    });
    let check = (check_id(), prop_oneof![Just(String::new()), id()], "[ab]", status());
    let check = check.prop_map(|(id, service, output, status)| Check {
        node: "n1".into(),
        check_id: id.into(),
        status: status.name().into(),
        output: output.into(),
        service_id: service.into(),
        ..Check::default()
    });
    (any::<bool>(), vec(service, 0..4), vec(check, 0..4)).prop_map(
        |(is_present, services, checks)| {
            let mut model = ModelCatalog::default();
            if is_present {
                model.node = Some(Node::default());
                for service in services {
                    model.services.insert(service.id.to_lowercase(), service);
                }
                for check in checks {
                    let service = model.services.get(&check.service_id.to_lowercase());
                    if service.is_some() || check.service_id.is_empty() {
                        model.checks.insert(check.check_id.to_lowercase(), check);
                    }
                }
                model.checks.insert("serfhealth".into(), serf_health());
            }
            model
        },
    )
}

fn serf_health() -> Check {
    Check { check_id: SERF_HEALTH.into(), output: "the leader's".into(), ..Check::default() }
}

/// Compares and pushes all differences to servers that accept everything, and returns the number of
/// commands.
fn sync(state: &mut State, model: &mut ModelCatalog) -> usize {
    let differences = compare(state, &model.catalog());
    state.apply_differences(differences);
    let mut pushes = 0;
    while let Some(push) = state.next_push() {
        model.apply(&push.command).expect("no push is rejected");
        state.finish_push(&push, Outcome::Done);
        pushes += 1;
    }
    pushes
}

/// Asserts that the catalog has this node's services and checks, and otherwise only the leader's
/// check.
fn assert_in_sync(state: &State, model: &ModelCatalog, had_serf_health: bool) {
    let node = model.node.as_ref().expect("the node is there");
    assert!(is_same_node(&state.node, node));
    let here: Vec<&Service> = state.services.values().map(|it| &*it.service).collect();
    assert_eq!(model.services.values().collect::<Vec<_>>(), here);
    let mut checks = model.checks.clone();
    let serf_health = checks.remove(&Text::from("serfhealth"));
    assert_eq!(serf_health.is_some(), had_serf_health);
    if had_serf_health {
        assert_eq!(serf_health, Some(self::serf_health()), "the leader manages this entry");
    }
    assert_eq!(checks.len(), state.checks.len());
    for (key, local_check) in &state.checks {
        assert!(is_same_check(state, local_check, &checks[key]), "{:?}", checks[key]);
    }
    assert!(state.queue.is_empty() && state.removals.is_empty());
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 512, failure_persistence: None, ..ProptestConfig::default() })]

    /// One comparison makes the catalog consistent, whatever changed locally, was lost in transit,
    /// or was written by others.
    #[test]
    fn comparison_brings_the_catalog_in_sync(
        operations in vec(operation(), 0..30),
        mut remote in model(),
        externally_modified in any::<bool>(),
    ) {
        let now = Instant::now();
        let mut state = State::new(&config());
        let mut model = remote.clone();
        for operation in operations {
            perform(&mut state, &mut model, operation, now);
        }
        if !externally_modified {
            remote = model;
        }
        let had_serf_health = remote.checks.contains_key(&Text::from("serfhealth"));
        let older = |key: &Text| state.services.get(key).is_some_and(|here| here.has_new_tags);
        let tags = remote.services.iter().filter(|(key, _)| !older(key));
        let tags: BTreeMap<_, _> = tags.map(|(key, it)| (key.clone(), it.tags.clone())).collect();
        sync(&mut state, &mut remote);
        assert_in_sync(&state, &remote, had_serf_health);
        for (key, local_service) in &state.services {
            if local_service.service.enable_tag_override && let Some(tags) = tags.get(key) {
                prop_assert_eq!(&local_service.service.tags, tags, "the catalog's tags count, unless they are older");
            }
        }
        prop_assert_eq!(sync(&mut state, &mut remote), 0, "once is enough");
    }

    /// While nothing is lost and no one else writes, pushing changes keeps the catalog consistent.
    #[test]
    fn pushing_changes_keeps_the_catalog_in_sync(operations in vec(operation(), 0..30)) {
        let now = Instant::now();
        let mut state = State::new(&config());
        let mut model = ModelCatalog::default();
        model.checks.insert("serfhealth".into(), serf_health());
        sync(&mut state, &mut model);
        for operation in operations {
            let operation = match operation {
                Operation::Push(Outcome::Rejected) => Operation::Push(Outcome::Done),
                other => other,
            };
            perform(&mut state, &mut model, operation, now);
        }
        while !state.queue.is_empty() {
            // Commands that are sent together may overtake each other.
            for push in state.next_pushes().into_iter().rev() {
                model.apply(&push.command).expect("no push is rejected");
                state.finish_push(&push, Outcome::Done);
            }
        }
        assert_in_sync(&state, &model, true);
    }

    /// Positions indicate when an item is synchronised.
    #[test]
    fn items_before_the_first_queue_position_are_synced(operations in vec(operation(), 0..20)) {
        let now = Instant::now();
        let mut state = State::new(&config());
        let mut model = ModelCatalog::default();
        for operation in operations {
            perform(&mut state, &mut model, operation, now);
        }
        let items: Vec<Item> = state.queue.items().cloned().collect();
        let positions: BTreeMap<_, _> = items.into_iter().map(|item| (state.queue.position(&item), item)).collect();
        while let Some(push) = state.next_push() {
            state.finish_push(&push, Outcome::Done);
            let oldest = state.queue.first_position().unwrap_or(u64::MAX);
            for (position, item) in &positions {
                if *position < oldest {
                    prop_assert!(!state.queue.contains(item));
                }
            }
        }
    }

    /// Each item is sent with its own token.
    #[test]
    fn each_item_is_pushed_with_its_own_token(tokens in btree_map("[a-d]", token(), 0..4)) {
        let mut state = State::new(&config());
        for (id, token) in &tokens {
            let definition = CheckDefinition { id: id.as_str().into(), token: token.as_str().into(), ..ttl() };
            state.register_check(definition, Instant::now()).unwrap();
        }
        while let Some(push) = state.next_push() {
            let Command::Register(registration) = &push.command else { unreachable!() };
            for check in &registration.checks {
                let own = match &*tokens[&check.check_id.to_string()] { "" => "agent", own => own };
                prop_assert_eq!(&push.token, &Text::from(own));
            }
            state.finish_push(&push, Outcome::Done);
        }
    }
}

#[test]
fn a_service_takes_its_checks_along() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let definition = |token: &str| ServiceDefinition {
        service: Service { name: "web".into(), ..Service::default() },
        checks: vec![ttl(), ttl()],
        token: token.into(),
    };
    state.register_service(definition("t"), now).unwrap();
    let other = CheckDefinition {
        id: "other".into(),
        service_id: "web".into(),
        token: "u".into(),
        ..ttl()
    };
    state.register_check(other, now).unwrap();
    let push = state.next_push().unwrap();
    let Command::Register(registration) = &push.command else { panic!("{push:?}") };
    assert_eq!(registration.checks.len(), 2);
    assert_eq!(registration.node.tagged_addresses, Some(config().tagged_addresses));
    assert_eq!(push.token, "t");
    state.finish_push(&push, Outcome::Failed);
    assert_eq!(state.queue.items().count(), 4, "nothing is forgotten");
    let push = state.next_push().unwrap();
    state.finish_push(&push, Outcome::Done);
    let push = state.next_push().unwrap();
    assert_eq!(push.token, "u");
    state.finish_push(&push, Outcome::Done);
    assert!(state.next_push().is_none());
    // Later updates are sent alone.
    state.update_ttl(&"service:web:2".into(), Status::Passing, "".into(), now).unwrap();
    let push = state.next_push().unwrap();
    let Command::Register(registration) = &push.command else { panic!("{push:?}") };
    assert!(registration.service.is_none());
    assert_eq!(registration.checks.len(), 1);
}

#[test]
fn rejected_items_wait_for_a_comparison_and_the_node_uses_the_agent_token() {
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let check = CheckDefinition { id: "c".into(), token: "bad".into(), ..ttl() };
    state.register_check(check, Instant::now()).unwrap();
    state.apply_differences(compare(&state, &model.catalog()));
    // The check's token may lack permission for the node.
    let push = state.next_push().unwrap();
    assert_eq!(push.token, "agent");
    model.apply(&push.command).unwrap();
    state.finish_push(&push, Outcome::Done);
    let push = state.next_push().unwrap();
    assert_eq!(push.token, "bad");
    state.finish_push(&push, Outcome::Rejected);
    assert!(state.next_push().is_none());
    let differences = compare(&state, &model.catalog());
    assert_eq!(differences.items, [Item::Check("c".into())].into());
}

#[test]
fn a_rejected_removal_is_tried_once_with_the_agent_token() {
    let mut state = State::new(&config());
    let check = CheckDefinition { id: "c".into(), token: "expired".into(), ..ttl() };
    state.register_check(check, Instant::now()).unwrap();
    sync(&mut state, &mut ModelCatalog::default());
    state.deregister_check(&"c".into()).unwrap();
    for token in ["expired", "agent"] {
        let push = state.next_push().unwrap();
        assert_eq!(push.token, token);
        state.finish_push(&push, Outcome::Rejected);
    }
    assert!(state.next_push().is_none() && state.removals.is_empty());
}

#[test]
fn item_changed_during_a_push_is_pushed_again() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let check = CheckDefinition { id: "c".into(), ..ttl() };
    state.register_check(check, now).unwrap();
    let push = state.next_push().unwrap();
    state.update_ttl(&"c".into(), Status::Passing, "".into(), now).unwrap();
    state.finish_push(&push, Outcome::Done);
    let push = state.next_push().unwrap();
    state.deregister_check(&"c".into()).unwrap();
    state.finish_push(&push, Outcome::Done);
    let push = state.next_push().unwrap();
    std::assert_matches!(push.command, Command::Deregister(_));
    // Registered again before the servers respond.
    let check = CheckDefinition { id: "c".into(), ..ttl() };
    state.register_check(check, now).unwrap();
    state.finish_push(&push, Outcome::Done);
    let push = state.next_push().unwrap();
    std::assert_matches!(push.command, Command::Register(_));
    state.finish_push(&push, Outcome::Done);
    assert!(state.next_push().is_none() && state.removals.is_empty());
}

#[test]
fn a_service_that_is_back_at_once_leaves_no_check_behind() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let definition = |checks| ServiceDefinition {
        service: Service { name: "web".into(), ..Service::default() },
        checks,
        ..ServiceDefinition::default()
    };
    state.register_service(definition(vec![ttl()]), now).unwrap();
    sync(&mut state, &mut model);
    state.deregister_service(&"web".into()).unwrap();
    state.register_service(definition(vec![]), now).unwrap();
    while let Some(push) = state.next_push() {
        model.apply(&push.command).unwrap();
        state.finish_push(&push, Outcome::Done);
    }
    assert_eq!(model.lines(), ["web 0"]);
}

#[test]
fn a_check_that_has_moved_is_not_removed_with_its_former_service() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let definition = |name: &str, checks| ServiceDefinition {
        service: Service { name: name.into(), ..Service::default() },
        checks,
        ..ServiceDefinition::default()
    };
    let check = CheckDefinition { id: "c".into(), ..ttl() };
    state.register_service(definition("old", vec![check.clone()]), now).unwrap();
    sync(&mut state, &mut model);
    state.register_service(definition("new", vec![]), now).unwrap();
    state.deregister_service(&"old".into()).unwrap();
    state.register_check(CheckDefinition { service_id: "new".into(), ..check }, now).unwrap();
    perform(&mut state, &mut model, Operation::Push(Outcome::Done), now);
    state.deregister_check(&"c".into()).unwrap();
    while !state.queue.is_empty() {
        perform(&mut state, &mut model, Operation::Push(Outcome::Done), now);
    }
    assert_eq!(model.lines(), ["new 0"]);
}

#[test]
fn deferred_output_is_not_a_difference() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let check = CheckDefinition { id: "c".into(), ..ttl() };
    state.register_check(check, now).unwrap();
    state.update_ttl(&"c".into(), Status::Critical, "first".into(), now).unwrap();
    sync(&mut state, &mut model);
    state.update_ttl(&"c".into(), Status::Critical, "new".into(), now).unwrap();
    assert_eq!(sync(&mut state, &mut model), 0);
    // Other differences cause an update that contains it.
    model.checks.clear();
    assert_eq!(sync(&mut state, &mut model), 1);
    assert_eq!(model.checks[&Text::from("c")].output, "new");
    assert_eq!(state.next_deadline(), Some(now + 1000 * SECOND), "the queue is empty");
}

#[test]
fn tags_that_were_adopted_survive_a_reload_of_the_same() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let definitions = |tag: &str| super::super::Definitions {
        services: vec![ServiceDefinition {
            service: Service {
                name: "web".into(),
                tags: Some(vec![tag.into()]),
                enable_tag_override: true,
                ..Service::default()
            },
            ..ServiceDefinition::default()
        }],
        ..super::super::Definitions::default()
    };
    let meta = config().node_meta;
    let key = Text::from("web");
    state.reload(definitions("a"), meta.clone(), now).unwrap();
    sync(&mut state, &mut model);
    let changed = Some(vec!["changed".into()]);
    model.services.get_mut(&key).unwrap().tags = changed.clone();
    assert_eq!(sync(&mut state, &mut model), 0);
    state.reload(definitions("a"), meta.clone(), now).unwrap();
    assert_eq!(state.services[&key].service.tags, changed);
    assert!(state.next_push().is_none());
    state.reload(definitions("b"), meta, now).unwrap();
    assert_eq!(state.services[&key].service.tags, Some(vec!["b".into()]));
    assert!(state.next_push().is_some());
}

#[test]
fn tags_that_were_just_defined_are_not_exchanged_for_older_ones() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let mut model = ModelCatalog::default();
    let key = Text::from("web");
    let definition = |tag: &str| ServiceDefinition {
        service: Service {
            name: "web".into(),
            tags: Some(vec![tag.into()]),
            enable_tag_override: true,
            ..Service::default()
        },
        ..ServiceDefinition::default()
    };
    state.register_service(definition("a"), now).unwrap();
    sync(&mut state, &mut model);
    // Requested before the new definition, received after it.
    let catalog = model.catalog();
    state.register_service(definition("b"), now).unwrap();
    state.apply_differences(compare(&state, &catalog));
    let b = Some(vec![Text::from("b")]);
    assert_eq!(state.services[&key].service.tags, b);
    assert_eq!(sync(&mut state, &mut model), 1);
    assert_eq!(model.services[&key].tags, b);
    // After they are sent, the catalog's tags apply.
    let changed = Some(vec![Text::from("changed")]);
    model.services.get_mut(&key).unwrap().tags = changed.clone();
    assert_eq!(sync(&mut state, &mut model), 0);
    assert_eq!(state.services[&key].service.tags, changed);
    // Likewise if the catalog already had the new ones.
    state.register_service(definition("c"), now).unwrap();
    model.services.get_mut(&key).unwrap().tags = Some(vec!["c".into()]);
    state.apply_differences(compare(&state, &model.catalog()));
    assert!(state.next_push().is_none());
    model.services.get_mut(&key).unwrap().tags = changed.clone();
    assert_eq!(sync(&mut state, &mut model), 0);
    assert_eq!(state.services[&key].service.tags, changed);
}

#[test]
fn many_small_checks_are_pushed_in_batches() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let web = ServiceDefinition {
        service: Service { id: "w".repeat(4000).into(), name: "web".into(), ..Service::default() },
        checks: vec![ttl(); 300],
        ..ServiceDefinition::default()
    };
    state.register_service(web, now).unwrap();
    let mut synced = 0;
    while let Some(push) = state.next_push() {
        if let Command::Register(registration) = &push.command {
            let size = registration.checks.iter().map(size_of_check);
            assert!(size.sum::<usize>() <= CHECKS_BYTES_MAX);
            synced += registration.checks.len();
        }
        state.finish_push(&push, Outcome::Done);
    }
    assert_eq!(synced, 300);
}

#[test]
fn many_large_checks_are_pushed_in_batches() {
    let now = Instant::now();
    let mut state = State::new(&config());
    let definition = ServiceDefinition {
        service: Service { name: "web".into(), ..Service::default() },
        checks: vec![CheckDefinition { notes: "x".repeat(400 << 10).into(), ..ttl() }; 5],
        ..ServiceDefinition::default()
    };
    state.register_service(definition, now).unwrap();
    let mut model = ModelCatalog::default();
    assert_eq!(sync(&mut state, &mut model), 4);
    assert_eq!(model.checks.len(), 5);
}

#[test]
fn errors_are_classified_as_failed_or_rejected() {
    let of = |error: Error| Outcome::of(&Err::<(), _>(error.into_remote()));
    assert_eq!(of(Error::PermissionDenied), Outcome::Rejected);
    assert_eq!(of(Error::AclNotFound), Outcome::Rejected);
    assert_eq!(of(Error::invalid("x")), Outcome::Rejected);
    assert_eq!(of(Error::NoLeader), Outcome::Failed);
    assert_eq!(of(Error::OutcomeUnknown), Outcome::Failed);
    assert_eq!(Outcome::of(&Ok(())), Outcome::Done);
}

#[test]
fn deregistering_an_item_unknown_to_the_servers_succeeds() {
    let push = |command| Push::new(command, Text::default(), Vec::new());
    let forget = push(Command::Deregister(Deregistration {
        node: Text::from("n"),
        target: DeregisterTarget::Service(Text::from("web")),
    }));
    let register = push(Command::Register(Box::default()));
    for (error, forgotten, registered) in [
        (Error::invalid("Unknown service 'web'"), Outcome::Done, Outcome::Rejected),
        (Error::PermissionDenied, Outcome::Rejected, Outcome::Rejected),
        (Error::NoLeader, Outcome::Failed, Outcome::Failed),
    ] {
        let answer = Err::<(), _>(error.into_remote());
        assert_eq!(forget.outcome(&answer), forgotten, "{answer:?}");
        assert_eq!(register.outcome(&answer), registered, "{answer:?}");
    }
}

#[test]
fn unknown_entries_are_removed_with_the_first_token_that_is_set() {
    for (file, default, expected) in
        [("file", "default", "file"), ("", "default", "default"), ("", "", "agent")]
    {
        let config = config();
        let mut state = State::new(&config);
        config.file_token.set(file.into());
        config.token.set(default.into());
        let mut differences = Differences::default();
        differences.remove(Item::Service("gone".into()), &"gone".into());
        state.apply_differences(differences);
        assert_eq!(state.next_push().unwrap().token, expected);
    }
}
