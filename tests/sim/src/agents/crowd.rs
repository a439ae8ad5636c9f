//! The crowd scenario: measures how fast changes reach all catalogs in a large pool with few
//! faults.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use agent::definition::{CheckDefinition, CheckKind, ServiceDefinition, Status};
use agent::{Definitions, LocalError};
use consensus::sim::Trace;
use model::{Check, NodeServices, Service, Text, TextMap};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{Instant, sleep};

use super::load::IdleLoad;
use super::scenario::read;
use super::{Agent, Machine};
use crate::check::Violation;
use crate::cluster::Cluster;
use crate::network::Network;
use crate::scenario::{self, Failure, Plan};
use crate::world::World;

/// The size of the routine run. Larger pools get five servers, and their idle load is measured.
const ROUTINE_AGENTS: usize = 200;

fn server_count(agents: usize) -> usize {
    if agents > ROUTINE_AGENTS { 5 } else { 3 }
}

/// Returns the factor of anti-entropy's delays, which grows by one for each doubling above 128 members.
fn delay_factor(agents: usize) -> u32 {
    1 + (agents + server_count(agents)).div_ceil(128).next_power_of_two().ilog2()
}

/// The slot of the first agent.
const FIRST_SLOT: usize = 10;

/// Services per agent, each with a TTL check.
const SERVICES: usize = 5;

/// Number of check failures to measure.
const FAILURES: usize = 40;

/// Number of times that an agent is partitioned while one of its checks fails.
const PARTITIONS: usize = 4;

/// Bound for a check failure to reach all catalogs. The agent syncs it immediately.
const PROPAGATION_MAX: Duration = Duration::from_secs(1);

/// Returns the bound for the catalogs to catch up after an agent's partition heals.
///
/// A call may hang first. The failed sync is then retried after 15 s plus up to 15 s of jitter,
/// which larger pools scale up.
fn catch_up_max(agents: usize) -> Duration {
    const HANG_MAX: Duration = Duration::from_secs(12);
    const RETRY: Duration = Duration::from_secs(15);
    RETRY + RETRY * delay_factor(agents) + HANG_MAX
}

/// Extra time allowed if gossip has to reconnect first.
const RECONNECT_MAX: Duration = Duration::from_secs(30);

/// Partition lengths: one too short for the failure detector, and one long enough.
const PARTITION_LENGTHS: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(40)];

/// A service that an agent deregisters while it is partitioned.
const TEMPORARY: &str = "fleeting";

/// The measurements of a crowd run, in simulated time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CrowdReport {
    /// Number of agents.
    pub agents: usize,
    /// Time from the first agent's start until all catalogs had all services.
    pub registered: Duration,
    /// Time from a check's failure until all catalogs showed it: median and maximum.
    pub propagation: (Duration, Duration),
    /// Maximum time from healing until all catalogs caught up: after short and after long
    /// partitions.
    pub catch_up: (Duration, Duration),
    /// Simulated time from beginning to end.
    pub simulated: Duration,
    /// The hash of all events and gossip traffic.
    pub hash: u64,
    /// Time from the last agent's start until every agent knew all members. Only for large pools.
    converged: Option<Duration>,
    /// Only for large pools.
    idle_load: Option<IdleLoad>,
}

impl fmt::Display for CrowdReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ms = |time: Duration| time.as_secs_f64() * 1e3;
        write!(
            f,
            "crowd: {} agents with {SERVICES} services each, {} servers: all registered after {:.1} s; a failed check reaches all catalogs after {:.0} ms (at most {:.0} ms); catching up after a partition of {} s takes at most {:.1} s, after one of {} s at most {:.1} s",
            self.agents,
            server_count(self.agents),
            self.registered.as_secs_f64(),
            ms(self.propagation.0),
            ms(self.propagation.1),
            PARTITION_LENGTHS[0].as_secs(),
            self.catch_up.0.as_secs_f64(),
            PARTITION_LENGTHS[1].as_secs(),
            self.catch_up.1.as_secs_f64(),
        )?;
        if let Some((converged, load)) = self.converged.zip(self.idle_load) {
            let seconds = converged.as_secs_f64();
            write!(f, "\ncrowd: all know all members {seconds:.1} s after the last start; {load}")?;
        }
        Ok(())
    }
}

/// Runs the crowd scenario with this many agents.
///
/// # Errors
/// Returns the first violated property.
pub fn run_crowd(plan: Plan, agents: usize) -> Result<CrowdReport, Box<Failure>> {
    scenario::block_on(plan, async {
        let trace = Trace::begin();
        let outcome = Box::pin(simulate(plan, agents, trace.clone())).await;
        (outcome, trace.hash().0)
    })
}

