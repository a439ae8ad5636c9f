//! The scenario of liveness: a majority of the servers makes progress, whatever stays broken around it.
//!
//! The other scenarios end all faults before they demand anything, which hides a cluster that waits for a server that never
//! returns. Here the faults end only within a *core* of servers and client agents, and all others stay for ever
//! (TigerBeetle, "Simulation Testing For Liveness"). `faults.rs` chooses the core, and `probes.rs` demands the progress.

mod faults;
mod probes;

use std::time::Duration;

use futures::future::try_join_all;
use model::TextMap;
use rand::RngExt;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::faults::Slowness;
use self::probes::Probe;
use crate::agents::Machine;
use crate::check::Violation;
use crate::faults::{Fault, Nemesis};
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};

/// The slots of the client agents. The servers have the lowest slots.
const AGENT_SLOTS: [usize; 3] = [10, 11, 12];

/// The time after the faults within which the core works.
const RECOVERY: Duration = Duration::from_secs(30);

/// From then on, the time within which a write succeeds, and has reached DNS and the watchers of all agents of the core.
const ROUND_MAX: Duration = Duration::from_secs(10);

/// How long rounds go on after the recovery is due.
const OBSERVED: Duration = Duration::from_secs(15);

/// The statistics of a run that demands progress.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LivenessReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// The longest round of a core that is not slow.
    pub longest_round: Duration,
}

/// Runs and checks the scenario of liveness. Faults begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_liveness(plan: Plan) -> Result<LivenessReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x11fe_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<LivenessReport, Violation> {
    sim.cluster = sim.cluster.with_gossip().with_default_timing();
    sim.may_mix_levels();
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;
    let (mut probes, mut tasks) = (Vec::new(), JoinSet::new());
    for slot in AGENT_SLOTS {
        let machine = Machine::in_pool(slot, &sim.cluster);
        let agent = machine.start(Default::default(), TextMap::new(), &mut sim.rng).await?;
        probes.push(Probe::start(slot, agent, &sim.world, &mut tasks));
    }
    Box::pin(round(&sim, &probes, Instant::now() + RECOVERY, Duration::ZERO)).await?;

    let mut kinds = sim.draw_faults(0.3);
    // Without a voter that was removed, the core might be no majority.
    kinds.retain(|kind| *kind != Fault::Membership);
    sim.world.record("plan", || format!("{kinds:?}"));
    let length = sim.plan.length.mul_f64(sim.rng.random_range(0.0..1.0));
    let mut nemesis = Nemesis::default();
    nemesis.inject_until(&mut sim.cluster, &kinds, Instant::now() + length).await;
    let core = Box::pin(faults::heal_only_a_core(&mut sim.cluster, nemesis, &AGENT_SLOTS)).await;
    probes.retain(|probe| core.slots.contains(&probe.slot));

    let recovered = Instant::now() + RECOVERY + core.slowness.allowance();
    let write_delay = core.slowness.allowance() / 2 + core.leader_delay;
    let (mut longest_round, mut import) = (Duration::ZERO, core.slowness.import_bytes());
    while Instant::now() < recovered + OBSERVED {
        let began = Instant::now();
        let deadline = recovered.max(began + ROUND_MAX + core.slowness.allowance());
        Box::pin(round(&sim, &probes, deadline, write_delay)).await.map_err(|violation| {
            let what = format!("{}; {core:?}\n{}", violation.what, sim.cluster.describe());
            Violation::new(violation.property, what)
        })?;
        if core.slowness == Slowness::None {
            longest_round = longest_round.max(began.elapsed());
        }
        probes[0].import(std::mem::take(&mut import), &mut tasks);
        sleep(Duration::from_millis(sim.rng.random_range(100..3_000))).await;
    }
    sim.world.verdict()?;
    tasks.shutdown().await;
    // Hung disks would keep their servers from stopping.
    sim.cluster.slots.iter().for_each(|slot| slot.storage.unstall());
    Ok(LivenessReport { summary: sim.end().await?, longest_round })
}

/// Makes each agent register a service, which all of them must then see.
async fn round(
    sim: &Simulation,
    probes: &[Probe],
    deadline: Instant,
    write_delay: Duration,
) -> Result<(), Violation> {
    let began = Instant::now();
    let through = async |writer: &Probe| {
        let service = format!("s{}", sim.world.value());
        writer.register(&service, deadline, write_delay).await?;
        try_join_all(probes.iter().map(|reader| reader.sees(&service, deadline))).await
    };
    try_join_all(probes.iter().map(through)).await?;
    sim.world.record("round", || format!("{:?}", began.elapsed()));
    Ok(())
}
