use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use model::{Node, PASSING, SERF_HEALTH, Service};
use proptest::prelude::*;
use rand::seq::IndexedRandom;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::super::mock_servers::MockServers;
use super::super::{LocalState, Maintenance};
use super::*;
use crate::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status, Timing};

mod alias;
mod details;
mod full;
mod restart;
mod tokens;
mod unregistered;

const SECOND: Duration = Duration::from_secs(1);

/// An agent with mock servers.
struct Agent {
    local: LocalState,
    running: JoinHandle<()>,
}

impl Agent {
    async fn start(servers: &MockServers, config: LocalConfig) -> Self {
        Self::start_with(servers, config, Definitions::default()).await.unwrap()
    }

    async fn start_with(
        servers: &MockServers,
        config: LocalConfig,
        definitions: Definitions,
    ) -> Result<Self, LocalError> {
        let (local, task) = LocalState::new(config);
        let (started, starts) = oneshot::channel();
        let cluster = servers.cluster();
        let running = tokio::spawn(task.run(cluster, definitions, || 3, started));
        starts.await.unwrap()?;
        Ok(Self { local, running })
    }

    /// Aborts the task like a crash.
    async fn kill(self) {
        self.running.abort();
        let _ = self.running.await;
    }

    async fn register(&self, id: &str, port: i64) -> Result<(), LocalError> {
        self.local.register_service(service(id, port)).await
    }

    fn ids(&self) -> Vec<String> {
        let services = self.local.services().into_keys();
        let checks = self.local.checks().into_keys();
        services.chain(checks).map(|id| id.to_string()).collect()
    }

    fn status(&self, id: &str) -> String {
        self.local.checks()[&Text::from(id)].status.to_string()
    }
}

fn config() -> LocalConfig {
    LocalConfig {
        node: "n1".into(),
        address: "10.0.0.1".into(),
        token: "agent".into(),
        agent_token: "agent".into(),
        check_update_interval: 300 * SECOND,
        seed: 7,
        ..LocalConfig::default()
    }
}

fn config_with_data_dir(data_dir: &Path) -> LocalConfig {
    LocalConfig { data_dir: Some(data_dir.to_owned()), ..config() }
}

fn service(id: &str, port: i64) -> ServiceDefinition {
    ServiceDefinition {
        service: Service { id: id.into(), name: "web".into(), port, ..Service::default() },
        checks: vec![ttl("")],
        token: Text::default(),
    }
}

fn ttl(id: &str) -> CheckDefinition {
    CheckDefinition {
        id: id.into(),
        name: id.into(),
        kind: Some(CheckKind::Ttl(100 * SECOND)),
        ..CheckDefinition::default()
    }
}

/// Waits until the condition holds. The clock is paused, so this takes no real time.
async fn until(what: &str, condition: impl Fn() -> bool) {
    let deadline = Instant::now() + 1000 * SECOND;
    while !condition() {
        assert!(Instant::now() < deadline, "never {what}");
        sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn heartbeats_and_deregistrations_do_not_wait_for_silent_servers() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 80).await.unwrap();
    agent.register("old", 81).await.unwrap();
    servers.with(|inner| (inner.delay, inner.is_silent) = (10 * SECOND, true));
    let report = |status| agent.local.update_ttl("service:web".into(), status, Text::default());
    let began = Instant::now();
    report(Status::Passing).await.unwrap();
    let noticed = began.elapsed();
    assert!(noticed < SECOND, "{noticed:?}");
    report(Status::Warning).await.unwrap();
    agent.local.service_maintenance("old".into(), None, true, Text::default()).await.unwrap();
    agent.local.deregister_service("old".into()).await.unwrap();
    assert_eq!(began.elapsed(), noticed);

    // The changes reach the catalog later, and servers that are only slow are waited for again.
    servers.with(|inner| inner.is_silent = false);
    let lines = || servers.with(|inner| inner.model.lines());
    until("synced", || lines() == ["web 80", "service:web warning"]).await;
    report(Status::Passing).await.unwrap();
    assert_eq!(lines(), ["web 80", "service:web passing"]);
}

