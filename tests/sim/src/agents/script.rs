//! The workload of one agent: seeded changes to its services and checks, and faults of the agent.

use std::sync::Arc;
use std::time::Duration;

use agent::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status};
use agent::{Definitions, LocalError};
use locks::{Mutex, MutexGuard};
use model::{Service, Text, TextMap};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep, timeout};

use super::oracle::Oracle;
use super::{Agent, Machine};
use crate::check::Violation;
use crate::check::catalog::Expected;

/// An update interval so long that a check output may still be unsynced at the end of the run.
pub(super) const LONG_INTERVAL: Duration = Duration::from_secs(300);

/// A TTL that never expires during a run.
const HOUR: Duration = Duration::from_secs(3600);

/// Number of distinct service ids per agent.
const SERVICES: u32 = 6;

/// The state of an agent that its script shares with the checks.
#[derive(Default)]
pub(super) struct SharedState {
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    running: Option<(agent::LocalState, Oracle)>,
    has_left: bool,
    counts: Counts,
}

/// Counts of the agents' changes and faults.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Changes that were made to services and checks.
    pub changes: u64,
    /// Changes that the agent did not acknowledge before the caller's timeout.
    pub unanswered: u64,
    /// Agents that were killed and started again.
    pub restarts: u64,
    /// Agents that have left, some of them for good.
    pub leaves: u64,
    /// Agents that were cut off or paused.
    pub cuts: u64,
}

/// What the catalog should hold for an agent.
pub(super) enum Expectation {
    /// Nothing, because the agent has left.
    Gone,
    /// This entry.
    Present(Box<Expected>),
    /// Undefined, because the agent is starting.
    Unknown,
}

impl SharedState {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    pub(super) fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Returns the expected catalog entry, after checking the agent's local state against it.
    pub(super) fn verify(&self, machine: &Machine) -> Result<Expectation, Violation> {
        let mut state = self.state();
        if state.has_left {
            return Ok(Expectation::Gone);
        }
        let Some((local, oracle)) = &mut state.running else {
            return Ok(Expectation::Unknown);
        };
        oracle.tick(Instant::now());
        let expected = machine.expected(oracle, local);
        machine.check_local_state(&expected, local)?;
        Ok(Expectation::Present(Box::new(expected)))
    }
}

/// How an agent's process ends.
enum End {
    Killed,
    Leaves {
        for_good: bool,
    },
    /// The agent keeps running, because the faults are over.
    Stays,
}

/// Drives one agent.
pub(super) struct Script {
    pub(super) machine: Arc<Machine>,
    pub(super) shared: Arc<SharedState>,
    pub(super) rng: ChaCha8Rng,
    /// The definitions in its configuration files, which survive a restart.
    pub(super) files: Definitions,
    pub(super) meta: TextMap,
    output_count: u64,
}

impl Script {
    pub(super) fn new(
        machine: Arc<Machine>,
        shared: Arc<SharedState>,
        mut rng: ChaCha8Rng,
    ) -> Self {
        let files = definitions(&mut rng);
        let meta = meta(&mut rng);
        Self { machine, shared, rng, files, meta, output_count: 0 }
    }

    /// Drives the agent until the run ends.
    pub(super) async fn run(mut self) {
        if let Err(violation) = self.drive().await {
            self.machine.world.report_violation(violation);
        }
    }

    fn faults_are_over(&self) -> bool {
        self.machine.world.with(|state| state.faults_are_over)
    }

    async fn drive(&mut self) -> Result<(), Violation> {
        loop {
            let machine = Arc::clone(&self.machine);
            let started_at = Instant::now();
            let (files, meta) = (self.files.clone(), self.meta.clone());
            let agent = machine.start(files.clone(), meta.clone(), &mut self.rng).await?;
            let oracle = Oracle::new(files, meta, started_at);
            {
                let mut state = self.shared.state();
                state.running = Some((agent.local.clone(), oracle));
                state.has_left = false;
            }
            let end = self.act(&agent).await?;
            if !matches!(end, End::Stays) {
                self.shared.state().running = None;
            }
            let idle = match end {
                End::Stays => {
                    while !machine.world.is_stopping() {
                        sleep(Duration::from_millis(500)).await;
                    }
                    machine.kill(agent);
                    return Ok(());
                }
                End::Killed => {
                    self.record("is killed", |counts| counts.restarts += 1);
                    machine.kill(agent);
                    self.rng.random_range(10..15_000)
                }
                End::Leaves { for_good } => {
                    self.record("leaves", |counts| counts.leaves += 1);
                    machine.leave(agent).await;
                    self.shared.state().has_left = true;
                    if for_good {
                        return Ok(());
                    }
                    self.rng.random_range(500..15_000)
                }
            };
            self.idle(Duration::from_millis(idle)).await;
        }
    }

    /// Sleeps for `length`, or until the faults are over.
    async fn idle(&self, length: Duration) {
        let end = Instant::now() + length;
        while Instant::now() < end && !self.faults_are_over() {
            sleep(Duration::from_millis(50)).await;
        }
    }

