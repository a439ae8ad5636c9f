//! The anti-entropy scenario, whose clients are agents.
//!
//! Within one sync period after the last fault, every server's catalog must match each agent's
//! local state exactly.

use std::sync::Arc;
use std::time::Duration;

use model::{CatalogNode, CatalogNodes, Error, HealthNode, SERF_HEALTH, Text};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Consistency, ReadOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::Machine;
use super::external::{self, ExternalWriter};
use super::script::{Counts, Expectation, LONG_INTERVAL, Script, SharedState};
use crate::check::Violation;
use crate::check::catalog::difference;
use crate::cluster::Cluster;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::{ServerHandle, World};

/// How long requests may still be in flight after the last fault.
const IN_FLIGHT_MAX: Duration = Duration::from_secs(25);

/// Maximum time between an agent's full syncs: the interval for small pools plus as much jitter.
const SYNC_PERIOD: Duration = Duration::from_secs(2 * 60);

/// Time allowed for the last sync itself.
const SYNC_MAX: Duration = Duration::from_secs(5);

/// Interval between checks of the catalogs.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The slot of the first agent. The servers have the lowest slots.
const FIRST_SLOT: usize = 10;

/// The statistics of an anti-entropy run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AgentsReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Number of agents.
    pub agents: usize,
    /// Counts of the agents' changes and faults.
    pub agents_counts: Counts,
    /// Restores of earlier states.
    pub restores: u64,
    /// Time from the last fault until all catalogs matched the agents.
    pub converged: Duration,
}

/// Runs and checks the anti-entropy scenario. Its seeds are independent of those of
/// [`run`](crate::run).
///
/// # Errors
/// Returns the first violated property.
pub fn run_agents(plan: Plan) -> Result<AgentsReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0xa9e7_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 5], run_scenario))
}

/// The agents, as the final checks see them.
struct Agents {
    machines: Vec<(Arc<Machine>, Arc<SharedState>)>,
}

async fn run_scenario(mut sim: Simulation) -> Result<AgentsReport, Violation> {
    sim.may_mix_levels();
    sim.cluster.bootstrap().await;
    let kinds = sim.draw_faults(0.25);
    let restores = sim.rng.random_bool(0.5);
    let has_external_writes = sim.rng.random_bool(0.5);
    let count = sim.rng.random_range(2..7);
    let servers = sim.cluster.slots.len();
    let world = sim.world.clone();
    world.record("plan", || {
        format!("{servers} servers, {count} agents, restores: {restores}, external writes: {has_external_writes}, {kinds:?}")
    });
    sim.cluster.form().await?;
    let mut tasks = JoinSet::new();
    let agents = Agents::spawn(count, &mut tasks, &world, &sim.cluster, &mut sim.rng);
    let writer = |rng: &mut ChaCha8Rng| ExternalWriter {
        world: world.clone(),
        rng: ChaCha8Rng::seed_from_u64(rng.random()),
        nodes: agents.names(),
    };
    if has_external_writes {
        tasks.spawn(writer(&mut sim.rng).write_catalog());
    }
    if restores {
        tasks.spawn(writer(&mut sim.rng).save_and_restore());
    }
    let faults_end = sim.started_at + sim.plan.length;
    let healed_at = sim.inject_faults(&kinds, faults_end).await?;
    let converged = agents.converge(&world, &mut sim.cluster, healed_at).await?;
    sim.join(tasks).await?;
    sim.cluster.compare_states().await?;
    let summary = sim.end().await?;
    Ok(AgentsReport {
        summary,
        agents: count,
        agents_counts: agents.counts(),
        restores: world.with(|state| state.restores),
        converged,
    })
}

impl Agents {
    fn spawn(
        count: usize,
        tasks: &mut JoinSet<()>,
        world: &World,
        cluster: &Cluster,
        rng: &mut ChaCha8Rng,
    ) -> Self {
        let mut machines = Vec::new();
        for number in 0..count {
            let intervals = [Duration::ZERO, Duration::from_secs(10), LONG_INTERVAL];
            let machine = Arc::new(Machine {
                slot: FIRST_SLOT + number,
                servers: cluster.slots.len(),
                has_gossip: cluster.has_gossip(),
                update_interval: intervals[rng.random_range(0..3)],
                network: world.network.clone(),
                world: world.clone(),
            });
            let shared = Arc::new(SharedState::default());
            let seed = ChaCha8Rng::seed_from_u64(rng.random());
            let script = Script::new(Arc::clone(&machine), Arc::clone(&shared), seed);
            tasks.spawn(script.run());
            machines.push((machine, shared));
        }
        Self { machines }
    }