#[tokio::test(start_paused = true)]
async fn registration_completes_when_the_catalog_has_it() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    servers.with(|inner| inner.delay = SECOND);
    agent.register("web", 80).await.unwrap();
    let lines = || servers.with(|inner| inner.model.lines());
    assert_eq!(lines(), ["web 80", "service:web critical"]);
    let update = agent.local.update_ttl("service:web".into(), Status::Passing, "fine".into());
    update.await.unwrap();
    assert_eq!(lines(), ["web 80", "service:web passing"]);
    agent.local.deregister_service("web".into()).await.unwrap();
    assert_eq!(lines(), [""; 0]);
    let requests = servers.requests();
    assert_eq!(
        requests,
        [
            "read [agent]",
            "write  [agent]",
            "write web, check service:web [agent]",
            "write check service:web [agent]",
            "remove web [agent]",
        ]
    );
}

#[tokio::test(start_paused = true)]
async fn unchanged_update_completes_at_once() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 80).await.unwrap();
    let heartbeat = |output: &str| {
        let output = output.into();
        agent.local.update_ttl("service:web".into(), Status::Passing, output)
    };
    heartbeat("a").await.unwrap();
    servers.with(|inner| inner.delay = 50 * SECOND);
    let other = agent.local.clone();
    let registering = tokio::spawn(async move { other.register_service(service("b", 1)).await });
    sleep(SECOND).await;
    let before = Instant::now();
    heartbeat("a").await.unwrap();
    heartbeat("only the output").await.unwrap();
    assert_eq!(Instant::now(), before);
    registering.await.unwrap().unwrap();
    assert!(Instant::now() >= before + 49 * SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_sync_beyond_the_budget_is_retried_when_the_servers_say() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    sleep(SECOND).await;
    servers.with(|inner| inner.error = Some(Error::over_budget(model::Lane::Catalog, 1, 2)));
    agent.register("web", 80).await.unwrap();
    servers.with(|inner| inner.error = None);
    let refused = Instant::now();
    until("synced", || servers.with(|inner| !inner.model.services.is_empty())).await;
    assert!((2..=4).contains(&refused.elapsed().as_secs()), "{:?}", refused.elapsed());
}

