//! The scenario of restores: an operator restores snapshots and undoes that, beside crashes, elections and full disks.
//!
//! `clients.rs` is the workload, and `witness.rs` checks each restore and each undo on every server that applies it.

mod clients;
mod witness;

use std::collections::BTreeMap;

use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::Instant;

use self::clients::Client;
use self::witness::Witness;
use crate::check::Violation;
use crate::faults::Fault;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::within;

/// The faults that every run has.
const FAULTS: [Fault; 5] =
    [Fault::PowerLoss, Fault::Kill, Fault::Transfer, Fault::DiskFull, Fault::Checkpoint];

/// The statistics of a run with restores.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestoresReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// How often each case of the checker has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// Runs and checks the scenario of restores. Faults begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_restores(plan: Plan) -> Result<RestoresReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x0d00_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[1, 3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<RestoresReport, Violation> {
    let witness = Witness::new(&sim.world);
    let observed = witness.clone();
    sim.cluster.history.bootstrap = true;
    sim.cluster.observer = Some(Box::new(move |_| observed.observer()));
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;
    let [writer, operator, mut last] =
        std::array::from_fn(|_| Client::new(&sim.world, &witness, sim.rng.random()));
    within(30, "a healthy cluster records history", async || last.prepare().await).await?;

    let mut tasks = JoinSet::new();
    tasks.spawn(writer.write_all());
    tasks.spawn(operator.operate());
    let kinds = [&FAULTS[..], &sim.draw_faults(0.2)].concat();
    sim.world.record("plan", || format!("{kinds:?}"));
    sim.inject_faults(&kinds, Instant::now() + sim.plan.length).await?;
    sim.join(tasks).await?;

    sim.cluster.compare_states().await?;
    within(60, "the newest restore can be undone after the faults", async || {
        last.undo_newest().await
    })
    .await?;
    sim.cluster.compare_states().await?;
    Ok(RestoresReport { summary: sim.end().await?, cases: witness.cases() })
}
