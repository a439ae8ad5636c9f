//! What keeps an instance in the catalog through a restart of its agent.

use model::Check;

use super::*;
use crate::Boot;
use crate::definition::Alias;

/// Returns the service `web`, whose check fails at once and then every hour, and the service `proxy`, which follows it.
fn definitions() -> Definitions {
    let timing = Timing { interval: 3600 * SECOND, timeout: SECOND };
    let tcp = CheckKind::Tcp { address: "nowhere".to_owned(), tls: None, timing };
    let alias = CheckKind::Alias(Alias { node: Text::default(), service: "web".into() });
    let services = [("web", tcp), ("proxy", alias)].map(|(id, kind)| ServiceDefinition {
        checks: vec![CheckDefinition { kind: Some(kind), ..ttl("") }],
        ..service(id, 80)
    });
    Definitions { services: services.into(), checks: Vec::new() }
}

/// Returns a state that has just been loaded within one boot, and the catalog from before with passing checks.
fn resumed() -> (State, Catalog) {
    let mut state = State::new(&config());
    state.load(definitions(), PersistedState::default(), Instant::now()).unwrap();
    state.resume_checks();
    let passing = |it: Arc<Check>| Arc::new(Check { status: PASSING.into(), ..Check::clone(&it) });
    let checks = state.checks().into_values().map(passing).collect();
    (state, Catalog { node: None, checks })
}

fn statuses(state: &State) -> Vec<String> {
    state.checks().into_values().map(|it| format!("{} {}", it.service_id, it.status)).collect()
}

#[test]
fn a_resumed_check_has_the_status_of_the_catalog_until_its_first_result() {
    let (mut state, catalog) = resumed();
    assert!(state.needs_catalog());
    state.adopt_statuses(&catalog.checks);
    assert_eq!(statuses(&state), ["proxy passing", "web passing"]);
    assert!(!state.needs_catalog());

    // The first check that was started has the generation 1.
    let (mut state, catalog) = resumed();
    state.report(&"service:web".into(), 1, Status::Critical, "down".into(), Instant::now());
    state.adopt_statuses(&catalog.checks);
    assert_eq!(statuses(&state), ["proxy passing", "web critical"]);

    let (mut state, _) = resumed();
    state.adopt_statuses(&[]);
    assert_eq!(statuses(&state), ["proxy critical", "web critical"]);
}

#[tokio::test(start_paused = true)]
async fn after_a_crash_checks_run_at_once_and_only_their_results_are_published() {
    let servers = MockServers::default();
    let config = LocalConfig { boot: Boot::same(), ..config() };
    let first = Agent::start_with(&servers, config.clone(), definitions()).await.unwrap();
    sleep(5 * SECOND).await;
    first.kill().await;
    servers.with(|it| it.model.checks.values_mut().for_each(|it| it.status = PASSING.into()));
    servers.requests();

    let _second = Agent::start_with(&servers, config, definitions()).await.unwrap();
    sleep(5 * SECOND).await;
    let written = ["write check service:web [agent]", "write check service:proxy [agent]"];
    assert_eq!(servers.requests()[1..], written);
    let check = servers.with(|it| it.model.checks[&Text::from("service:web")].clone());
    assert!(check.is_critical() && !check.output.is_empty(), "{check:?}");
}

#[tokio::test(start_paused = true)]
async fn services_return_within_seconds_of_a_refuted_departure() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 80).await.unwrap();
    agent.local.departure_refuted();
    // The leader hears of the departure before the agent does, or some seconds later.
    for seconds in [4, 5] {
        servers.with(|inner| inner.model = <_>::default());
        sleep(seconds * SECOND).await;
        assert_eq!(servers.with(|inner| inner.model.lines()), ["web 80", "service:web critical"]);
    }
}
