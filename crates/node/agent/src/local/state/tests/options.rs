//! The options of checks that Consul added after 0.7.1.

use super::*;

#[test]
fn the_first_result_sets_the_status_whatever_the_thresholds() {
    use Status::{Critical, Passing, Warning};
    for (initial, result) in [(Critical, Passing), (Critical, Warning), (Passing, Critical)] {
        let mut fixture = Fixture::new();
        fixture.check(CheckDefinition {
            status: Some(initial),
            success_before_passing: 3,
            failures_before_warning: 2,
            failures_before_critical: 3,
            ..tcp("c")
        });
        fixture.report("c", result);
        assert_eq!(fixture.status("c"), result.name());
    }
}

#[test]
fn a_registration_does_not_revive_an_expired_check() {
    let mut fixture = Fixture::new();
    let definition = CheckDefinition { status: Some(Status::Passing), ..ttl("c") };
    fixture.check(definition.clone());
    fixture.advance(11 * SECOND);
    fixture.check(definition);
    assert_eq!(fixture.status("c"), "critical");
}

#[test]
fn only_a_result_starts_the_time_until_deregistration() {
    let mut fixture = Fixture::new();
    let definition = CheckDefinition { deregister_after: 60 * SECOND, ..of("a", tcp("c")) };
    fixture.service("a", vec![definition.clone()]);
    fixture.service("a", vec![definition.clone()]);
    fixture.service("b", Vec::new());
    fixture.advance(600 * SECOND);
    fixture.report("c", Status::Critical);
    fixture.advance(59 * SECOND);
    fixture.check(definition);
    fixture.advance(59 * SECOND);
    assert_eq!(fixture.ids(), ["a", "b", "c"]);
    fixture.advance(31 * SECOND);
    assert_eq!(fixture.ids(), ["b"]);
}

#[test]
fn the_derived_id_finds_a_named_check_only_if_no_check_has_it() {
    let mut fixture = Fixture::new();
    fixture.service("api", vec![ttl("")]);
    fixture.service("api", vec![ttl("alive")]);
    assert_eq!(fixture.ids(), ["api", "alive", "service:api"]);
    assert_eq!(fixture.state.renamed_check(&"service:api".into()), None);
    fixture.state.deregister_check(&"service:api".into()).unwrap();
    assert_eq!(fixture.state.renamed_check(&"service:api".into()), Some("alive".into()));
}

#[test]
fn discarded_output_causes_no_update() {
    let mut config = config();
    config.checks.discards_output = true;
    let mut fixture = Fixture::with(&config);
    fixture.check(ttl("c"));
    fixture.drain_queue();
    fixture.update_ttl("c", Status::Critical, "down");
    assert_eq!((fixture.status_and_output("c"), fixture.drain_queue().len()), (critical(), 0));
}

#[test]
fn the_node_is_sent_before_restored_services_without_a_comparison() {
    let Fixture { mut state, now } = Fixture::new();
    let persisted =
        PersistedState { services: vec![service("web", Vec::new())], ..PersistedState::default() };
    state.load(Definitions::default(), persisted, now).unwrap();
    let tokens: Vec<_> = std::iter::from_fn(|| state.next_push()).map(|it| it.token).collect();
    assert_eq!(tokens, ["agent", "of web"]);
}

#[test]
fn a_hidden_own_service_is_still_synced() {
    let own_service = Some(service("consul", Vec::new()).service);
    let state = State::new(&LocalConfig { own_service, ..config() });
    assert_eq!((state.services().len(), state.counts().services), (0, 0));
    assert!(state.queue.contains(&Item::Service("consul".into())));
}

#[test]
fn a_check_that_cannot_be_restored_is_critical_until_it_is_registered_again() {
    let large = CheckDefinition { notes: "x".repeat(1 << 20).into(), ..of("web", ttl("large")) };
    let persisted = PersistedState {
        services: vec![service("web", Vec::new())],
        checks: vec![CheckDefinition { kind: None, ..of("web", ttl("c")) }, large],
        reasons: [("c".into(), "torn".into())].into(),
        ..PersistedState::default()
    };
    let mut fixture = Fixture::new();
    fixture.state.load(Definitions::default(), persisted, fixture.now).unwrap();
    assert_eq!(fixture.status_and_output("c"), ("critical".into(), "torn".into()));
    assert!(fixture.status_and_output("large").1.contains("larger than"));
    assert_eq!(fixture.state.token_of_check(&"c".into()), "of web");
    assert_eq!(fixture.file_changes(), []);
    fixture.check(CheckDefinition { status: Some(Status::Passing), ..of("web", ttl("c")) });
    assert_eq!(fixture.status_and_output("c"), ("passing".into(), String::new()));
}