async fn simulate(plan: Plan, agents: usize, trace: Trace) -> Result<CrowdReport, Violation> {
    let mut rng = ChaCha8Rng::seed_from_u64(plan.seed);
    let started_at = Instant::now();
    let network = Network::new(rng.random(), trace.clone());
    let world = World::new(network, trace, plan.prints_trace);
    let seed = ChaCha8Rng::seed_from_u64(rng.random());
    let mut cluster = Cluster::new(server_count(agents), seed, world.clone()).with_gossip();
    cluster.bootstrap().await;
    cluster.form().await?;

    let started = Instant::now();
    let mut pool = Vec::new();
    for number in 0..agents {
        let machine = Machine {
            slot: FIRST_SLOT + number,
            servers: server_count(agents),
            has_gossip: true,
            update_interval: super::script::LONG_INTERVAL,
            network: world.network.clone(),
            world: world.clone(),
        };
        let agent = machine.start(definitions(), TextMap::new(), &mut rng).await?;
        pool.push((machine, agent));
        sleep(Duration::from_millis(rng.random_range(1..30))).await;
    }
    let mut measured = measure_start(&world, &pool, started).await?;
    let mut propagation = Vec::new();
    for _ in 0..FAILURES {
        sleep(Duration::from_millis(rng.random_range(50..500))).await;
        let index = rng.random_range(0..agents);
        let check = check_id(rng.random_range(0..SERVICES));
        propagation.push(measure_propagation(&world, &pool[index], &check, PROPAGATION_MAX).await?);
    }
    propagation.sort_unstable();
    measured.propagation = (propagation[propagation.len() / 2], propagation[propagation.len() - 1]);
    for round in 0..PARTITIONS {
        let index = rng.random_range(0..agents);
        let check = check_id(rng.random_range(0..SERVICES));
        let is_short = round % 2 == 0;
        let length = PARTITION_LENGTHS[usize::from(!is_short)];
        let elapsed = measure_catch_up(&world, &pool, index, &check, length).await?;
        let longest = if is_short { &mut measured.catch_up.0 } else { &mut measured.catch_up.1 };
        *longest = elapsed.max(*longest);
    }
    for (machine, agent) in pool {
        machine.kill(agent);
    }
    cluster.end().await;
    measured.simulated = started_at.elapsed();
    measured.hash = world.network.pool_hash() ^ world.trace.hash().0;
    match world.with(|state| state.violation.take()) {
        Some(violation) => Err(violation),
        None => Ok(measured),
    }
}

/// Measures how long the pool takes to form and, if it is large, its idle load.
async fn measure_start(
    world: &World,
    pool: &[(Machine, Agent)],
    started: Instant,
) -> Result<CrowdReport, Violation> {
    let agents = pool.len();
    let report = CrowdReport { agents, ..CrowdReport::default() };
    let registered = wait_until_registered(world, pool, started);
    if agents <= ROUTINE_AGENTS {
        return Ok(CrowdReport { registered: registered.await?, ..report });
    }
    let (registered, converged) =
        futures::future::try_join(registered, wait_until_converged(pool)).await?;
    let load = IdleLoad::measure(&world.network, agents, server_count(agents)).await;
    Ok(CrowdReport { registered, converged: Some(converged), idle_load: Some(load), ..report })
}

/// Waits until every agent knows all members, and returns the elapsed time.
async fn wait_until_converged(pool: &[(Machine, Agent)]) -> Result<Duration, Violation> {
    /// Long enough for several state syncs, which repair missed broadcasts.
    const TIMEOUT: Duration = Duration::from_secs(900);
    let started = Instant::now();
    let count = pool.len() + server_count(pool.len());
    for gossip in pool.iter().filter_map(|(_, agent)| agent.gossip.as_ref()) {
        while gossip.members_count() < count {
            if started.elapsed() > TIMEOUT {
                let what = format!("an agent knows {} of {count}", gossip.members_count());
                return Err(Violation::new("all agents know all members", what));
            }
            sleep(Duration::from_millis(100)).await;
        }
    }
    Ok(started.elapsed())
}

fn definitions() -> Definitions {
    let service = |number| ServiceDefinition {
        service: Service {
            id: Text::from(format!("service-{number}")),
            name: Text::from(format!("service-{number}")),
            port: 8000,
            ..Service::default()
        },
        checks: vec![CheckDefinition {
            status: Some(Status::Passing),
            kind: Some(CheckKind::Ttl(Duration::from_secs(24 * 3600))),
            ..CheckDefinition::default()
        }],
        ..ServiceDefinition::default()
    };
    Definitions { services: (0..SERVICES).map(service).collect(), checks: Vec::new() }
}

fn check_id(service: usize) -> Text {
    Text::from(format!("service:service-{service}"))
}

/// Waits until every catalog has every agent's services and checks, including `serfHealth`.
async fn wait_until_registered(
    world: &World,
    pool: &[(Machine, Agent)],
    started: Instant,
) -> Result<Duration, Violation> {
    const TIMEOUT: Duration = Duration::from_secs(120);
    // Large pools stagger their syncs more widely, and each poll costs more.
    let factor = if pool.len() > ROUTINE_AGENTS { delay_factor(pool.len()) } else { 1 };
    loop {
        let mut missing = 0;
        for handle in world.with(|state| state.handles.clone()).values() {
            for (machine, _) in pool {
                let is_there = match read(handle, machine.name()).await {
                    Ok((Some(node), checks)) => {
                        node.services.len() == SERVICES && checks.len() == SERVICES + 1
                    }
                    Ok((None, _)) | Err(_) => false,
                };
                missing += usize::from(!is_there);
            }
        }
        if missing == 0 {
            return Ok(started.elapsed());
        }
        if started.elapsed() > TIMEOUT * factor {
            let what = format!("{missing} nodes are missing or incomplete");
            return Err(Violation::new("all agents are in all catalogs", what));
        }
        sleep(Duration::from_millis(100) * factor).await;
    }
}

