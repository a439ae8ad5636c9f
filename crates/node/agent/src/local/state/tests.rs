use model::TextMap;

use super::*;
use crate::definition::{CheckDefinition, Script, ServiceDefinition, Timing};
use crate::local::files::PersistedState;
use crate::local::{Definitions, LocalError, Maintenance};

mod options;
mod ttl_states;

const SECOND: Duration = Duration::from_secs(1);

/// A local state with its own clock.
struct Fixture {
    state: State,
    now: Instant,
}

fn config() -> LocalConfig {
    LocalConfig {
        node: "n1".into(),
        address: "10.0.0.1".into(),
        token: "agent".into(),
        agent_token: "agent".into(),
        check_update_interval: 300 * SECOND,
        data_dir: Some("unused".into()),
        ..LocalConfig::default()
    }
}

impl Fixture {
    fn new() -> Self {
        Self::with(&config())
    }

    fn with(config: &LocalConfig) -> Self {
        let mut fixture = Self { state: State::new(config), now: Instant::now() };
        fixture.drain_queue();
        fixture
    }

    /// Advances the clock, and processes all deadlines in between.
    fn advance(&mut self, time: Duration) {
        let end = self.now + time;
        while let Some(at) = self.state.next_deadline().filter(|at| *at <= end) {
            self.now = at.max(self.now);
            self.state.tick(self.now);
        }
        self.now = end;
        self.state.tick(self.now);
    }

    /// Drains the queue of catalog updates, and returns them in order, without those that follow
    /// from others.
    fn drain_queue(&mut self) -> Vec<String> {
        let mut items = Vec::new();
        while let Some((_, item)) = self.state.queue.pop() {
            let removal = self.state.removals.remove(&item);
            let verb = if removal.is_some() { "-" } else { "" };
            for check in removal.into_iter().flat_map(|removal| removal.checks) {
                let item = Item::Check(check);
                if self.state.removals.remove(&item).is_some() {
                    self.state.queue.remove(&item);
                }
            }
            items.push(match item {
                Item::Node => "node".to_owned(),
                Item::Service(key) => format!("{verb}{key}"),
                Item::Check(key) => format!("{verb}check {key}"),
            });
        }
        items
    }

    fn service(&mut self, id: &str, checks: Vec<CheckDefinition>) {
        let definition = service(id, checks);
        self.state.register_service(definition, self.now).unwrap();
    }

    fn check(&mut self, definition: CheckDefinition) {
        self.state.register_check(definition, self.now).unwrap();
    }

    fn update_ttl(&mut self, id: &str, status: Status, output: &str) {
        self.state.update_ttl(&id.into(), status, output.into(), self.now).unwrap();
    }

    fn report(&mut self, id: &str, status: Status) {
        let generation = self.state.checks[&Text::from(id).to_lowercase()].generation;
        let id = id.into();
        self.state.report(&id, generation, status, "output".into(), self.now);
    }

    fn reload(&mut self, definitions: Definitions) -> Result<(), LocalError> {
        self.state.reload(definitions, TextMap::new(), self.now)
    }

    fn status_and_output(&self, id: &str) -> (String, String) {
        let check = &self.state.checks[&Text::from(id).to_lowercase()].check;
        (check.status.to_string(), check.output.to_string())
    }

    fn status(&self, id: &str) -> String {
        self.status_and_output(id).0
    }

    fn ids(&self) -> Vec<String> {
        let services = self.state.services().into_keys();
        let checks = self.state.checks().into_keys();
        services.chain(checks).map(|id| id.to_string()).collect()
    }

    fn file_changes(&mut self) -> Vec<FileChange> {
        let effects = self.state.take_effects().into_iter();
        effects
            .filter_map(|effect| match effect {
                Effect::Persist(file_change) => Some(file_change),
                Effect::StartCheck { .. } | Effect::StopCheck(_) => None,
            })
            .collect()
    }

    /// Returns the checks that were started and stopped.
    fn runs(&mut self) -> Vec<String> {
        let effects = self.state.take_effects().into_iter();
        effects
            .filter_map(|effect| match effect {
                Effect::StartCheck { id, .. } => Some(format!("run {id}")),
                Effect::StopCheck(key) => Some(format!("halt {key}")),
                Effect::Persist(_) => None,
            })
            .collect()
    }
}

fn service(id: &str, checks: Vec<CheckDefinition>) -> ServiceDefinition {
    ServiceDefinition {
        service: Service { id: id.into(), name: "web".into(), ..Service::default() },
        checks,
        token: "of web".into(),
    }
}

fn ttl(id: &str) -> CheckDefinition {
    CheckDefinition {
        id: id.into(),
        name: id.into(),
        kind: Some(CheckKind::Ttl(10 * SECOND)),
        ..CheckDefinition::default()
    }
}

fn timing() -> Timing {
    Timing { interval: SECOND, timeout: SECOND }
}

fn tcp(id: &str) -> CheckDefinition {
    CheckDefinition {
        kind: Some(CheckKind::Tcp {
            address: "127.0.0.1:1".to_owned(),
            tls: None,
            timing: timing(),
        }),
        ..ttl(id)
    }
}

fn script(id: &str) -> CheckDefinition {
    CheckDefinition {
        kind: Some(CheckKind::Script {
            script: Script::Shell("true".to_owned()),
            timing: timing(),
        }),
        ..ttl(id)
    }
}