#[test]
fn failures_warn_before_they_are_critical() {
    let mut fixture = Fixture::new();
    let check = CheckDefinition { failures_before_warning: 2, ..tcp("c") };
    fixture.check(CheckDefinition { failures_before_critical: 4, ..check });
    let fail = |fixture: &mut Fixture| {
        [(); 4].map(|()| {
            fixture.report("c", Status::Critical);
            fixture.status("c")
        })
    };
    assert_eq!(fail(&mut fixture), ["critical"; 4], "a failure never improves the status");
    fixture.report("c", Status::Passing);
    assert_eq!(fail(&mut fixture), ["passing", "warning", "warning", "critical"]);
}

#[test]
fn a_check_can_only_lower_the_output_size() {
    let mut fixture = Fixture::new();
    for (output_max_size, expected) in [(0, 4096), (10, 10), (9000, 4096)] {
        fixture.service("web", vec![CheckDefinition { output_max_size, ..tcp("c") }]);
        let started = fixture.state.take_effects().into_iter().any(
            |it| matches!(it, Effect::StartCheck { output_max, .. } if output_max == expected),
        );
        assert!(started, "{output_max_size}");
    }
}

#[test]
fn replaced_checks_leave_the_disk_and_the_catalog() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl("a"), ttl("b")]);
    fixture.check(ttl("node"));
    fixture.drain_queue();
    let options = crate::RegisterOptions { replaces_checks: true, resets_changed_checks: false };
    fixture
        .state
        .register_service_with(service("web", vec![ttl("b")]), options, fixture.now)
        .unwrap();
    assert_eq!(fixture.ids(), ["web", "b", "node"]);
    assert_eq!(fixture.drain_queue(), ["web", "check b", "-check a"]);
    assert!(fixture.file_changes().contains(&FileChange::RemoveCheck("a".into())));
}

#[test]
fn derived_ids_find_the_checks_that_a_file_has_named() {
    let Fixture { mut state, now, .. } = Fixture::new();
    for defined in [service("db:1", vec![ttl("up")]), service("web", vec![ttl(""), ttl("b")])] {
        state.put_service(defined, Origin::File, now).unwrap();
    }
    for (derived, expected) in [
        ("service:db:1", Some("up")),
        ("service:WEB:2", Some("b")),
        ("service:web:1", None),
        ("service:web:0", None),
        ("service:web", None),
        ("service:db:1:1", None),
    ] {
        assert_eq!(state.renamed_check(&derived.into()), expected.map(Text::from), "{derived}");
    }
}

#[test]
fn derived_ids_find_named_checks_from_the_api_also_after_a_restart() {
    let mut fixture = Fixture::new();
    fixture.service("api", vec![ttl("Alive")]);
    assert_eq!(fixture.ids(), ["api", "Alive"]);
    let defined_checks = fixture.file_changes().into_iter().filter_map(|change| match change {
        FileChange::Service { service, defined_checks, .. } => {
            Some((service.id.clone(), defined_checks))
        }
        _ => None,
    });
    let persisted = PersistedState {
        services: vec![service("api", Vec::new())],
        defined_checks: defined_checks.collect(),
        checks: vec![CheckDefinition { service_id: "api".into(), ..ttl("Alive") }],
        ..PersistedState::default()
    };
    let mut next = Fixture::new();
    next.state.load(Definitions::default(), persisted, next.now).unwrap();
    assert_eq!(next.state.renamed_check(&"service:api".into()), Some("Alive".into()));
    next.service("other", vec![ttl("alive")]);
    assert_eq!(next.state.renamed_check(&"service:api".into()), None);
}

#[test]
fn maintenance_replaces_another_check_with_its_id() {
    let mut fixture = Fixture::new();
    fixture.check(CheckDefinition { status: Some(Status::Passing), ..ttl("_node_maintenance") });
    let begin = Maintenance::new(None, true, Text::default());
    fixture.state.node_maintenance(begin, fixture.now).unwrap();
    assert_eq!(fixture.status("_node_maintenance"), "critical");
}

#[test]
fn a_check_loses_its_status_on_request_if_its_target_changes() {
    let tcp = |address: &str, seconds, status| {
        let interval = Duration::from_secs(seconds);
        let timing = Timing { interval, timeout: interval };
        let kind = Some(CheckKind::Tcp { address: address.to_owned(), tls: None, timing });
        service("web", vec![CheckDefinition { kind, status, ..ttl("a") }])
    };
    for (resets_changed_checks, address, expected) in
        [(true, "h:2", "critical"), (true, "h:1", "passing"), (false, "h:2", "passing")]
    {
        let mut fixture = Fixture::new();
        fixture.state.register_service(tcp("h:1", 10, Some(Status::Passing)), fixture.now).unwrap();
        let options = crate::RegisterOptions { replaces_checks: false, resets_changed_checks };
        fixture.state.register_service_with(tcp(address, 5, None), options, fixture.now).unwrap();
        assert_eq!(fixture.state.checks()[&Text::from("a")].status.to_string(), expected);
    }
}