/// Fails a check and measures the time until all catalogs show it.
async fn measure_propagation(
    world: &World,
    (machine, agent): &(Machine, Agent),
    check: &Text,
    limit: Duration,
) -> Result<Duration, Violation> {
    let started_at = Instant::now();
    fail_check(agent, check);
    let what = format!("a failed check of {}", machine.name());
    wait_until(&what, started_at, limit, async || {
        in_all_catalogs(world, machine, |_, checks| is_critical(checks, check)).await
    })
    .await
}

fn fail_check(agent: &Agent, check: &Text) {
    let (local, check) = (agent.local.clone(), check.clone());
    // Do not wait for the sync to the servers.
    tokio::spawn(async move {
        let output = Text::from("out of order");
        local.update_ttl(check, Status::Critical, output).await
    });
}

fn is_critical(checks: &[Arc<Check>], id: &Text) -> bool {
    let found = checks.iter().find(|check| check.check_id == *id);
    found.is_some_and(|check| check.is_critical())
}

/// Whether a node satisfies the predicate in every server's catalog.
async fn in_all_catalogs(
    world: &World,
    machine: &Machine,
    is_true: impl Fn(&NodeServices, &[Arc<Check>]) -> bool,
) -> bool {
    for handle in world.with(|state| state.handles.clone()).values() {
        match read(handle, machine.name()).await {
            Ok((Some(node), checks)) if is_true(&node, &checks) => {}
            Ok(_) | Err(_) => return false,
        }
    }
    true
}

/// Waits until a condition holds, and returns the time elapsed from `since`.
async fn wait_until(
    what: &str,
    since: Instant,
    limit: Duration,
    is_true: impl AsyncFn() -> bool,
) -> Result<Duration, Violation> {
    loop {
        if is_true().await {
            return Ok(since.elapsed());
        }
        if since.elapsed() > limit {
            return Err(Violation::new(
                "changes reach the catalogs in time",
                format!("{what} is not in all catalogs after {limit:?}"),
            ));
        }
        sleep(Duration::from_millis(1)).await;
    }
}

/// Partitions an agent, fails a check and deregisters a service there, and measures the time from
/// healing until all catalogs show both changes.
async fn measure_catch_up(
    world: &World,
    pool: &[(Machine, Agent)],
    index: usize,
    check: &Text,
    length: Duration,
) -> Result<Duration, Violation> {
    let (machine, agent) = &pool[index];
    let name = machine.name();
    let has_service = |node: &NodeServices| node.services.iter().any(|it| it.id == TEMPORARY);
    let temporary = ServiceDefinition {
        service: Service {
            id: Text::from(TEMPORARY),
            name: Text::from(TEMPORARY),
            ..Service::default()
        },
        ..ServiceDefinition::default()
    };
    let refused =
        |reason: LocalError| Violation::new("an agent accepts valid changes", reason.to_string());
    let registered = agent.local.register_service(temporary).await;
    registered.map_err(refused)?;
    let what = format!("a new service of {name}");
    wait_until(&what, Instant::now(), PROPAGATION_MAX, async || {
        in_all_catalogs(world, machine, |node, _| has_service(node)).await
    })
    .await?;

    let others = pool.iter().map(|(other, _)| other.slot);
    for other in (0..server_count(pool.len())).chain(others.filter(|other| *other != machine.slot))
    {
        world.network.cut(machine.slot, other);
        world.network.cut(other, machine.slot);
    }
    sleep(length / 2).await;
    let local = agent.local.clone();
    let deregister = async move { local.deregister_service(Text::from(TEMPORARY)).await };
    // The sync of the first change fails, and the second queues behind it.
    if index.is_multiple_of(2) {
        fail_check(agent, check);
        tokio::spawn(deregister);
    } else {
        tokio::spawn(deregister);
        fail_check(agent, check);
    }
    sleep(length / 2).await;
    world.network.heal();
    let mut limit = catch_up_max(pool.len());
    if length > PARTITION_LENGTHS[0] {
        limit += RECONNECT_MAX;
    }
    let what = format!("a change that {name} made while partitioned");
    wait_until(&what, Instant::now(), limit, async || {
        in_all_catalogs(world, machine, |node, checks| {
            is_critical(checks, check) && !has_service(node)
        })
        .await
    })
    .await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::print_stdout, reason = "the test prints its measurements")]
    fn changes_in_a_large_pool_propagate_in_time() {
        let plan = Plan { seed: 1, length: Duration::ZERO, prints_trace: false };
        match run_crowd(plan, 20) {
            Ok(report) => println!("{report}"),
            Err(failure) => panic!("{failure}"),
        }
    }
}