fn of(service: &str, check: CheckDefinition) -> CheckDefinition {
    CheckDefinition { service_id: service.into(), ..check }
}

fn critical() -> (String, String) {
    ("critical".to_owned(), String::new())
}

#[test]
fn a_service_names_its_checks() {
    let mut fixture = Fixture::new();
    fixture.service("one", vec![ttl("")]);
    let incomplete = CheckDefinition::default();
    fixture.service(
        "two",
        vec![ttl(""), incomplete, CheckDefinition { name: Text::default(), ..tcp("") }],
    );
    fixture.service("none", vec![CheckDefinition::default()]);
    assert_eq!(
        fixture.ids(),
        ["none", "one", "two", "service:one", "service:two:1", "service:two:2"]
    );
    let check = Arc::clone(&fixture.state.checks()[&Text::from("service:two:2")]);
    assert_eq!(check.name, "Service 'web' check");
    assert_eq!((&check.service_id, &check.service_name), (&"two".into(), &"web".into()));
    assert_eq!(check.node, "n1");
    assert_eq!(
        fixture.drain_queue(),
        ["one", "check service:one", "two", "check service:two:1", "check service:two:2", "none"]
    );
    assert_eq!(fixture.state.checks[&Text::from("service:one")].token, "of web");
}

#[test]
fn ids_default_to_names() {
    let mut fixture = Fixture::new();
    let mut definition = service("", Vec::new());
    fixture.state.register_service(definition.clone(), fixture.now).unwrap();
    let check = CheckDefinition { id: Text::default(), ..ttl("mem") };
    let check = CheckDefinition { name: "mem".into(), ..check };
    fixture.check(check);
    assert_eq!(fixture.ids(), ["web", "mem"]);
    definition.service.name = Text::default();
    let refused = fixture.state.register_service(definition, fixture.now);
    assert_eq!(refused.unwrap_err().to_string(), "Service name missing");
}

#[test]
fn reregistered_service_keeps_its_check_results() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl(""), ttl("")]);
    fixture.update_ttl("service:web:1", Status::Passing, "fine");
    fixture.service("web", vec![tcp(""), ttl(""), ttl("")]);
    assert_eq!(fixture.status_and_output("service:web:1"), ("passing".into(), "fine".into()));
    assert_eq!(fixture.status_and_output("service:web:3"), critical());
    // Checks that the new definition doesn't contain remain.
    fixture.service("web", vec![ttl("")]);
    assert_eq!(fixture.ids().len(), 5);
}

#[test]
fn reregistered_check_keeps_its_status_and_its_runner() {
    let mut fixture = Fixture::new();
    let definition = CheckDefinition { status: Some(Status::Warning), ..tcp("c") };
    fixture.check(definition.clone());
    fixture.report("c", Status::Passing);
    fixture.runs();
    fixture.check(definition);
    assert_eq!((&*fixture.status("c"), fixture.runs().len()), ("passing", 0));
}

#[test]
fn expired_ttl_is_critical() {
    let mut fixture = Fixture::new();
    fixture.check(CheckDefinition { status: Some(Status::Passing), ..ttl("c") });
    fixture.advance(10 * SECOND);
    assert_eq!(fixture.status_and_output("c"), ("critical".into(), "TTL expired".into()));
    fixture.update_ttl("c", Status::Warning, "so so");
    fixture.advance(9 * SECOND);
    assert_eq!(fixture.status_and_output("c"), ("warning".into(), "so so".into()));
    fixture.update_ttl("c", Status::Passing, "better");
    fixture.advance(9 * SECOND);
    assert_eq!(fixture.status("c"), "passing");
    fixture.advance(SECOND);
    let output = "TTL expired (last output before timeout follows): better";
    assert_eq!(fixture.status_and_output("c"), ("critical".into(), output.into()));
    fixture.update_ttl("c", Status::Passing, "late");
    assert_eq!(fixture.status_and_output("c"), ("passing".into(), "late".into()));
    let unknown = fixture.state.update_ttl(&"x".into(), Status::Passing, "".into(), fixture.now);
    assert_eq!(unknown.unwrap_err().to_string(), "CheckID \"x\" does not have associated TTL");
    fixture.check(tcp("t"));
    let other = fixture.state.update_ttl(&"t".into(), Status::Passing, "".into(), fixture.now);
    std::assert_matches!(other, Err(LocalError::NotTtl(_)));
}

#[test]
fn long_outputs_are_cut_once() {
    let mut fixture = Fixture::new();
    fixture.check(ttl("c"));
    fixture.update_ttl("c", Status::Passing, &"x".repeat(5000));
    let (_, output) = fixture.status_and_output("c");
    let end = " ... (captured 4096 of 5000 bytes)";
    assert_eq!(output, "x".repeat(4096) + end);
    fixture.update_ttl("c", Status::Passing, &output);
    assert_eq!(fixture.status_and_output("c").1, output);
}

#[test]
fn runner_output_is_not_truncated_twice() {
    let mut fixture = Fixture::new();
    fixture.check(tcp("c"));
    let generation = fixture.state.checks[&Text::from("c")].generation;
    let output = format!("HTTP GET {}: 200 OK Output: {}", "u".repeat(200), "x".repeat(4096));
    let reported = Text::from(output.as_str());
    let now = fixture.now;
    fixture.state.report(&"c".into(), generation, Status::Passing, reported, now);
    assert_eq!(fixture.status_and_output("c"), ("passing".to_owned(), output));
}

