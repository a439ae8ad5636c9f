//! The phases that all scenarios share, and the key/value scenario.

use std::fmt;
use std::time::Duration;

use consensus::sim::Trace;
use futures::FutureExt as _;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use crate::archive::{KEYS, key_name, restored};
use crate::check::{self, Violation};
use crate::clients;
use crate::cluster::{Cluster, Counts, ELECTION_MAX};
use crate::faults::{FAULTS, Fault, Nemesis};
use crate::network::Network;
use crate::world::World;

/// The parameters of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Plan {
    /// The source of all randomness.
    pub seed: u64,
    /// How long clients and faults run.
    pub length: Duration,
    /// Whether each event is printed to standard error.
    pub prints_trace: bool,
}

/// The statistics that every scenario reports.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RunSummary {
    /// The hash of all events. The same seed gives the same hash.
    pub hash: u64,
    /// Number of events.
    pub events: u64,
    /// Simulated time from beginning to end.
    pub simulated: Duration,
    /// Number of servers.
    pub servers: usize,
    /// Counts of injected faults.
    pub counts: Counts,
}

/// The statistics of a key/value run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Report {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Operations on keys whose outcome is known.
    pub answered: u64,
    /// Operations on keys whose outcome is unknown.
    pub unanswered: u64,
    /// Samples of the servers' local states.
    pub samples: u64,
    /// Restores that were not refused.
    pub restores: u64,
    /// Snapshots that were taken.
    pub saves: u64,
}

/// A seed that violates a property.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The seed.
    pub seed: u64,
    /// The violated property.
    pub violation: Violation,
    /// The hash of all events up to the failure.
    pub hash: u64,
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "seed {}: {}", self.seed, self.violation)
    }
}

/// Length of the fault-free period at the end.
const QUIET_PERIOD: Duration = Duration::from_secs(12);

/// One seed in this many has a single server.
const ONE_SERVER_EVERY: u64 = 10;

/// Runs the key/value scenario and checks its history.
///
/// # Errors
/// Returns the first violated property.
pub fn run(plan: Plan) -> Result<Report, Box<Failure>> {
    let has_one_server = plan.seed % ONE_SERVER_EVERY == ONE_SERVER_EVERY - 1;
    let sizes: &[usize] = if has_one_server { &[1] } else { &[3, 3, 3, 5] };
    block_on(plan, Simulation::simulate(plan, plan.seed, sizes, run_scenario))
}

/// Runs a simulation on its own paused clock. The future yields the result and the trace hash.
pub(crate) fn block_on<T>(
    plan: Plan,
    sim: impl Future<Output = (Result<T, Violation>, u64)>,
) -> Result<T, Box<Failure>> {
    let failure = |violation, hash| Box::new(Failure { seed: plan.seed, violation, hash });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .start_paused(true)
        .build()
        .map_err(|error| failure(Violation::new("the simulation runs", error.to_string()), 0))?;
    let sim = Box::pin(sim);
    let (outcome, hash) = runtime.block_on(async {
        let _printer = plan.prints_trace.then(crate::logs::print);
        sim.await
    });
    outcome.map_err(|violation| failure(violation, hash))
}

/// The state of a run that all scenarios share.
pub(crate) struct Simulation {
    pub(crate) plan: Plan,
    pub(crate) rng: ChaCha8Rng,
    pub(crate) world: World,
    pub(crate) cluster: Cluster,
    pub(crate) started_at: Instant,
}

impl Simulation {
    /// Prepares a cluster of one of `sizes` and runs a scenario on it. Returns the result and the
    /// trace hash.
    ///
    /// Each scenario derives its own `seed` from the plan's, so that scenarios are independent.
    pub(crate) async fn simulate<T>(
        plan: Plan,
        seed: u64,
        sizes: &[usize],
        run_scenario: impl AsyncFnOnce(Self) -> Result<T, Violation>,
    ) -> (Result<T, Violation>, u64) {
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let trace = Trace::begin();
        let network = Network::new(rng.random(), trace.clone());
        let world = World::new(network, trace.clone(), plan.prints_trace);
        let servers = sizes[rng.random_range(0..sizes.len())];
        let cluster = Cluster::new(servers, ChaCha8Rng::seed_from_u64(rng.random()), world.clone());
        let sim = Self { plan, rng, world, cluster, started_at: Instant::now() };
        let outcome = Box::pin(run_scenario(sim)).await;
        (outcome, trace.hash().0)
    }