#[tokio::test(start_paused = true)]
async fn sync_is_retried_without_a_leader() {
    let servers = MockServers::default();
    servers.with(|inner| inner.error = Some(Error::NoLeader));
    let agent = Agent::start(&servers, config()).await;
    sleep(SECOND).await;
    agent.register("web", 80).await.unwrap();
    assert_eq!(agent.ids(), ["web", "service:web"], "the local state changes at once");
    let before = Instant::now();
    sleep(10 * SECOND).await;
    servers.with(|inner| inner.error = None);
    agent.local.servers_changed();
    let has_it = || servers.with(|inner| !inner.model.services.is_empty());
    until("synced", has_it).await;
    assert!(Instant::now() < before + 14 * SECOND, "soon after the servers changed");
    // Without a new server, the retry takes longer.
    servers.with(|inner| inner.error = Some(Error::NoLeader));
    agent.register("b", 80).await.unwrap();
    servers.with(|inner| inner.error = None);
    let before = Instant::now();
    let has_both = || servers.with(|inner| inner.model.services.len() == 2);
    until("synced", has_both).await;
    let waited = Instant::now() - before;
    assert!(waited >= 15 * SECOND && waited < 31 * SECOND, "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn a_restored_catalog_is_corrected_within_seconds() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("running", 80).await.unwrap();
    servers.with(|inner| {
        inner.model.services.clear();
        inner.model.services.insert("stopped".into(), service("stopped", 1).service);
    });
    agent.local.catalog_replaced();
    sleep(4 * SECOND).await;
    let ids: Vec<Text> = servers.with(|inner| inner.model.services.keys().cloned().collect());
    assert_eq!(ids, [Text::from("running")]);
}

#[tokio::test(start_paused = true)]
async fn foreign_entries_of_the_node_are_removed() {
    let servers = MockServers::default();
    let own =
        Service { id: "consul".into(), name: "consul".into(), port: 8300, ..Service::default() };
    let config = LocalConfig { own_service: Some(own), ..config() };
    let agent = Agent::start(&servers, config).await;
    agent.register("web", 80).await.unwrap();
    servers.with(|inner| {
        let model = &mut inner.model;
        model.node = Some(Node::default());
        let foreign = service("foreign", 1).service;
        model.services.insert("foreign".into(), foreign);
        model.services.remove(&Text::from("consul"));
        model.checks.clear();
        for id in ["serfHealth", "foreign"] {
            let check = model::Check { check_id: id.into(), ..model::Check::default() };
            model.checks.insert(check.check_id.to_lowercase(), check);
        }
    });
    sleep(120 * SECOND).await;
    servers.with(|inner| {
        let lines = inner.model.lines();
        assert_eq!(lines, ["consul 8300", "web 80", "service:web critical"]);
        assert!(inner.model.checks.contains_key(&Text::from(SERF_HEALTH).to_lowercase()));
        let node = inner.model.node.as_ref().unwrap();
        assert_eq!(node.address, "10.0.0.1");
    });
}

#[tokio::test(start_paused = true)]
async fn rejected_token_does_not_block_other_items() {
    let servers = MockServers::default();
    servers.with(|inner| inner.refused = Some("bad".into()));
    let agent = Agent::start(&servers, config()).await;
    let refused = ServiceDefinition { token: "bad".into(), ..service("a", 1) };
    agent.local.register_service(refused).await.unwrap();
    agent.register("b", 2).await.unwrap();
    let lines = || servers.with(|inner| inner.model.lines());
    assert_eq!(lines(), ["b 2", "service:b critical"]);
    servers.requests();
    sleep(55 * SECOND).await;
    assert_eq!(servers.requests(), [""; 0]);
    servers.with(|inner| inner.refused = None);
    sleep(65 * SECOND).await;
    assert_eq!(lines().len(), 4, "everything was compared");
}

#[tokio::test(start_paused = true)]
async fn a_token_that_may_not_read_still_writes() {
    let servers = MockServers::default();
    servers.with(|inner| inner.error = Some(Error::PermissionDenied));
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 1).await.unwrap();
    let requests = servers.requests();
    let write = "write web, check service:web [agent]".to_owned();
    assert!(requests.contains(&write), "{requests:?}");
}