#[test]
fn unchanged_state_does_not_wait_for_a_sync() {
    let mut fixture = Fixture::new();
    fixture.check(ttl("c"));
    let now = fixture.now;
    let mut update_ttl = |status, output: &str| {
        let output = output.into();
        let reported = fixture.state.update_ttl(&"c".into(), status, output, now);
        reported.unwrap()
    };
    assert!(update_ttl(Status::Passing, "") > 0);
    // It is still queued, since no server responds. Updates without changes don't trigger another
    // attempt.
    assert_eq!(update_ttl(Status::Passing, ""), 0);
    assert_eq!(update_ttl(Status::Passing, "new"), 0);
    assert!(update_ttl(Status::Warning, "new") > 0);
    let mut maintain = |enable| {
        let maintenance = Maintenance::new(None, enable, Text::default());
        fixture.state.node_maintenance(maintenance, now).unwrap()
    };
    assert!(maintain(true) > 0);
    assert_eq!(maintain(true), 0);
    assert!(maintain(false) > 0);
    assert_eq!(maintain(false), 0);
}

#[test]
fn status_syncs_at_once_and_output_is_deferred() {
    let mut fixture = Fixture::new();
    fixture.check(ttl("c"));
    fixture.update_ttl("c", Status::Passing, "one");
    assert_eq!(fixture.drain_queue(), ["check c"]);
    for number in 0..30 {
        fixture.update_ttl("c", Status::Passing, &format!("{number}"));
        fixture.advance(5 * SECOND - Duration::from_millis(1));
        assert_eq!(fixture.drain_queue(), [""; 0], "no sooner than half of five minutes");
    }
    let mut syncs = 0;
    for number in 0..120 {
        fixture.update_ttl("c", Status::Passing, &format!("{number}"));
        fixture.advance(5 * SECOND);
        syncs += fixture.drain_queue().len();
    }
    assert!((1..=4).contains(&syncs), "{syncs}");
    // An identical update is no change.
    fixture.advance(SECOND);
    let (_, output) = fixture.status_and_output("c");
    let before = fixture.state.queue.enqueue_count();
    fixture.update_ttl("c", Status::Passing, &output);
    assert_eq!(fixture.state.queue.enqueue_count(), before);
    // An update of the status contains the new output.
    fixture.update_ttl("c", Status::Passing, "new");
    assert_eq!(fixture.state.output_deadlines.len(), 1);
    fixture.update_ttl("c", Status::Warning, "newer");
    assert_eq!(fixture.drain_queue(), ["check c"]);
    assert!(fixture.state.output_deadlines.is_empty());
}

#[test]
fn the_first_reason_of_a_failure_syncs_at_once() {
    let mut fixture = Fixture::new();
    fixture.check(ttl("c"));
    fixture.drain_queue();
    fixture.update_ttl("c", Status::Critical, "connection refused");
    assert_eq!(fixture.drain_queue(), ["check c"]);
    fixture.update_ttl("c", Status::Critical, "timeout");
    assert_eq!(fixture.drain_queue(), [""; 0]);
}

#[test]
fn output_syncs_at_once_without_an_update_interval() {
    let mut fixture =
        Fixture::with(&LocalConfig { check_update_interval: Duration::ZERO, ..config() });
    fixture.check(ttl("c"));
    fixture.drain_queue();
    fixture.update_ttl("c", Status::Critical, "new");
    assert_eq!(fixture.drain_queue(), ["check c"]);
}

#[test]
fn thresholds_require_consecutive_results() {
    use Status::{Critical, Passing, Warning};
    let mut fixture = Fixture::new();
    fixture.check(CheckDefinition {
        success_before_passing: 2,
        failures_before_critical: 3,
        ..tcp("c")
    });
    let results = [
        (Critical, "critical"),
        (Passing, "critical"),
        (Critical, "critical"),
        (Passing, "critical"),
        (Passing, "passing"),
        (Critical, "passing"),
        (Critical, "passing"),
        (Passing, "passing"),
        (Critical, "passing"),
        (Critical, "passing"),
        (Critical, "critical"),
        (Warning, "critical"),
        (Passing, "passing"),
        (Critical, "passing"),
        (Warning, "passing"),
        (Warning, "warning"),
        (Critical, "warning"),
    ];
    for (number, (result, status)) in results.into_iter().enumerate() {
        fixture.report("c", result);
        assert_eq!(fixture.status("c"), status, "result {number}");
    }
    fixture.check(tcp("one"));
    for (result, status) in [(Passing, "passing"), (Critical, "critical"), (Passing, "passing")] {
        fixture.report("one", result);
        assert_eq!(fixture.status("one"), status);
    }
}

#[test]
fn reports_of_earlier_runners_are_ignored() {
    let mut fixture = Fixture::new();
    fixture.check(tcp("c"));
    let before = fixture.state.checks[&Text::from("c")].generation;
    fixture.check(script("c"));
    let report = |fixture: &mut Fixture, generation| {
        let now = fixture.now;
        let output = "".into();
        fixture.state.report(&"c".into(), generation, Status::Passing, output, now);
    };
    report(&mut fixture, before);
    assert_eq!(fixture.status("c"), "critical");
    report(&mut fixture, before + 1);
    assert_eq!(fixture.status("c"), "passing");
    fixture.state.report(&"none".into(), 1, Status::Passing, "".into(), fixture.now);
}

