//! The scenario of the capacity: an application floods servers with little memory and small disks, through crashes and elections.
//!
//! `writers.rs` has the flood and its neighbours. No server may hold more than its memory allows, all must agree, and no small
//! write of a neighbour may fail for room.

mod writers;

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::disk::RESERVE_FILE;
use consensus::sim::Storage;
use futures::future::join;
use model::LogEntry;
use rand::RngExt;
use server::View;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::writers::{Cases, Flood, Writer};
use crate::check::Violation;
use crate::faults::Fault;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::{World, within};

/// The faults that every run has.
const FAULTS: [Fault; 4] = [Fault::PowerLoss, Fault::Kill, Fault::Transfer, Fault::Checkpoint];

/// The faults that a run may have too. Others fill or replace a disk, for which no application is to blame.
const FURTHER_FAULTS: [Fault; 5] =
    [Fault::PowerLossInside, Fault::Isolation, Fault::BadNetwork, Fault::Pause, Fault::SlowSync];

const NEIGHBOURS: u8 = 5;

/// The statistics of a run with a flood.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CapacityReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// How often each case has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// Runs and checks the scenario of the capacity. Faults begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_capacity(plan: Plan) -> Result<CapacityReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0xf011_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[1, 3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<CapacityReport, Violation> {
    sim.cluster = sim.cluster.with_gossip().with_large_segments();
    let has_small_disks = sim.rng.random_bool(0.5);
    for slot in &mut sim.cluster.slots {
        slot.memory_bytes = Some(sim.rng.random_range(4 << 20..16 << 20));
        if has_small_disks {
            slot.storage.set_capacity(Some(sim.rng.random_range(3 << 20..6 << 20)));
        }
    }
    let world = sim.world.clone();
    sim.cluster.history.bootstrap = true;
    sim.cluster.observer = Some(Box::new(move |slot| {
        let memory_bytes = slot.memory_bytes.unwrap_or(u64::MAX);
        Box::new(MemoryGuard { world: world.clone(), slot: slot.number, memory_bytes })
    }));
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;

    let (world, cases) = (sim.world.clone(), Cases::default());
    let mut operator = Writer::new(&world, &cases, 0, sim.rng.random());
    within(30, "a healthy cluster takes writes", async || operator.register_node().await).await?;
    let mut tasks = JoinSet::new();
    for machine in 1..=NEIGHBOURS {
        tasks.spawn(Writer::new(&world, &cases, machine, sim.rng.random()).keep_running());
    }
    // An application on many machines takes more than the allowance of one, so that only the reserve is left.
    let machines = if sim.rng.random_bool(0.5) { 1 } else { 100 };
    let mut floods = vec![Flood::LargeKeys; 2];
    floods.extend(Flood::ALL.into_iter().filter(|_| sim.rng.random_bool(0.4)));
    for flood in &floods {
        tasks.spawn(Writer::new(&world, &cases, 100, sim.rng.random()).flood(*flood, machines));
    }
    let mut kinds = FAULTS.to_vec();
    kinds.extend(FURTHER_FAULTS.into_iter().filter(|_| sim.rng.random_bool(0.3)));
    // Other files take the rest of all disks. The flood of one machine must leave their reserve to the others.
    let is_squeezed = machines == 1 && sim.rng.random_bool(0.5);
    world.record("plan", || {
        format!("{floods:?} from {machines} machines, {kinds:?}, squeezed: {is_squeezed}")
    });

    let disks = Vec::from_iter(sim.cluster.slots.iter().map(|slot| slot.storage.clone()));
    let length = sim.plan.length;
    let squeeze = async {
        sleep(length / 2).await;
        // A server gives its reserve up while it starts. Nothing is promised if other files take that too.
        let has_reserve =
            |disk: &Storage| disk.read(RESERVE_FILE).is_some_and(|file| !file.is_empty());
        let is_ready = || cases.count(writers::REFUSED) > 0 && disks.iter().all(has_reserve);
        while is_squeezed && !is_ready() && !world.has_violation() {
            sleep(Duration::from_secs(1)).await;
        }
        if is_squeezed {
            cases.note("full disks");
            disks.iter().for_each(|disk| disk.set_capacity(Some(disk.used_bytes())));
        }
    };
    let faults = Box::pin(sim.inject_faults(&kinds, Instant::now() + length));
    join(faults, squeeze).await.0?;
    within(120, "the flood is refused", async || {
        if cases.count(writers::REFUSED) > 0 { Ok(()) } else { Err("never".to_owned()) }
    })
    .await?;
    sleep(Duration::from_secs(10)).await;
    sim.join(tasks).await?;

    within(60, "an operator can delete the flood", async || operator.delete_flood().await).await?;
    within(60, "the deletion makes room", async || operator.write_large_key().await).await?;
    disks.iter().for_each(|disk| disk.set_capacity(None));
    sim.cluster.compare_states().await?;
    Ok(CapacityReport { summary: sim.end().await?, cases: cases.all() })
}

/// Stands for the kernel, which ends a server whose memory doesn't hold two states, as the installation of a checkpoint needs.
struct MemoryGuard {
    world: World,
    slot: usize,
    memory_bytes: u64,
}

impl server::Observer for MemoryGuard {
    fn applied(&self, _: Option<&LogEntry>, view: &View) {
        self.installed(view);
    }

    fn installed(&self, view: &View) {
        let size = view.size();
        if 2 * size.total() > self.memory_bytes {
            let what = format!("server {} has {} bytes for {size:?}", self.slot, self.memory_bytes);
            self.world.report_violation(Violation::new("no server runs out of memory", what));
        }
    }
}
