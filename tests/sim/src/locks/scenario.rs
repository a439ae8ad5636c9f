//! The phases of a lock run.

use std::time::Duration;

use model::{KvVerb, Text};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::holder::{LockClient, WriteOutcome};
use super::{LIMIT, LOCKS, lock};
use crate::check::{Violation, check_locks};
use crate::faults::Fault;
use crate::history::locks::EventKind;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::World;

/// Length of the fault-free period at the end.
const QUIET_PERIOD: Duration = Duration::from_secs(20);

/// Bound for all locks to become free after renewals stop: twice the longest TTL, the longest
/// lock-delay, and time for the requests.
const FREE_AGAIN: Duration = Duration::from_secs(2 * 10 + 10 + 5);

/// The statistics of a lock run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LocksReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Sessions that were created.
    pub sessions: usize,
    /// Renewals that were acknowledged.
    pub renewals: usize,
    /// Sessions that were found gone.
    pub gone: usize,
    /// Locks that were taken.
    pub acquired: usize,
    /// Semaphore slots that were acquired.
    pub entered: usize,
}

/// Runs and checks the lock scenario. Its seeds are independent of those of [`run`](crate::run).
///
/// # Errors
/// Returns the first violated property.
pub fn run_locks(plan: Plan) -> Result<LocksReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x10c5_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<LocksReport, Violation> {
    sim.may_mix_levels();
    sim.cluster.bootstrap().await;
    // Vary the share of faults: runs with few of them complete more operations.
    let share = [0.06, 0.15, 0.3][sim.rng.random_range(0..3)];
    let mut kinds = sim.draw_faults(share);
    // With slow syncs an invalidation commits long after its proposal, while reads still show the
    // locks as held.
    if sim.rng.random_bool(0.4) {
        kinds.push(Fault::SlowSyncs);
    }
    let holders = sim.rng.random_range(2..6);
    let contenders = sim.rng.random_range(0..6);
    let check_failures = sim.rng.random_bool(0.7);
    let servers = sim.cluster.slots.len();
    let world = sim.world.clone();
    world.record("plan", || {
        format!(
            "{servers} servers, {holders} and {contenders} clients, a check: {check_failures}, {kinds:?}"
        )
    });
    world.with(|state| {
        state.locks.limit = LIMIT;
        state.locks.never_deleted = vec![0];
    });
    sim.cluster.form().await?;
    let mut number = 0;
    let mut client = |rng: &mut ChaCha8Rng| {
        number += 1;
        LockClient {
            number,
            world: world.clone(),
            rng: ChaCha8Rng::seed_from_u64(rng.random()),
            session: None,
        }
    };
    client(&mut sim.rng).register_node().await;
    let mut tasks = JoinSet::new();
    for _ in 0..holders {
        tasks.spawn(client(&mut sim.rng).use_locks());
    }
    for _ in 0..contenders {
        tasks.spawn(client(&mut sim.rng).use_semaphore());
    }
    if check_failures {
        tasks.spawn(client(&mut sim.rng).flap_check());
    }
    let last = client(&mut sim.rng);
    let length = sim.plan.length;
    let faults_end = sim.started_at + length.saturating_sub(QUIET_PERIOD);
    sim.inject_faults(&kinds, faults_end).await?;
    while sim.started_at.elapsed() < length && !world.has_violation() {
        sleep(Duration::from_millis(500)).await;
        sim.cluster.note_recoveries();
        sim.cluster.reconcile_members().await;
    }
    sim.join(tasks).await?;
    are_free_again(&world, last).await?;
    sim.cluster.compare_states().await?;
    let summary = sim.end().await?;
    let history = world.with(|state| std::mem::take(&mut state.locks));
    check_locks(&history)?;
    let count = |is_match: fn(&EventKind) -> bool| {
        let events = history.events.iter();
        events.filter(|event| is_match(&event.kind)).count()
    };
    Ok(LocksReport {
        summary,
        sessions: count(|kind| matches!(kind, EventKind::Created(_))),
        renewals: count(|kind| *kind == EventKind::Renewed),
        gone: count(|kind| *kind == EventKind::Gone),
        acquired: count(|kind| matches!(kind, EventKind::Acquired(_))),
        entered: count(|kind| matches!(kind, EventKind::Entered(_))),
    })
}

/// Checks liveness: after all other clients have exited, a new one can acquire every lock.
async fn are_free_again(world: &World, mut last: LockClient) -> Result<(), Violation> {
    let end = Instant::now() + FREE_AGAIN;
    let mut wanted: Vec<_> = (0..LOCKS).collect();
    while !wanted.is_empty() {
        if Instant::now() > end {
            return Err(Violation::new(
                "abandoned locks become available",
                format!("cannot acquire locks {wanted:?}"),
            ));
        }
        sleep(Duration::from_millis(500)).await;
        let Some(handle) = world.leader() else {
            continue;
        };
        let Some(session) = last.session.clone() else {
            last.create_session(&handle, false).await;
            continue;
        };
        last.keep_alive(&handle).await;
        let mut refused = Vec::new();
        for lock in wanted {
            let verb = KvVerb::Lock(Text::from(session.id.to_string()));
            let called = world.now();
            let done = last.change(&handle, verb, &lock::key(lock), "last").await;
            if done == WriteOutcome::Applied {
                last.record(session.number, EventKind::Acquired(lock), called, true);
            } else {
                refused.push(lock);
            }
        }
        wanted = refused;
    }
    Ok(())
}