#[test]
fn service_that_stays_critical_is_deregistered() {
    let mut fixture = Fixture::new();
    let definition = CheckDefinition { deregister_after: SECOND, ..ttl("") };
    fixture.service("web", vec![definition.clone(), tcp("")]);
    // The initial status starts no timer.
    fixture.advance(9 * SECOND);
    fixture.update_ttl("service:web:1", Status::Passing, "");
    fixture.advance(10 * SECOND);
    assert_eq!(fixture.status("service:web:1"), "critical");
    fixture.advance(59 * SECOND);
    assert_eq!(fixture.ids().len(), 3);
    // The service recovers before the deadline.
    fixture.update_ttl("service:web:1", Status::Passing, "");
    fixture.advance(9 * SECOND);
    fixture.update_ttl("service:web:1", Status::Critical, "down");
    fixture.drain_queue();
    fixture.advance(59 * SECOND);
    assert_eq!(fixture.ids().len(), 3);
    fixture.advance(31 * SECOND);
    assert_eq!(fixture.ids(), [""; 0]);
    assert_eq!(fixture.drain_queue(), ["-web"], "its checks go with it");
}

#[test]
fn a_critical_check_of_the_node_deregisters_nothing() {
    let mut fixture = Fixture::new();
    fixture.service("a", Vec::new());
    fixture.check(CheckDefinition { deregister_after: 60 * SECOND, ..tcp("node") });
    fixture.report("node", Status::Critical);
    fixture.advance(600 * SECOND);
    assert_eq!(fixture.ids(), ["a", "node"]);
}

#[test]
fn critical_services_are_reaped_every_30_seconds() {
    let mut fixture = Fixture::new();
    for (id, after) in [("a", 60), ("b", 61), ("c", 91)] {
        let definition = CheckDefinition { deregister_after: after * SECOND, ..tcp("") };
        fixture.service(id, vec![definition]);
        fixture.report(&format!("service:{id}"), Status::Critical);
    }
    fixture.advance(60 * SECOND);
    assert_eq!(fixture.state.services.len(), 2);
    fixture.advance(29 * SECOND);
    assert_eq!(fixture.state.services.len(), 2);
    fixture.advance(SECOND);
    assert_eq!(fixture.state.services.len(), 1);
    fixture.advance(30 * SECOND);
    assert_eq!(fixture.state.services.len(), 0);
}

#[test]
fn a_servers_own_service_stays() {
    let mut fixture = Fixture::with(&LocalConfig {
        own_service: Some(Service {
            id: "consul".into(),
            name: "consul".into(),
            port: 8300,
            ..Service::default()
        }),
        ..config()
    });
    let refused = fixture.state.deregister_service(&"CONSUL".into());
    assert_eq!(refused.unwrap_err().to_string(), "Deregistering the CONSUL service is not allowed");
    // A configuration file may redefine it while it contains the definition.
    let definition = CheckDefinition { deregister_after: SECOND, ..ttl("") };
    let mut described = service("consul", vec![definition]);
    described.service.tags = Some(vec!["eu".into()]);
    let definitions = Definitions { services: vec![described], ..Definitions::default() };
    fixture.reload(definitions).unwrap();
    fixture.advance(600 * SECOND);
    assert_eq!(fixture.ids(), ["consul", "service:consul"]);
    fixture.drain_queue();
    fixture.reload(Definitions::default()).unwrap();
    assert_eq!(fixture.ids(), [""; 0]);
    assert_eq!(fixture.state.services[&Text::from("consul")].service.port, 8300);
    assert_eq!(fixture.drain_queue(), ["consul", "-check service:consul"]);
}

#[test]
fn deregistering_an_unknown_item_reaches_the_catalog() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl("")]);
    fixture.check(of("web", ttl("c")));
    fixture.drain_queue();
    fixture.check(of("web", ttl("d")));
    fixture.state.deregister_service(&"WEB".into()).unwrap();
    assert_eq!(fixture.ids(), [""; 0]);
    // The update of one check was pending, so the catalog may not have it under this service.
    assert_eq!(fixture.drain_queue(), ["-check d", "-web"]);
    fixture.state.deregister_service(&"x".into()).unwrap();
    fixture.state.deregister_check(&"y".into()).unwrap();
    assert_eq!(fixture.drain_queue(), ["-x", "-check y"]);
    fixture.state.deregister_check(&"SerfHealth".into()).unwrap();
    assert_eq!(fixture.drain_queue(), [""; 0], "the leader manages this entry");
    for empty in
        [fixture.state.deregister_check(&"".into()), fixture.state.deregister_service(&"".into())]
    {
        assert!(empty.unwrap_err().to_string().ends_with("ID missing"));
    }
}

#[test]
fn reregistration_cancels_a_pending_removal() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl("")]);
    fixture.state.deregister_service(&"web".into()).unwrap();
    fixture.service("Web", vec![ttl("")]);
    assert_eq!(fixture.drain_queue(), ["web", "check service:web"]);
    assert_eq!(fixture.ids(), ["Web", "service:Web"]);
}