    /// Draws a subset of the fault kinds, so that common faults do not mask rare combinations
    /// (swarm testing).
    pub(crate) fn draw_faults(&mut self, probability: f64) -> Vec<Fault> {
        let kinds = FAULTS.iter().copied();
        let mut kinds = Vec::from_iter(kinds.filter(|_| self.rng.random_bool(probability)));
        kinds.extend(kinds.contains(&Fault::PowerLossInside).then_some(Fault::TornWrite));
        kinds
    }

    /// Mixes the releases in a third of the runs with gossip. Without it, no server learns the level of another.
    pub(crate) fn may_mix_levels(&mut self) {
        if self.cluster.has_gossip() && self.rng.random_ratio(1, 3) {
            self.cluster.network.mix_levels();
        }
    }

    /// Injects faults until `end`, heals the cluster and waits for a leader. Returns the time of
    /// healing.
    pub(crate) async fn inject_faults(
        &mut self,
        kinds: &[Fault],
        end: Instant,
    ) -> Result<Instant, Violation> {
        Box::pin(Nemesis::default().run(&mut self.cluster, kinds, end)).await;
        self.cluster.heal().await;
        self.world.with(|state| state.faults_are_over = true);
        let healed_at = Instant::now();
        has_leader_soon(&self.world, &self.cluster).await?;
        Ok(healed_at)
    }

    /// Stops the clients and waits for them.
    pub(crate) async fn join(&self, mut clients: JoinSet<()>) -> Result<(), Violation> {
        self.world.with(|state| state.is_stopping = true);
        while let Some(ended) = clients.join_next().await {
            if let Err(error) = ended {
                let violation = Violation::new("clients do not panic", error.to_string());
                self.world.report_violation(violation);
            }
        }
        self.world.verdict()
    }

    /// Shuts the servers down and returns the run's summary.
    pub(crate) async fn end(mut self) -> Result<RunSummary, Violation> {
        let simulated = self.started_at.elapsed();
        let counts = self.cluster.counts;
        let servers = self.cluster.slots.len();

        self.cluster.end().await;
        self.world.verdict()?;
        let trace = &self.world.trace;
        trace.event("gossip", &[&self.cluster.network.pool_hash().to_le_bytes()]);
        let (hash, events) = trace.hash();
        Ok(RunSummary { hash, events, simulated, servers, counts })
    }
}

async fn run_scenario(mut sim: Simulation) -> Result<Report, Violation> {
    sim.may_mix_levels();
    sim.cluster.bootstrap().await;
    let mut kinds = sim.draw_faults(0.4);
    kinds.extend(kinds.contains(&Fault::Isolation).then_some(Fault::FollowersRestart));
    let restores = sim.rng.random_bool(0.7);
    let servers = sim.cluster.slots.len();
    sim.world.record("plan", || format!("{servers} servers, restores: {restores}, {kinds:?}"));
    sim.cluster.form().await?;
    let mut tasks = JoinSet::new();
    clients::spawn(&mut tasks, &sim.world, servers, restores, &mut sim.rng);
    let length = sim.plan.length;
    let faults_end = sim.started_at + length.saturating_sub(QUIET_PERIOD);
    sim.inject_faults(&kinds, faults_end).await?;
    while sim.started_at.elapsed() < length && !sim.world.has_violation() {
        sleep(Duration::from_millis(500)).await;
        sim.cluster.note_recoveries();
        sim.cluster.reconcile_members().await;
    }
    sim.join(tasks).await?;
    let world = sim.world.clone();
    read_final_state(&world).await?;
    sim.cluster.compare_states().await?;
    let mut kept = None;
    for handle in world.with(|state| state.handles.clone()).values() {
        kept = clients::sample(&world, handle).await.map(|listed| listed.canaries).or(kept);
    }
    let is_finished =
        world.leader().is_some_and(|it| it.server.finished_upgrade().now_or_never().is_some());
    let mut is_newest_finished = false;
    if let Some(leader) = world.leader() {
        let upgrade =
            leader.cluster.operate(model::operation::Upgrade, rpc::OperateOptions::default()).await;
        is_newest_finished = upgrade
            .is_ok_and(|status| status.is_finished && status.release == model::upgrade::RELEASE);
    }
    let summary = sim.end().await?;
    let mut history = world.take_history();
    history.restores_renew_indexes = is_finished;
    history.restores_spare_living = is_newest_finished;
    history.kept = kept.unwrap_or_default().into_iter().collect();
    check::check(&history, restored)?;
    let unanswered = history
        .operations
        .iter()
        .filter(|operation| operation.outcome == crate::history::Outcome::Unknown)
        .count();
    let count = |length: usize| u64::try_from(length).unwrap_or(u64::MAX);
    Ok(Report {
        summary,
        answered: count(history.operations.len() - unanswered),
        unanswered: count(unanswered),
        samples: count(history.samples.len()),
        restores: world.with(|state| state.restores),
        saves: world.with(|state| state.saves),
    })
}

