//! The phases of a run with an operator.

use futures::future::join3;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

use super::canaries::Canaries;
use super::machines::Operator;
use super::states::States;
use super::writes::MASTER_TOKEN;
use crate::check::Violation;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};

/// The statistics of a run with an operator.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OperatorReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Disasters that were repaired.
    pub disasters: usize,
    /// Comparisons of two servers' states.
    pub comparisons: usize,
}

#[derive(Clone, Copy, Debug)]
enum Disaster {
    LostMajority,
    LostServer,
    PowerFailure,
    Rollback,
    FullDisks,
    FlippedBit,
    Reboots,
    Moves,
}

/// The disasters to draw from. Those with many variants are listed twice.
const DISASTERS: [Disaster; 10] = [
    Disaster::LostMajority,
    Disaster::LostMajority,
    Disaster::LostServer,
    Disaster::LostServer,
    Disaster::PowerFailure,
    Disaster::Rollback,
    Disaster::FullDisks,
    Disaster::FlippedBit,
    Disaster::Reboots,
    Disaster::Moves,
];

/// Runs and checks the scenario with an operator. Disasters begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_operator(plan: Plan) -> Result<OperatorReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x0be7_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<OperatorReport, Violation> {
    sim.cluster = sim.cluster.with_gossip();
    sim.cluster.acl.datacenter = "dc1".to_owned();
    sim.cluster.acl.master_token = MASTER_TOKEN.to_owned();
    let (canaries, states) = (Canaries::new(&sim.world), States::new(&sim.world));
    let [first, second, reader, observer] =
        std::array::from_fn(|_| ChaCha8Rng::seed_from_u64(sim.rng.random()));
    let mut operator = Operator::new(&mut sim.cluster, &canaries, &states);
    Box::pin(operator.found()).await?;
    if operator.happens(0.3) {
        operator.cluster.network.set_quality(0.01, 0.02, 20);
    }
    let mut disasters = 0;
    let repairs = async {
        while sim.started_at.elapsed() < sim.plan.length {
            let disaster = operator.pick(&DISASTERS);
            strike(&mut operator, disaster).await.map_err(|violation| {
                Violation::new(violation.property, format!("{disaster:?}: {}", violation.what))
            })?;
            disasters += 1;
        }
        Ok(())
    };
    let writers = join3(canaries.write(first), canaries.write(second), canaries.read(reader));
    tokio::select! {
        biased;
        violation = Box::pin(states.observe(observer)) => Err(violation),
        (never, ..) = Box::pin(writers) => match never {},
        repaired = Box::pin(repairs) => sim.world.verdict().and(repaired),
    }?;
    if operator.happens(0.5) {
        Box::pin(operator.meet_a_second_cluster()).await?;
    }
    Ok(OperatorReport { summary: sim.end().await?, disasters, comparisons: states.comparisons() })
}

/// Lets a disaster happen to a healthy cluster, and leaves a healthy cluster.
async fn strike(operator: &mut Operator<'_>, disaster: Disaster) -> Result<(), Violation> {
    operator.pause(500..4_000).await;
    operator.note(format!("{disaster:?}"));
    match disaster {
        Disaster::LostMajority => Box::pin(operator.lose_majority()).await,
        Disaster::LostServer => Box::pin(operator.lose_server()).await,
        Disaster::PowerFailure => Box::pin(operator.restart_all()).await,
        Disaster::Rollback => Box::pin(operator.roll_back()).await,
        Disaster::FullDisks => Box::pin(operator.fill_disks()).await,
        Disaster::FlippedBit => Box::pin(operator.flip_bit()).await,
        Disaster::Reboots => Box::pin(operator.reboot()).await,
        Disaster::Moves => Box::pin(operator.move_servers()).await,
    }?;
    Box::pin(operator.settle()).await?;
    operator.may_stop.clear();
    operator.cluster.world.verdict()
}