#[test]
fn checks_need_an_existing_service_and_a_kind() {
    let mut fixture = Fixture::new();
    let mut refused = |definition| {
        let outcome = fixture.state.register_check(definition, fixture.now);
        outcome.unwrap_err().to_string()
    };
    assert_eq!(refused(of("x", ttl("c"))), "ServiceID \"x\" does not exist");
    let none = CheckDefinition { kind: None, ..ttl("c") };
    assert_eq!(refused(none), "Check type is not valid");
    let unnamed = CheckDefinition { name: Text::default(), ..ttl("") };
    assert_eq!(refused(unnamed), "CheckID missing");
    assert!(refused(ttl("serfHealth")).contains("leader"));
    assert!(refused(ttl(&"x".repeat(5000))).contains("4096 bytes"));
    let large = CheckDefinition { notes: "x".repeat(1 << 20).into(), ..ttl("c") };
    assert!(refused(large).contains("larger than"));
    assert_eq!(fixture.ids(), [""; 0]);
}

#[test]
fn number_of_items_is_limited() {
    let mut fixture = Fixture::new();
    for number in 0..ITEMS_MAX {
        fixture.check(ttl(&number.to_string()));
    }
    let one_more = fixture.state.register_check(ttl("x"), fixture.now);
    assert!(one_more.unwrap_err().to_string().contains("65536 checks"));
    fixture.check(ttl("7"));
    let with_checks = service("web", vec![ttl("")]);
    assert!(fixture.state.register_service(with_checks, fixture.now).is_err());
    assert!(fixture.state.services.is_empty());
    fixture.drain_queue();
    // The number of pending removals is limited, too.
    for number in 0..3 * ITEMS_MAX {
        let id = format!("unknown {number}").into();
        fixture.state.deregister_check(&id).unwrap();
    }
    assert_eq!(fixture.state.removals.len(), 2 * ITEMS_MAX);
}

#[test]
fn scripts_of_files_are_run_wherever_those_of_the_api_are_refused() {
    let mut fixture = Fixture::new();
    assert_eq!(fixture.state.api_scripts, ApiScripts::Refused);
    let definitions = Definitions {
        services: vec![service("web", vec![ttl(""), script("")])],
        checks: vec![script("c")],
    };
    fixture.reload(definitions).unwrap();
    assert_eq!(fixture.ids().len(), 4);
}

#[test]
fn maintenance_is_a_critical_check() {
    let mut fixture = Fixture::new();
    fixture.service("Web", vec![tcp("")]);
    fixture.drain_queue();
    let begin = |reason: Option<&str>| Maintenance::Begin {
        reason: reason.map(Text::from),
        token: "ops".into(),
    };
    let now = fixture.now;
    fixture.state.node_maintenance(begin(Some("broken")), now).unwrap();
    fixture.state.node_maintenance(begin(Some("again")), now).unwrap();
    fixture.state.service_maintenance(&"web".into(), begin(None), now).unwrap();
    let checks = fixture.state.checks();
    let check = &checks[&Text::from("_node_maintenance")];
    assert_eq!((&check.name, &check.notes), (&"Node Maintenance Mode".into(), &"broken".into()));
    assert_eq!((&check.status, &check.service_id), (&"critical".into(), &"".into()));
    let check = &checks[&Text::from("_service_maintenance:Web")];
    assert_eq!(check.name, "Service Maintenance Mode");
    assert_eq!(
        check.notes,
        "Maintenance mode is enabled for this service, but no reason was provided. This is a default message."
    );
    assert_eq!((&check.service_id, &check.service_name), (&"Web".into(), &"web".into()));
    let unknown = fixture.state.service_maintenance(&"x".into(), begin(None), now);
    assert_eq!(unknown.unwrap_err().to_string(), "No service registered with ID \"x\"");
    fixture.drain_queue();
    fixture.state.node_maintenance(Maintenance::End, now).unwrap();
    fixture.state.node_maintenance(Maintenance::End, now).unwrap();
    fixture.state.service_maintenance(&"web".into(), Maintenance::End, now).unwrap();
    assert_eq!(
        fixture.drain_queue(),
        ["-check _node_maintenance", "-check _service_maintenance:web"]
    );
}

#[test]
fn a_reload_makes_nothing_flap() {
    let mut fixture = Fixture::new();
    let definitions = |port| {
        let mut persisted = service("kept", vec![tcp("")]);
        persisted.service.port = port;
        Definitions {
            services: vec![persisted, service("dropped", vec![ttl("")])],
            checks: vec![of("kept", tcp("c")), ttl("d")],
        }
    };
    fixture.reload(definitions(1)).unwrap();
    fixture.service("api", vec![ttl("")]);
    fixture.check(of("dropped", ttl("on dropped")));
    for id in ["service:kept", "c"] {
        fixture.report(id, Status::Passing);
    }
    fixture.update_ttl("service:api", Status::Passing, "");
    fixture.update_ttl("d", Status::Warning, "");
    fixture.drain_queue();
    fixture.runs();

    fixture.reload(definitions(1)).unwrap();
    assert_eq!(fixture.drain_queue(), [""; 0], "nothing has changed");
    assert_eq!(fixture.runs(), [""; 0], "running checks are not restarted");

    let mut less = definitions(2);
    less.services.pop();
    less.checks[1] = tcp("d");
    fixture.reload(less).unwrap();
    assert_eq!(fixture.drain_queue(), ["kept", "check d", "-dropped"], "d has a new type");
    assert_eq!(fixture.status("d"), "warning", "the status survives a change of the check's kind");
    assert_eq!(fixture.runs(), ["run d", "halt on dropped", "halt service:dropped"]);
    for id in ["service:kept", "c", "service:api"] {
        assert_eq!(fixture.status(id), "passing");
    }
}