    fn names(&self) -> Vec<Text> {
        let machines = self.machines.iter();
        machines.map(|(machine, _)| machine.name()).collect()
    }

    fn counts(&self) -> Counts {
        let mut all = Counts::default();
        for (_, shared) in &self.machines {
            let one = shared.counts();
            all.changes += one.changes;
            all.unanswered += one.unanswered;
            all.restarts += one.restarts;
            all.leaves += one.leaves;
            all.cuts += one.cuts;
        }
        all
    }

    /// Waits until every catalog matches the agents and keeps matching. Returns the time to
    /// converge.
    async fn converge(
        &self,
        world: &World,
        cluster: &mut Cluster,
        healed_at: Instant,
    ) -> Result<Duration, Violation> {
        let mut converged_since = None;
        let mut previous_mismatch = None;
        while healed_at.elapsed() < IN_FLIGHT_MAX + SYNC_PERIOD + SYNC_MAX && !world.has_violation()
        {
            sleep(POLL_INTERVAL).await;
            cluster.note_recoveries();
            cluster.reconcile_members().await;
            let mismatch = self.verify(world, cluster).await.err();
            match &mismatch {
                None => {
                    converged_since.get_or_insert(healed_at.elapsed());
                }
                // A single mismatch may be an update in flight.
                Some(what) if previous_mismatch.is_some() => {
                    let had_converged = converged_since.take().is_some();
                    if had_converged && healed_at.elapsed() > IN_FLIGHT_MAX + SYNC_MAX {
                        world.record("diverged", || what.to_string());
                    }
                }
                Some(_) => {}
            }
            previous_mismatch = mismatch;
        }
        match (previous_mismatch, converged_since) {
            (None, Some(since)) => Ok(since),
            (mismatch, _) => Err(mismatch.unwrap_or_else(|| {
                Violation::new("catalogs converge", "they diverged again".to_owned())
            })),
        }
    }

    /// Compares every catalog with the agents, and returns the first mismatch.
    async fn verify(&self, world: &World, cluster: &Cluster) -> Result<(), Violation> {
        let property = "every catalog converges to the agents' state";
        let names = self.names();
        for handle in world.with(|state| state.handles.clone()).values() {
            for (machine, shared) in &self.machines {
                let expected = match shared.verify(machine)? {
                    Expectation::Gone => None,
                    Expectation::Present(expected) => Some(expected),
                    Expectation::Unknown => {
                        return Err(Violation::new(property, "an agent is still starting"));
                    }
                };
                let found = read(handle, machine.name()).await;
                let (node, checks) = found.map_err(|error| {
                    Violation::new(property, format!("cannot read the catalog: {error}"))
                })?;
                // Its leave message was lost, so the servers keep it as a failed member.
                if expected.is_none() && cluster.sees_as_failed(&machine.name()) {
                    let health = checks.iter().find(|check| check.check_id == SERF_HEALTH);
                    if health.is_some_and(|check| check.is_critical()) {
                        continue;
                    }
                }
                // An external writer registered the node after it left, and all servers have
                // restarted since. It is an ordinary external node.
                if expected.is_none()
                    && !cluster.knows_member(&machine.name())
                    && external::is_external(node.as_ref(), &checks)
                {
                    continue;
                }
                if let Some(what) = difference(expected.as_deref(), node.as_ref(), &checks) {
                    let text = format!("at server {}, {}: {what}", handle.slot, machine.name());
                    return Err(Violation::new(property, text));
                }
            }
            let nodes = handle.cluster.read(CatalogNodes, stale()).await;
            let nodes = nodes.map(|found| found.response).unwrap_or_default();
            let is_known = |name: &Text| names.contains(name) || name.starts_with(b"server-");
            if let Some(node) = nodes.iter().find(|node| !is_known(&node.name)) {
                return Err(Violation::new(property, format!("unexpected node {node:?}")));
            }
        }
        Ok(())
    }
}

fn stale() -> ReadOptions {
    ReadOptions { consistency: Consistency::Stale, ..ReadOptions::default() }
}

/// Reads a node and its checks from one server's local catalog.
pub(super) async fn read(
    handle: &ServerHandle,
    node: Text,
) -> Result<(Option<model::NodeServices>, Vec<Arc<model::Check>>), Error> {
    let query = CatalogNode { node: node.clone() };
    let found = handle.cluster.read(query, stale()).await?.response;
    let checks = handle.cluster.read(HealthNode { node }, stale()).await?;
    Ok((found, checks.response))
}
