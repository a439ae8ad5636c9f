//! The phases of an overload run.

use std::time::Duration;

use futures::future::join;
use model::{Command, KvEntry, KvList, Lane, Text, Uuid};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use rpc::{Cluster, ReadOptions};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::client::Client;
use super::{bulk, sessions};
use crate::check::Violation;
use crate::check::overload::{check_markers, check_period, p99};
use crate::history::overload::{CONNECTIONS, DISK_BANDWIDTH, Kind, Outcome, Period};
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};

const LOCK_WRITERS: usize = 16;

/// The time in which queues adapt to a new budget, and the length of the measurement after it.
const SETTLING: Duration = Duration::from_secs(3);
const PERIOD_SECONDS: u64 = 5;

/// How long the servers must be complete and in one term before the measurements, and the longest wait for that.
const STABLE_FOR: Duration = Duration::from_secs(10);
const RECOVERY_MAX: Duration = Duration::from_secs(120);

/// The statistics of an overload run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct OverloadReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Bulk writes that took effect.
    pub written: usize,
    /// Writes that exceeded a budget.
    pub refused: usize,
    /// The 99th percentile of lock writes while the disks are saturated.
    pub lock_write: Duration,
}

/// Runs and checks the overload scenario. The plan's length is that of the faults.
///
/// # Errors
/// Returns the first violated property.
pub fn run_overload(plan: Plan) -> Result<OverloadReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0xb01c_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<OverloadReport, Violation> {
    sim.cluster = sim.cluster.with_gossip().with_disk_bandwidth(DISK_BANDWIDTH);
    sim.cluster.bootstrap().await;
    let kinds = sim.draw_faults(0.2);
    let budget = sim.rng.random_range(bulk::BUDGETS);
    let world = sim.world.clone();
    world.record("plan", || format!("{} servers, {kinds:?}", sim.cluster.slots.len()));
    sim.cluster.form().await?;
    let mut operator =
        Client { world: world.clone(), rng: ChaCha8Rng::seed_from_u64(sim.rng.random()) };
    let ids = sessions::create(&mut operator).await?;
    let clients = spawn_clients(&mut operator, &ids);

    let faults_end = Instant::now() + sim.plan.length;
    let faults = Box::pin(sim.inject_faults(&kinds, faults_end));
    join(faults, bulk::change_budgets(operator.fork())).await.0?;
    wait_until_stable(&mut sim, &mut operator).await?;
    measure(&mut operator, Some(budget)).await?;
    let saturated = measure(&mut operator, None).await?;

    sim.join(clients).await?;
    let entries = read_all(&mut operator).await?;
    sessions::check_holders(&ids, &entries)?;
    let markers = bulk::markers(&entries);
    let calls = world.with(|state| std::mem::take(&mut state.overload));
    check_markers(&calls, &markers)?;
    sim.cluster.compare_states().await?;
    Ok(OverloadReport {
        summary: sim.end().await?,
        written: markers.len(),
        refused: calls.iter().filter(|call| call.outcome == Outcome::OverBudget).count(),
        lock_write: p99(&saturated, Kind::Lock),
    })
}

fn spawn_clients(first: &mut Client, ids: &[Uuid]) -> JoinSet<()> {
    let mut clients = JoinSet::new();
    for id in ids {
        clients.spawn(sessions::renew(first.fork(), *id));
    }
    for _ in 0..LOCK_WRITERS {
        clients.spawn(sessions::write_locks(first.fork(), ids.to_vec()));
    }
    for (source, connections) in CONNECTIONS.into_iter().enumerate() {
        for _ in 0..connections {
            clients.spawn(bulk::write(first.fork(), source));
        }
    }
    clients
}

/// Waits until the effects of the faults are over, including the timeouts of lost messages.
async fn wait_until_stable(sim: &mut Simulation, operator: &mut Client) -> Result<(), Violation> {
    let start = Instant::now();
    let (mut last_term, mut since) = (None, start);
    while since.elapsed() < STABLE_FOR {
        if start.elapsed() > RECOVERY_MAX {
            return Err(Violation::new("the servers recover under load", sim.cluster.describe()));
        }
        sleep(Duration::from_millis(500)).await;
        sim.cluster.reconcile_members().await;
        // A server that is behind needs spare bandwidth to catch up.
        let is_limited =
            operator.write(Kind::Operator, limits(Some(bulk::BUDGETS.start))).await.is_some();
        let term = sim.world.leader().map(|leader| leader.server.status().log.term);
        if !is_limited || term != last_term || !sim.cluster.is_complete() {
            (last_term, since) = (term, Instant::now());
        }
    }
    Ok(())
}

/// Returns the command that sets the budget for keys, and removes that for sessions.
fn limits(keys: Option<u64>) -> Command {
    Command::LimitsSet(vec![(Lane::Keys, keys.unwrap_or(0)), (Lane::Sessions, 0)])
}

/// Records and checks a period under this budget.
async fn measure(operator: &mut Client, budget: Option<u64>) -> Result<Period, Violation> {
    operator.world.record("measure", || format!("budget {budget:?}"));
    operator.ensure(limits(budget)).await?;
    sleep(SETTLING).await;
    let first = operator.world.with(|state| state.overload.len());
    sleep(Duration::from_secs(PERIOD_SECONDS)).await;
    let calls = operator.world.with(|state| state.overload[first..].to_vec());
    let period = Period { seconds: PERIOD_SECONDS, budget, calls };
    operator.world.verdict()?;
    check_period(&period)?;
    Ok(period)
}

async fn read_all(operator: &mut Client) -> Result<Vec<KvEntry>, Violation> {
    let read = |cluster: Cluster| async move {
        cluster.read(KvList { prefix: Text::default() }, ReadOptions::default()).await
    };
    let found = operator.call(Kind::Operator, read).await.map(|found| found.response);
    found
        .ok_or_else(|| Violation::new("reads succeed after the last fault", "cannot list the keys"))
}