#[test]
fn check_keeps_its_result_when_moved_to_another_service() {
    let mut fixture = Fixture::new();
    let definitions = |service_id: &str| Definitions {
        services: vec![service(service_id, Vec::new())],
        checks: vec![of(service_id, tcp("c"))],
    };
    fixture.reload(definitions("old")).unwrap();
    fixture.report("c", Status::Passing);
    fixture.drain_queue();
    fixture.runs();
    fixture.reload(definitions("new")).unwrap();
    assert_eq!(fixture.status("c"), "passing");
    assert_eq!(fixture.ids(), ["new", "c"]);
    assert_eq!(fixture.drain_queue(), ["new", "check c", "-old"]);
    assert_eq!(fixture.runs(), [""; 0]);
    let bad = Definitions { services: Vec::new(), checks: vec![of("new", tcp("c"))] };
    let error = fixture.reload(bad).unwrap_err().to_string();
    assert_eq!(error, "Failed to register check 'c': ServiceID \"new\" does not exist");
    assert_eq!(fixture.ids(), ["new", "c"]);
}

#[test]
fn a_reload_that_fails_changes_nothing() {
    let mut fixture = Fixture::new();
    let good = Definitions { services: vec![service("a", Vec::new())], ..Definitions::default() };
    fixture.reload(good).unwrap();
    fixture.drain_queue();
    let bad =
        Definitions { services: vec![service("b", Vec::new())], checks: vec![of("a", ttl("c"))] };
    let error = fixture.reload(bad).unwrap_err().to_string();
    assert_eq!(error, "Failed to register check 'c': ServiceID \"a\" does not exist");
    assert_eq!(fixture.ids(), ["a"]);
    assert_eq!(fixture.drain_queue(), [""; 0]);
    let nameless =
        Definitions { services: vec![ServiceDefinition::default()], ..Definitions::default() };
    let error = fixture.reload(nameless).unwrap_err().to_string();
    assert_eq!(error, "Failed to register service '': Service name missing");
}

#[test]
fn reload_syncs_new_node_metadata() {
    let mut fixture = Fixture::new();
    let meta = TextMap::from([("rack".into(), "7".into())]);
    fixture.state.reload(Definitions::default(), meta.clone(), fixture.now).unwrap();
    assert_eq!(fixture.drain_queue(), ["node"]);
    fixture.state.reload(Definitions::default(), meta, fixture.now).unwrap();
    assert_eq!(fixture.drain_queue(), [""; 0]);
}

#[test]
fn configured_definitions_replace_persisted_ones() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl("")]);
    fixture.check(ttl("c"));
    fixture.update_ttl("c", Status::Passing, "");
    fixture.file_changes();
    let definitions =
        Definitions { services: vec![service("web", vec![ttl("")])], checks: vec![ttl("c")] };
    fixture.reload(definitions).unwrap();
    assert_eq!(
        fixture.file_changes(),
        [
            FileChange::RemoveService("web".into()),
            FileChange::RemoveCheck("service:web".into()),
            FileChange::RemoveCheck("c".into()),
            FileChange::State {
                id: "c".into(),
                status: Status::Passing,
                output: Text::default(),
                ttl: 10 * SECOND,
                is_changed: true
            },
        ]
    );
    assert_eq!(fixture.status("c"), "passing");
    fixture.reload(Definitions::default()).unwrap();
    assert_eq!(fixture.ids(), [""; 0]);
    assert_eq!(
        fixture.file_changes(),
        [FileChange::RemoveState("service:web".into()), FileChange::RemoveState("c".into())],
        "even if state from before this start is ignored"
    );
}

#[test]
fn a_service_that_cannot_be_restored_keeps_the_files_of_its_checks() {
    let mut invalid = service("api", Vec::new());
    invalid.service.name = Text::default();
    let persisted = PersistedState {
        services: vec![invalid],
        defined_checks: Vec::new(),
        reasons: BTreeMap::new(),
        checks: vec![of("api", tcp("tcp"))],
        states: Vec::new(),
        results: Vec::new(),
    };
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.state.load(Definitions::default(), persisted, now).unwrap();
    assert_eq!(fixture.ids(), [""; 0]);
    assert!(fixture.state.take_effects().is_empty());
}