/// Checks that a leader is elected within ten election timeouts after the last fault.
async fn has_leader_soon(world: &World, cluster: &Cluster) -> Result<(), Violation> {
    let end = Instant::now() + ELECTION_MAX * 10;
    while world.leader().is_none() {
        if Instant::now() > end {
            return Err(Violation::new(
                "a leader within ten election timeouts",
                cluster.describe(),
            ));
        }
        sleep(Duration::from_millis(100)).await;
    }
    Ok(())
}

/// Adds a final read of every key to the history, so that a lost write is detected.
async fn read_final_state(world: &World) -> Result<(), Violation> {
    const TRIES: usize = 40;
    for key in 0..KEYS {
        let mut tries = 0;
        loop {
            if let Some(handle) = world.leader()
                && clients::final_read(world, &handle, key).await
            {
                break;
            }
            tries += 1;
            if tries > TRIES {
                return Err(Violation::new(
                    "reads succeed after the last fault",
                    format!("{} can't be read", key_name(key)),
                ));
            }
            sleep(Duration::from_millis(500)).await;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn servers_that_tear_the_same_write_keep_their_votes() {
        let scenario = async |mut sim: Simulation| {
            sim.cluster.bootstrap().await;
            sim.cluster.form().await?;
            sim.inject_faults(&[Fault::TornWrite], Instant::now() + sim.plan.length).await?;
            sim.cluster.compare_states().await?;
            sim.end().await
        };
        for (seed, sizes) in (0..).zip([[1], [3], [5]]) {
            let plan = Plan { seed, length: Duration::from_secs(60), prints_trace: false };
            let summary = block_on(plan, Simulation::simulate(plan, seed, &sizes, scenario));
            let counts = summary.unwrap().counts;
            assert!(counts.shared_tears > 0 && counts.lost_tails == 0, "{counts:?}");
        }
    }

    #[test]
    fn seeds_with_one_and_three_servers_replay() {
        let report = |seed| {
            let plan = Plan { seed, length: Duration::from_secs(40), prints_trace: false };
            std::thread::spawn(move || run(plan)).join().unwrap().unwrap()
        };
        for (servers, from) in [(1, ONE_SERVER_EVERY - 1), (3, 0)] {
            // Not every seed has all that a replay must repeat, so the first that has is replayed.
            let is_complete = |(_, it): &(u64, Report)| {
                let has_work = it.answered > 0 && it.restores > 0;
                it.summary.servers == servers && has_work && it.summary.counts.crashes > 0
            };
            let seeds = (0..20).map(|number| from + number * ONE_SERVER_EVERY);
            let (seed, first) = seeds.map(|seed| (seed, report(seed))).find(is_complete).unwrap();
            assert_eq!(report(seed), first);
        }
    }
}