    fn record(&self, what: &str, count: impl FnOnce(&mut Counts)) {
        let name = self.machine.name();
        self.machine.world.record("agent", || format!("{name} {what}"));
        count(&mut self.shared.state().counts);
    }

    /// Makes changes until the agent is killed or leaves, or the faults are over.
    async fn act(&mut self, agent: &Agent) -> Result<End, Violation> {
        loop {
            let pause = Duration::from_millis(self.rng.random_range(20..2_000));
            self.idle(pause).await;
            if self.faults_are_over() {
                return Ok(End::Stays);
            }
            match self.rng.random_range(0..100) {
                0..=2 => return Ok(End::Killed),
                3 if self.machine.has_gossip => {
                    let for_good = self.rng.random_bool(0.3);
                    return Ok(End::Leaves { for_good });
                }
                4..=6 => self.cut(),
                7..=8 => self.pause().await,
                _ => self.change(agent).await?,
            }
        }
    }

    /// Partitions the agent from the servers, in one or both directions, until the network heals.
    fn cut(&mut self) {
        self.record("is cut off", |counts| counts.cuts += 1);
        let slot = self.machine.slot;
        let (out, back) = match self.rng.random_range(0..4) {
            0 => (true, false),
            1 => (false, true),
            _ => (true, true),
        };
        for server in 0..self.machine.servers {
            if out {
                self.machine.network.cut(slot, server);
            }
            if back {
                self.machine.network.cut(server, slot);
            }
        }
        let length = Duration::from_millis(self.rng.random_range(100..20_000));
        let machine = Arc::clone(&self.machine);
        tokio::spawn(async move {
            sleep(length).await;
            machine.network.heal();
        });
    }

    /// Holds back the agent's traffic for a while.
    async fn pause(&mut self) {
        self.record("is paused", |counts| counts.cuts += 1);
        let length = Duration::from_millis(self.rng.random_range(100..8_000));
        self.machine.network.pause(self.machine.slot, length);
        self.idle(length).await;
        self.machine.network.resume(self.machine.slot);
    }

    /// Applies one random change to both the agent and the oracle.
    async fn change(&mut self, agent: &Agent) -> Result<(), Violation> {
        let now = Instant::now();
        let local = agent.local.clone();
        let shared = Arc::clone(&self.shared);
        let oracle = |change: &mut dyn FnMut(&mut Oracle)| {
            if let Some((_, oracle)) = &mut shared.state().running {
                oracle.tick(now);
                change(oracle);
            }
        };
        let (what, done): (String, BoxedChange) = match self.rng.random_range(0..16) {
            0..=2 => {
                let definition = service(&mut self.rng);
                oracle(&mut |oracle| oracle.register_service(definition.clone(), now));
                let what = format!("registers {definition:?}");
                (what, Box::pin(async move { local.register_service(definition).await }))
            }
            3 => {
                let id = Text::from(service_id(&mut self.rng));
                oracle(&mut |oracle| oracle.remove_service(&id));
                let what = format!("deregisters service {id}");
                (what, Box::pin(async move { local.deregister_service(id).await }))
            }
            4..=5 => {
                let Some(definition) = self.check() else {
                    return Ok(());
                };
                oracle(&mut |oracle| oracle.register_check(definition.clone(), now));
                let what = format!("registers {definition:?}");
                (what, Box::pin(async move { local.register_check(definition).await }))
            }
            6 => {
                let Some(id) = self.pick_check(false) else {
                    return Ok(());
                };
                oracle(&mut |oracle| oracle.remove_check(&id));
                let what = format!("deregisters check {id}");
                (what, Box::pin(async move { local.deregister_check(id).await }))
            }
            7 => {
                let is_on = self.rng.random_bool(0.5);
                let reason = Text::from(format!("reason {}", self.rng.random_range(0..3)));
                let service = self.pick_service().filter(|_| self.rng.random_bool(0.7));
                oracle(&mut |oracle| oracle.set_maintenance(service.as_ref(), &reason, is_on));
                let what = format!("maintenance of {service:?}: {is_on}");
                let act = async move {
                    let (reason, token) = (Some(reason), Text::default());
                    match service {
                        Some(id) => local.service_maintenance(id, reason, is_on, token).await,
                        None => local.node_maintenance(reason, is_on, token).await,
                    }
                };
                (what, Box::pin(act))
            }
            8 => {
                self.files = definitions(&mut self.rng);
                self.meta = meta(&mut self.rng);
                let (files, meta) = (self.files.clone(), self.meta.clone());
                oracle(&mut |oracle| oracle.reload(files.clone(), meta.clone(), now));
                let what = format!("reloads {files:?} {meta:?}");
                (what, Box::pin(async move { local.reload(files, meta).await }))
            }
            flip => {
                let Some(id) = self.pick_check(true) else {
                    return Ok(());
                };
                // Often the status stays the same and only the output changes.
                let status = if flip < 13 { self.status() } else { Status::Passing };
                self.output_count += 1;
                let output = Text::from(format!("output {}", self.output_count));
                oracle(&mut |oracle| oracle.update_ttl(&id, status, output.clone(), now));
                let what = format!("updates {id} to {status:?}, {output}");
                (what, Box::pin(async move { local.update_ttl(id, status, output).await }))
            }
        };
        self.record(&what, |counts| counts.changes += 1);
        // The caller may time out; the agent must apply the change anyway.
        let time_limit = Duration::from_millis(self.rng.random_range(1..4_000));
        match timeout(time_limit, done).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(cause)) => Err(Violation::new(
                "an agent accepts valid changes",
                format!("{} {what}: {cause}", self.machine.name()),
            )),
            Err(_) => {
                self.shared.state().counts.unanswered += 1;
                Ok(())
            }
        }
    }

    fn status(&mut self) -> Status {
        [Status::Passing, Status::Warning, Status::Critical][self.rng.random_range(0..3)]
    }

    /// Picks an existing check, optionally only among TTL checks.
    fn pick_check(&mut self, ttl_only: bool) -> Option<Text> {
        let ids: Vec<Text> = {
            let state = self.shared.state();
            let (_, oracle) = state.running.as_ref()?;
            let check_entries = oracle.checks.iter();
            let check_entries = check_entries.filter(|(_, entry)| !ttl_only || entry.ttl.is_some());
            check_entries.map(|(id, _)| id.clone()).collect()
        };
        pick(&ids, &mut self.rng)
    }

    fn pick_service(&mut self) -> Option<Text> {
        let ids: Vec<Text> = {
            let state = self.shared.state();
            let (_, oracle) = state.running.as_ref()?;
            oracle.services.keys().cloned().collect()
        };
        pick(&ids, &mut self.rng)
    }

    /// Draws a standalone check for the node or for an existing service.
    fn check(&mut self) -> Option<CheckDefinition> {
        let service_id =
            if self.rng.random_bool(0.4) { Text::default() } else { self.pick_service()? };
        let number = self.rng.random_range(0..4);
        Some(CheckDefinition {
            id: Text::from(format!("check-{number}")),
            name: Text::from(format!("Check {number}")),
            service_id,
            ..check(&mut self.rng)
        })
    }
}