#[test]
fn persisted_state_is_restored() {
    let reported = |id: &str, left| super::super::files::PersistedCheckState {
        id: id.into(),
        status: Status::Passing,
        output: "before".into(),
        remaining: left,
    };
    let definitions = Definitions {
        services: vec![service("file", vec![ttl("")])],
        checks: vec![of("api", ttl("on api"))],
    };
    let persisted = PersistedState {
        services: vec![service("file", Vec::new()), service("api", Vec::new())],
        defined_checks: Vec::new(),
        reasons: BTreeMap::new(),
        checks: vec![
            of("file", ttl("service:file")),
            of("gone", ttl("lost")),
            CheckDefinition { status: Some(Status::Passing), ..of("api", tcp("tcp")) },
            of("api", ttl("said")),
            CheckDefinition { deregister_after: SECOND, ..of("api", script("script")) },
            CheckDefinition { kind: None, ..ttl("_node_maintenance") },
        ],
        states: vec![
            reported("said", 5 * SECOND),
            reported("on api", Duration::MAX),
            reported("No check", SECOND),
            reported("long ago", Duration::ZERO),
        ],
        results: Vec::new(),
    };
    let mut fixture = Fixture::new();
    let now = fixture.now;
    fixture.state.load(definitions, persisted, now).unwrap();
    assert_eq!(
        fixture.ids(),
        ["api", "file", "_node_maintenance", "on api", "said", "script", "service:file", "tcp"]
    );
    assert_eq!(fixture.status_and_output("tcp"), critical());
    assert_eq!(fixture.status_and_output("said"), ("passing".into(), "before".into()));
    assert_eq!(fixture.status_and_output("on api"), ("passing".into(), "before".into()));
    assert_eq!(fixture.status_and_output("_node_maintenance"), critical());
    let (status, output) = fixture.status_and_output("script");
    assert_eq!(status, "critical");
    assert!(output.contains("enable_script_checks"), "{output}");
    let effects = fixture.state.take_effects();
    let file_changes = effects.iter().filter_map(|effect| match effect {
        Effect::Persist(file_change) => Some(file_change.clone()),
        Effect::StartCheck { .. } | Effect::StopCheck(_) => None,
    });
    assert_eq!(
        file_changes.collect::<Vec<_>>(),
        [
            FileChange::RemoveService("file".into()),
            FileChange::RemoveCheck("service:file".into()),
            FileChange::RemoveState("lost".into()),
            FileChange::RemoveCheck("lost".into()),
            FileChange::State {
                id: "on api".into(),
                status: Status::Passing,
                output: "before".into(),
                ttl: 10 * SECOND,
                is_changed: true
            },
            FileChange::RemoveState("No check".into()),
            FileChange::RemoveState("long ago".into()),
        ],
        "restored state is written again only if it outlasts its TTL"
    );
    let runs = effects.iter().filter(|effect| matches!(effect, Effect::StartCheck { .. }));
    assert_eq!(runs.count(), 1, "and no script is run");
    fixture.advance(10 * SECOND - Duration::from_millis(1));
    assert_eq!(fixture.status("said"), "passing", "the TTL restarts");
    fixture.advance(SECOND);
    assert_eq!(fixture.status("said"), "critical");
    fixture.advance(600 * SECOND);
    assert_eq!(fixture.ids().len(), 8, "a script that is not run takes no service away");
}

/// Restarts an agent with the persisted checks and results of an earlier one.
fn restarted(fixture: &Fixture, definitions: Definitions, checks: &[CheckDefinition]) -> Fixture {
    let persisted = PersistedState {
        checks: checks.to_vec(),
        results: fixture.state.results(fixture.now),
        ..PersistedState::default()
    };
    let mut next = Fixture::new();
    next.now = fixture.now;
    next.state.load(definitions, persisted, next.now).unwrap();
    next
}

#[test]
fn a_good_result_counts_until_the_first_one_after_a_restart() {
    let checks = ["well", "warns", "ill", "new", "said"];
    let definitions = checks.map(|id| if id == "said" { ttl(id) } else { tcp(id) });
    let mut fixture = Fixture::new();
    for definition in &definitions {
        fixture.check(definition.clone());
    }
    fixture.report("well", Status::Passing);
    fixture.report("warns", Status::Warning);
    fixture.report("ill", Status::Passing);
    fixture.report("ill", Status::Critical);
    let defined = Definitions { services: Vec::new(), checks: vec![tcp("well")] };
    for from_files in [Definitions::default(), defined] {
        let mut next = restarted(&fixture, from_files, &definitions);
        let statuses = checks.map(|id| next.status(id));
        let expected = ["passing", "warning", "critical", "critical", "critical"];
        assert_eq!(statuses, expected);
        assert_eq!(next.status_and_output("well").1, "output");
        next.report("well", Status::Critical);
        assert_eq!(next.status("well"), "critical");
    }

    // A result does not apply to a changed definition.
    let changed = CheckDefinition {
        kind: Some(CheckKind::Tcp {
            address: "127.0.0.1:2".to_owned(),
            tls: None,
            timing: timing(),
        }),
        ..tcp("well")
    };
    let next = restarted(&fixture, Definitions::default(), &[changed]);
    assert_eq!(next.status_and_output("well"), critical());
}

#[test]
fn a_good_result_counts_for_an_interval_and_a_bit() {
    let interval = timing().interval;
    let mut fixture = Fixture::new();
    fixture.check(tcp("c"));
    fixture.report("c", Status::Passing);
    let left = |fixture: &Fixture| {
        let results = fixture.state.results(fixture.now);
        results.first().map(|result| result.remaining)
    };
    assert_eq!(left(&fixture), Some(interval + RESTART_TIME));
    fixture.now += interval;
    assert_eq!(left(&fixture), Some(RESTART_TIME));
    // The next run may take longer than the interval.
    fixture.now += interval;
    assert_eq!(left(&fixture), Some(RESTART_TIME));

    // Repeated restarts don't extend the validity.
    let mut next = restarted(&fixture, Definitions::default(), &[tcp("c")]);
    next.now += SECOND;
    assert_eq!(left(&next), Some(RESTART_TIME - SECOND));
    next.now += RESTART_TIME;
    assert_eq!(left(&next), None);
    assert_eq!(next.status("c"), "passing", "until its first result");
    next.report("c", Status::Passing);
    assert_eq!(left(&next), Some(interval + RESTART_TIME));
}

