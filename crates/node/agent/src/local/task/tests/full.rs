//! Registrations for which the catalog or the agent has no room.

use model::MemoryShares;

use super::*;
use crate::local::{RegisterOptions, ServiceSync};

/// Returns a service that the mock servers refuse while they are full.
fn large(id: &str, port: i64) -> ServiceDefinition {
    let mut definition = service(id, port);
    definition.service.tags = Some(vec!["large".into()]);
    definition
}

fn full_servers() -> MockServers {
    let servers = MockServers::default();
    servers.with(|inner| inner.is_full = true);
    servers
}

fn lines(servers: &MockServers) -> Vec<String> {
    servers.with(|inner| inner.model.lines())
}

fn no_room() -> Result<(), LocalError> {
    Err(LocalError::Full("no room".to_owned()))
}

#[tokio::test(start_paused = true)]
async fn a_refused_registration_fails_and_changes_nothing_even_after_a_crash() {
    let (servers, directory) = (full_servers(), tempfile::tempdir().unwrap());
    let agent = Agent::start(&servers, config_with_data_dir(directory.path())).await;
    agent.register("web", 80).await.unwrap();
    agent.local.update_ttl("service:web".into(), Status::Passing, "fine".into()).await.unwrap();
    let before = (agent.local.services(), agent.local.checks(), lines(&servers));
    servers.requests();

    assert_eq!(agent.local.register_service(large("new", 81)).await, no_room());
    assert_eq!(servers.requests(), ["write new, check service:new [agent]"]);
    assert_eq!(agent.local.register_service(large("web", 82)).await, no_room());
    let replacing = ServiceDefinition { checks: vec![ttl("other")], ..large("web", 83) };
    let options = RegisterOptions { replaces_checks: true, resets_changed_checks: true };
    assert_eq!(agent.local.register_service_with(replacing, options).await, no_room());
    for id in ["disk", "service:web"] {
        let check = CheckDefinition { notes: "large".into(), ..ttl(id) };
        assert_eq!(agent.local.register_check(check).await, no_room());
    }
    let reason = Some("large".into());
    assert_eq!(agent.local.node_maintenance(reason, true, Text::default()).await, no_room());
    let twice = [84, 85].map(|port| agent.local.register_service(large("web", port)));
    assert_eq!(join_all(twice).await, [no_room(), no_room()]);

    sleep(SECOND).await;
    assert_eq!((agent.local.services(), agent.local.checks(), lines(&servers)), before);
    assert_eq!(agent.local.rejections(), []);
    agent.kill().await;
    let agent = Agent::start(&servers, config_with_data_dir(directory.path())).await;
    assert_eq!(agent.local.services(), before.0);
    assert_eq!(agent.ids(), ["web", "service:web"]);
    assert_eq!(agent.status("service:web"), PASSING);
}

#[tokio::test(start_paused = true)]
async fn many_refused_services_delay_no_others_and_follow_when_there_is_room() {
    const COUNT: usize = 1000;
    const DELAY: Duration = Duration::from_millis(100);
    let log = testkit::Log::begin("agent::local::task");
    let servers = full_servers();
    servers.with(|inner| inner.delay = DELAY);
    let mut services = Vec::from_iter((0..COUNT).map(|number| large(&format!("a{number}"), 1)));
    services.push(service("small", 2));
    let definitions = Definitions { services, ..Definitions::default() };
    let agent = Agent::start_with(&servers, config(), definitions).await.unwrap();
    sleep(SECOND).await;

    // Each waits for the commands in flight, and for its own.
    let began = Instant::now();
    agent.register("web", 80).await.unwrap();
    agent.local.update_ttl("service:web".into(), Status::Passing, Text::default()).await.unwrap();
    assert_eq!(lines(&servers), ["web 80", "service:web passing"]);
    agent.local.deregister_service("web".into()).await.unwrap();
    assert!(began.elapsed() <= 6 * DELAY, "{:?}", began.elapsed());
    assert_eq!(agent.local.service_sync(&"a999".into()), ServiceSync::Pending);
    until("tried", || lines(&servers) == ["small 2", "service:small critical"]).await;
    assert!(matches!(agent.local.service_sync(&"a999".into()), ServiceSync::Rejected(_)));

    // All TTLs expire in this time, and there are at most ten comparisons.
    servers.requests();
    sleep(600 * SECOND).await;
    let requests = servers.requests();
    let writes = requests.iter().filter(|request| request.starts_with("write")).count();
    assert!((8..=81).contains(&writes), "{requests:?}");
    let warnings = log.lines().iter().filter(|line| line.starts_with("WARN")).count();
    assert!((1..=11).contains(&warnings), "{warnings}");
    assert!(!log.lines().iter().any(|line| line.contains("Synced service 'a")));

    servers.with(|inner| inner.is_full = false);
    sleep(140 * SECOND).await;
    assert_eq!(lines(&servers).len(), 2 * (COUNT + 1));
    assert_eq!(agent.local.rejections(), []);
}

#[tokio::test(start_paused = true)]
async fn a_status_reaches_the_catalog_without_what_has_no_room() {
    let servers = full_servers();
    let files = |service| Definitions { services: vec![service], ..Definitions::default() };
    let agent = Agent::start_with(&servers, config(), files(service("web", 80))).await.unwrap();
    let report =
        |status, output: &str| agent.local.update_ttl("service:web".into(), status, output.into());
    report(Status::Passing, "").await.unwrap();
    report(Status::Critical, "large").await.unwrap();
    assert_eq!(lines(&servers), ["web 80", "service:web critical"]);

    agent.local.reload(files(large("web", 81)), model::TextMap::default()).await.unwrap();
    report(Status::Passing, "").await.unwrap();
    sleep(SECOND).await;
    assert_eq!(lines(&servers), ["web 80", "service:web passing"]);
    servers.with(|inner| inner.is_full = false);
    until("updated", || lines(&servers)[0] == "web 81").await;
}

#[tokio::test(start_paused = true)]
async fn an_agent_bounds_its_registrations_by_its_memory() {
    let memory = MemoryShares::of_server(Some(256 << 20));
    let agent = Agent::start(&MockServers::default(), LocalConfig { memory, ..config() }).await;
    let heavy = |number: usize| {
        let mut definition = service(&format!("heavy{number}"), 80);
        definition.service.tags = Some(vec!["t".repeat(500_000).into()]);
        agent.local.register_service(definition)
    };
    // Three quarters of a fortieth of the memory.
    for number in 0..9 {
        heavy(number).await.unwrap();
    }
    assert!(matches!(heavy(9).await, Err(LocalError::Full(_))));
    let mut count = 0;
    while agent.register(&format!("light{count}"), 80).await.is_ok() {
        count += 1;
        assert!(count < 1000);
    }
    assert!(count > 200, "{count}");
    let check = CheckDefinition { notes: "n".repeat(2000).into(), ..ttl("disk") };
    assert!(matches!(agent.local.register_check(check).await, Err(LocalError::Full(_))));

    // What doesn't grow goes on, and a deregistration makes room.
    heavy(0).await.unwrap();
    agent.local.service_maintenance("light0".into(), None, true, Text::default()).await.unwrap();
    agent.local.deregister_service("heavy0".into()).await.unwrap();
    agent.register("next", 80).await.unwrap();
}