type BoxedChange = std::pin::Pin<Box<dyn Future<Output = Result<(), LocalError>> + Send>>;

fn pick(ids: &[Text], rng: &mut ChaCha8Rng) -> Option<Text> {
    (!ids.is_empty()).then(|| ids[rng.random_range(0..ids.len())].clone())
}

fn service_id(rng: &mut ChaCha8Rng) -> String {
    format!("service-{}", rng.random_range(0..SERVICES))
}

fn service(rng: &mut ChaCha8Rng) -> ServiceDefinition {
    let tag = |number: u32| Text::from(format!("tag-{number}"));
    let tags = match rng.random_range(0..4) {
        0 => None,
        1 => Some(Vec::new()),
        _ => Some(vec![tag(rng.random_range(0..3)), tag(rng.random_range(3..6))]),
    };
    let id = service_id(rng);
    ServiceDefinition {
        service: Service {
            name: Text::from(["web", "db"][rng.random_range(0..2)]),
            id: Text::from(id),
            tags,
            address: Text::default(),
            port: rng.random_range(0..4),
            enable_tag_override: rng.random_bool(0.15),
            ..Service::default()
        },
        checks: (0..rng.random_range(0..3)).map(|_| check(rng)).collect(),
        token: Text::default(),
    }
}

/// Draws a TTL check. Some expire within seconds.
fn check(rng: &mut ChaCha8Rng) -> CheckDefinition {
    let ttl = if rng.random_bool(0.7) {
        HOUR
    } else {
        Duration::from_millis(rng.random_range(2_000..40_000))
    };
    CheckDefinition {
        notes: Text::from(format!("notes {}", rng.random_range(0..2))),
        status: [None, Some(Status::Passing), Some(Status::Warning)][rng.random_range(0..3)],
        kind: Some(CheckKind::Ttl(ttl)),
        ..CheckDefinition::default()
    }
}

fn definitions(rng: &mut ChaCha8Rng) -> Definitions {
    let mut services: Vec<ServiceDefinition> = Vec::new();
    for _ in 0..rng.random_range(0..4) {
        let definition = service(rng);
        if services.iter().all(|it| it.service.id != definition.service.id) {
            services.push(definition);
        }
    }
    let mut checks = Vec::new();
    if rng.random_bool(0.5) {
        checks.push(CheckDefinition {
            id: Text::from("file-check"),
            name: Text::from("A check from a file"),
            service_id: match services.first() {
                Some(first) if rng.random_bool(0.5) => first.service.id.clone(),
                _ => Text::default(),
            },
            ..check(rng)
        });
    }
    Definitions { services, checks }
}

fn meta(rng: &mut ChaCha8Rng) -> TextMap {
    let count = rng.random_range(0..3);
    (0..count)
        .map(|number| {
            let value = rng.random_range(0..3);
            (Text::from(format!("meta-{number}")), Text::from(format!("{value}")))
        })
        .collect()
}