#[test]
fn a_status_that_was_given_counts_like_a_result() {
    let given = |status| CheckDefinition { status: Some(status), ..tcp("c") };
    let mut fixture = Fixture::new();
    fixture.check(given(Status::Passing));
    let next = restarted(&fixture, Definitions::default(), &[tcp("c")]);
    assert_eq!(next.status("c"), "passing");
    let mut fixture = Fixture::new();
    fixture.check(given(Status::Critical));
    assert_eq!(fixture.state.results(fixture.now), []);
}

#[test]
fn persisted_scripts_run_again_only_if_allowed() {
    for (api_scripts, expected) in
        [(ApiScripts::Refused, ["critical", "critical"]), (ApiScripts::Allowed, ["runs", "runs"])]
    {
        let mut fixture = Fixture::with(&LocalConfig { api_scripts, ..config() });
        let with_token = CheckDefinition { token: "t".into(), ..script("lent") };
        let persisted =
            PersistedState { checks: vec![script("own"), with_token], ..PersistedState::default() };
        let now = fixture.now;
        fixture.state.load(Definitions::default(), persisted, now).unwrap();
        let effects = fixture.state.take_effects();
        let found = ["own", "lent"].map(|id| {
            let is_run =
                |effect: &Effect| matches!(effect, Effect::StartCheck { id: it, .. } if *it == id);
            if effects.iter().any(is_run) {
                "runs"
            } else {
                assert_eq!(fixture.status(id), "critical");
                "critical"
            }
        });
        assert_eq!(found, expected, "{api_scripts:?}");
    }
}

#[test]
fn disabled_scripts_of_files_stay_critical() {
    let mut fixture = Fixture::with(&LocalConfig { disables_file_scripts: true, ..config() });
    let passing = CheckDefinition { status: Some(Status::Passing), ..script("c") };
    let definitions =
        Definitions { services: vec![service("web", vec![script("")])], checks: vec![passing] };
    fixture.state.load(definitions, PersistedState::default(), fixture.now).unwrap();
    let effects = fixture.state.take_effects();
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::StartCheck { .. })));
    for id in ["c", "service:web"] {
        assert_eq!(fixture.status(id), "critical");
    }
}

#[test]
fn registrations_are_persisted() {
    let mut fixture = Fixture::new();
    fixture.service("web", vec![ttl("")]);
    fixture.update_ttl("service:web", Status::Passing, "fine");
    let kinds: Vec<&str> = fixture.file_changes().iter().map(kind).collect();
    assert_eq!(kinds, ["service", "check", "state"]);
    fixture.state.deregister_service(&"web".into()).unwrap();
    let kinds: Vec<&str> = fixture.file_changes().iter().map(kind).collect();
    assert_eq!(kinds, ["no service", "no check", "no state"]);
    let mut fixture = Fixture::with(&LocalConfig { data_dir: None, ..config() });
    fixture.service("web", vec![ttl("")]);
    fixture.update_ttl("service:web", Status::Passing, "fine");
    fixture.state.deregister_service(&"web".into()).unwrap();
    assert_eq!(fixture.file_changes(), []);
}

#[test]
fn ids_that_differ_in_case_share_one_ttl_state() {
    let mut fixture = Fixture::new();
    fixture.check(ttl("C"));
    fixture.update_ttl("C", Status::Passing, "fine");
    fixture.file_changes();
    fixture.check(ttl("c"));
    assert_eq!(fixture.status("c"), "passing");
    let file_changes = fixture.file_changes();
    assert!(file_changes.contains(&FileChange::RemoveCheck("C".into())), "{file_changes:?}");
    assert!(file_changes.contains(&FileChange::RemoveState("C".into())), "{file_changes:?}");
}

fn kind(file_change: &FileChange) -> &'static str {
    match file_change {
        FileChange::Service { .. } => "service",
        FileChange::Check { .. } => "check",
        FileChange::State { .. } => "state",
        FileChange::RemoveService(_) => "no service",
        FileChange::RemoveCheck(_) => "no check",
        FileChange::RemoveState(_) => "no state",
    }
}

#[test]
fn a_renamed_service_renames_its_checks() {
    let mut fixture = Fixture::new();
    fixture.service("a", vec![ttl("")]);
    fixture.check(of("a", ttl("c")));
    fixture.drain_queue();
    let mut definition = service("a", Vec::new());
    definition.service.name = "db".into();
    fixture.state.register_service(definition, fixture.now).unwrap();
    for check in fixture.state.checks().values() {
        assert_eq!(check.service_name, "db");
    }
    assert_eq!(fixture.drain_queue(), ["check c", "check service:a", "a"]);
}

#[test]
fn counts_services_and_checks() {
    let mut fixture = Fixture::with(&LocalConfig { api_scripts: ApiScripts::Allowed, ..config() });
    fixture.service("web", vec![ttl(""), tcp(""), script("")]);
    fixture.check(script("c"));
    let counts = LocalCounts { check_monitors: 2, check_ttls: 1, checks: 4, services: 1 };
    assert_eq!(fixture.state.counts(), counts);
}