#[tokio::test(start_paused = true)]
async fn ttl_expiry_and_deregistration_reach_the_catalog() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    let mut definition = service("web", 80);
    definition.checks[0].deregister_after = 60 * SECOND;
    agent.local.register_service(definition).await.unwrap();
    let update = agent.local.update_ttl("service:web".into(), Status::Passing, "".into());
    update.await.unwrap();
    let lines = || servers.with(|inner| inner.model.lines());
    sleep(99 * SECOND).await;
    assert_eq!(lines(), ["web 80", "service:web passing"]);
    sleep(SECOND + SECOND / 10).await;
    assert_eq!(lines(), ["web 80", "service:web critical"]);
    sleep(59 * SECOND).await;
    assert_eq!(lines().len(), 2);
    sleep(31 * SECOND).await;
    assert_eq!(lines(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn checks_are_run_and_stopped() {
    let taken = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let check = CheckDefinition {
        kind: Some(CheckKind::Tcp {
            address: taken.local_addr().unwrap().to_string(),
            tls: None,
            timing: Timing { interval: SECOND, timeout: SECOND },
        }),
        ..ttl("tcp")
    };
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.local.register_check(check.clone()).await.unwrap();
    let lines = || servers.with(|inner| inner.model.lines());
    until("passing", || lines() == ["tcp passing"]).await;
    assert_eq!(agent.local.counts().checks, 1);
    drop(taken);
    until("critical", || lines() == ["tcp critical"]).await;
    agent.local.deregister_check("tcp".into()).await.unwrap();
    assert_eq!(lines(), [""; 0]);
    let definitions = Definitions { checks: vec![check], ..Definitions::default() };
    let reload = agent.local.reload(definitions, model::TextMap::new());
    reload.await.unwrap();
    until("synced", || lines() == ["tcp critical"]).await;
}

#[tokio::test(start_paused = true)]
async fn maintenance_reaches_the_catalog() {
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config()).await;
    agent.register("web", 80).await.unwrap();
    let local = &agent.local;
    let lines = || servers.with(|inner| inner.model.lines().len());
    let reason = || Some("r".into());
    local.node_maintenance(reason(), true, "t".into()).await.unwrap();
    let web = || Text::from("web");
    local.service_maintenance(web(), reason(), true, "t".into()).await.unwrap();
    assert_eq!(lines(), 4);
    local.node_maintenance(None, false, "t".into()).await.unwrap();
    local.service_maintenance(web(), None, false, "t".into()).await.unwrap();
    assert_eq!(lines(), 2);
    let unknown = local.service_maintenance("x".into(), None, false, "".into());
    assert_eq!(unknown.await, Err(LocalError::UnknownService("x".into())));
    assert!(matches!(Maintenance::new(None, false, web()), Maintenance::End));
}

#[tokio::test(start_paused = true)]
async fn invalid_definition_fails_startup() {
    let definitions = Definitions {
        checks: vec![CheckDefinition { service_id: "x".into(), ..ttl("c") }],
        ..Definitions::default()
    };
    let servers = MockServers::default();
    let started = Agent::start_with(&servers, config(), definitions).await;
    let error = started.err().unwrap().to_string();
    assert_eq!(error, "Failed to register check 'c': ServiceID \"x\" does not exist");
    assert_eq!(servers.requests(), [""; 0]);
}

#[tokio::test]
async fn requests_fail_without_the_task() {
    let (local, task) = LocalState::new(config());
    drop(task);
    let outcome = local.register_check(ttl("c")).await;
    assert_eq!(outcome, Err(LocalError::Stopping));
}

#[tokio::test(start_paused = true)]
async fn task_ends_when_its_handles_are_dropped() {
    let servers = MockServers::default();
    let Agent { local, running } = Agent::start(&servers, config()).await;
    drop(local);
    running.await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn persistence_errors_are_reported() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("services"), "in the way").unwrap();
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    let outcome = agent.register("web", 80).await;
    assert!(matches!(outcome, Err(LocalError::NotPersisted(_))), "{outcome:?}");
    assert_eq!(agent.ids().len(), 2, "the change is applied anyway");
    assert!(agent.local.register_check(ttl("c")).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn restart_restores_all_registrations() {
    let dir = tempfile::tempdir().unwrap();
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    agent.register("web", 80).await.unwrap();
    agent.register("gone", 80).await.unwrap();
    agent.local.deregister_service("gone".into()).await.unwrap();
    let tcp = CheckDefinition {
        status: Some(Status::Passing),
        kind: Some(CheckKind::Tcp {
            address: "127.0.0.1:1".to_owned(),
            tls: None,
            timing: Timing { interval: 1000 * SECOND, timeout: SECOND },
        }),
        ..ttl("tcp")
    };
    agent.local.register_check(tcp).await.unwrap();
    let heartbeat = async |agent: &Agent, output: &str| {
        let id = "service:web".into();
        let update = agent.local.update_ttl(id, Status::Passing, output.into());
        update.await
    };
    heartbeat(&agent, "fine").await.unwrap();
    let maintenance = agent.local.node_maintenance(None, true, "".into());
    maintenance.await.unwrap();
    agent.kill().await;

    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    let expected = ["web", "_node_maintenance", "service:web", "tcp"];
    assert_eq!(agent.ids(), expected);
    assert_eq!(agent.status("service:web"), PASSING);
    assert_eq!(agent.local.checks()[&Text::from("service:web")].output, "fine");
    assert_eq!(agent.status("tcp"), "critical", "until its first result");
    until("synced", || {
        servers.with(|inner| inner.model.lines().contains(&"tcp critical".to_owned()))
    })
    .await;
    agent.kill().await;

    let definitions = Definitions { services: vec![service("web", 443)], ..Definitions::default() };
    let agent =
        Agent::start_with(&servers, config_with_data_dir(dir.path()), definitions).await.unwrap();
    assert_eq!(agent.local.services()[&Text::from("web")].port, 443);
    assert_eq!(agent.status("service:web"), PASSING, "the TTL state is still valid");
    // After this update, the removal of the old files has completed.
    heartbeat(&agent, "better").await.unwrap();
    agent.kill().await;
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    assert_eq!(
        agent.ids(),
        ["_node_maintenance", "tcp"],
        "the configuration file takes precedence"
    );
}

#[tokio::test(start_paused = true)]
async fn clean_stop_persists_check_results() {
    let dir = tempfile::tempdir().unwrap();
    let servers = MockServers::default();
    let tcp = CheckDefinition {
        status: Some(Status::Passing),
        kind: Some(CheckKind::Tcp {
            address: "127.0.0.1:1".to_owned(),
            tls: None,
            timing: Timing { interval: 100_000 * SECOND, timeout: SECOND },
        }),
        ..ttl("tcp")
    };
    let (local, task) = LocalState::new(config_with_data_dir(dir.path()));
    let (started, starts) = oneshot::channel();
    let (stop, stopped) = oneshot::channel::<()>();
    let task = task.stop_when(async { drop(stopped.await) });
    let cluster = servers.cluster();
    let running = tokio::spawn(task.run(cluster, Definitions::default(), || 3, started));
    starts.await.unwrap().unwrap();
    local.register_check(tcp).await.unwrap();
    drop(stop);
    running.await.unwrap();

    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    assert_eq!(agent.status("tcp"), PASSING);
    until("synced", || {
        servers.with(|inner| inner.model.lines().contains(&"tcp passing".to_owned()))
    })
    .await;
    // The task takes requests only after it has removed the saved results.
    agent.register("web", 1).await.unwrap();
    agent.kill().await;

    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    assert_eq!(agent.status("tcp"), "critical", "a crash keeps nothing");
}

#[tokio::test(start_paused = true)]
async fn unchanged_ttl_update_is_persisted_with_a_delay() {
    let dir = tempfile::tempdir().unwrap();
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    agent.local.register_check(ttl("c")).await.unwrap();
    let heartbeat = async || {
        let update = agent.local.update_ttl("c".into(), Status::Passing, "".into());
        update.await.unwrap();
    };
    heartbeat().await;
    let states = dir.path().join("checks/state");
    let file = || std::fs::read_dir(&states).unwrap().next();
    std::fs::remove_file(file().unwrap().unwrap().path()).unwrap();
    heartbeat().await;
    assert!(file().is_none(), "the request does not wait for the write");
    until("written", || file().is_some()).await;
}

/// A random operation.
#[derive(Debug, Clone)]
enum Operation {
    Register(&'static str, i64),
    Deregister(&'static str),
    UpdateTtl(&'static str, Status),
    Kill,
}

fn operation() -> impl Strategy<Value = Operation> {
    let id = || prop::sample::select(vec!["a", "b", "c"]);
    let status = prop::sample::select(vec![Status::Passing, Status::Warning]);
    prop_oneof![
        3 => (id(), 1..5_i64).prop_map(|(id, port)| Operation::Register(id, port)),
        1 => id().prop_map(Operation::Deregister),
        3 => (id(), status).prop_map(|(id, status)| Operation::UpdateTtl(id, status)),
        2 => Just(Operation::Kill),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, failure_persistence: None, ..ProptestConfig::default() })]

    /// Every acknowledged change survives a crash, and is in the catalog within one interval.
    #[test]
    fn acknowledged_changes_survive_crashes(operations in prop::collection::vec(operation(), 0..20), seed: u64) {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
        runtime.block_on(run_with_crashes(operations, seed));
    }
}

async fn run_with_crashes(operations: Vec<Operation>, seed: u64) {
    let mut rng = StdRng::seed_from_u64(seed);
    let dir = tempfile::tempdir().unwrap();
    let servers = MockServers::default();
    let mut agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    let mut expected: BTreeMap<&str, (i64, &str)> = BTreeMap::new();
    for operation in operations {
        let errors = [None, None, Some(Error::NoLeader)];
        let error = errors.choose(&mut rng).cloned().flatten();
        servers.with(|inner| inner.error = error);
        match operation {
            Operation::Register(id, port) => {
                let mut definition = service(id, port);
                // The paused clock may jump during disk I/O.
                definition.checks[0].kind = Some(CheckKind::Ttl(1_000_000 * SECOND));
                agent.local.register_service(definition).await.unwrap();
                let reported = expected.get(id).map_or("critical", |(_, reported)| reported);
                expected.insert(id, (port, reported));
            }
            Operation::Deregister(id) => {
                agent.local.deregister_service(id.into()).await.unwrap();
                expected.remove(id);
            }
            Operation::UpdateTtl(id, status) => {
                let check = Text::from(format!("service:{id}"));
                let reported = agent.local.update_ttl(check, status, "".into()).await;
                assert_eq!(reported.is_ok(), expected.contains_key(id));
                if let Some((_, reported)) = expected.get_mut(id) {
                    *reported = status.name();
                }
            }
            Operation::Kill => {
                agent.kill().await;
                agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
            }
        }
        let there = agent.local.services();
        let ids: Vec<String> = there.keys().map(Text::to_string).collect();
        assert_eq!(ids, expected.keys().copied().collect::<Vec<_>>());
        for (id, (port, reported)) in &expected {
            assert_eq!(there[&Text::from(*id)].port, *port);
            assert_eq!(agent.status(&format!("service:{id}")), *reported);
        }
    }
    servers.with(|inner| inner.error = None);
    agent.local.servers_changed();
    sleep(120 * SECOND).await;
    let services = expected.iter().map(|(id, (port, _))| format!("{id} {port}"));
    let checks = expected.iter().map(|(id, (_, reported))| format!("service:{id} {reported}"));
    let lines: Vec<String> = services.chain(checks).collect();
    assert_eq!(servers.with(|inner| inner.model.lines()), lines);
}

#[test]
fn runs_are_deterministic_for_a_seed() {
    let trace = |seed| {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .start_paused(true)
            .build()
            .unwrap();
        runtime.block_on(async {
            let began = Instant::now();
            let servers = MockServers::default();
            let config = LocalConfig { seed, ..config() };
            let agent = Agent::start(&servers, config).await;
            let mut trace = Vec::new();
            for number in 0..20_i64 {
                let is_down = number % 3 == 1;
                servers.with(|inner| inner.error = is_down.then_some(Error::NoLeader));
                agent.register(&format!("s{}", number % 4), number).await.unwrap();
                let heartbeat = agent.local.update_ttl(
                    "service:s0".into(),
                    Status::Passing,
                    format!("{number}").into(),
                );
                heartbeat.await.unwrap();
                sleep(37 * SECOND).await;
                trace.push((Instant::now() - began, servers.requests()));
            }
            // The time of each write affects what follows.
            trace
        })
    };
    assert_eq!(trace(1), trace(1));
    assert_ne!(trace(1), trace(2));
}

#[tokio::test(start_paused = true)]
async fn a_thousand_updates_a_second_write_nothing_to_the_catalog() {
    let dir = tempfile::tempdir().unwrap();
    let servers = MockServers::default();
    let agent = Agent::start(&servers, config_with_data_dir(dir.path())).await;
    for number in 0..100 {
        let check = ttl(&number.to_string());
        agent.local.register_check(check).await.unwrap();
    }
    let updates = AtomicU64::new(0);
    let round = || async {
        for number in 0..100 {
            let id = Text::from(number.to_string());
            let update = agent.local.update_ttl(id, Status::Passing, "".into());
            update.await.unwrap();
            updates.fetch_add(1, Ordering::Relaxed);
        }
    };
    round().await;
    servers.requests();
    for _ in 0..5 {
        round().await;
    }
    assert_eq!(updates.into_inner(), 600);
    assert_eq!(servers.requests(), [""; 0]);
}
