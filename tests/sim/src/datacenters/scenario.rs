//! The phases of a run with several datacenters.

use std::cell::RefCell;
use std::time::Duration;

use consensus::sim::Trace;
use futures::future::{join, join_all, join3, join4, try_join_all};
use model::DownPolicy;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::faults::Operator;
use super::federation::Federation;
use super::{copies, links, recovery, requests, tokens};
use crate::check::{Violation, check_tokens};
use crate::cluster::Cluster;
use crate::history::datacenters::{ACL_DATACENTER, DATACENTERS, Datacenter, name};
use crate::network::Network;
use crate::scenario::{self, Failure, Plan};
use crate::site::{SERVERS, Site};
use crate::world::World;

/// The part of a run that is reserved for recovery and the final checks.
const QUIET_PERIOD: Duration = Duration::from_secs(50);

/// Maximum offset of a datacenter's wall clocks, in milliseconds.
const CLOCK_OFFSET_MAX_MS: i64 = 7_200_000;

/// The down policies to draw from. Only `extend-cache` uses the replica.
const DOWN_POLICIES: [DownPolicy; 5] = [
    DownPolicy::ExtendCache,
    DownPolicy::ExtendCache,
    DownPolicy::ExtendCache,
    DownPolicy::Deny,
    DownPolicy::Allow,
];

/// The statistics of a run with several datacenters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DatacentersReport {
    /// The hash of all events. The same seed gives the same hash.
    pub hash: u64,
    /// Simulated time from beginning to end.
    pub simulated: Duration,
    /// Time from the last fault until all servers saw all datacenters.
    pub recovered: Duration,
    /// Faults of the network between datacenters.
    pub link_faults: u64,
    /// Restores and rebuilds.
    pub replacements: usize,
    /// Operations on keys whose outcome is known.
    pub answered: usize,
    /// Uses of a token outside the ACL datacenter.
    pub decisions: usize,
}

/// Runs and checks the scenario with three datacenters.
///
/// # Errors
/// Returns the first violated property.
pub fn run_datacenters(plan: Plan) -> Result<DatacentersReport, Box<Failure>> {
    scenario::block_on(plan, async {
        let trace = Trace::begin();
        let federation = draw_federation(plan, &trace);
        let outcome = Box::pin(run_scenario(&federation)).await;
        // A violation that a server or client reported is the cause of any later one.
        let outcome = federation.worlds.iter().try_for_each(World::verdict).and(outcome);
        trace.event("gossip", &[&federation.wan.pool_hash().to_le_bytes()]);
        let hash = trace.hash().0;
        (outcome.map(|report| DatacentersReport { hash, ..report }), hash)
    })
}

fn draw_federation(plan: Plan, trace: &Trace) -> Federation {
    // Keep the seeds apart from those of the other scenarios.
    let mut rng = ChaCha8Rng::seed_from_u64(plan.seed ^ 0xdc00_0000_0000_0000);
    let world = |datacenter| {
        let lan = Network::new(rng.random(), trace.clone());
        let world = World::new(lan, trace.clone(), plan.prints_trace).labelled(&name(datacenter));
        world.with(|state| state.values = requests::first_value(datacenter));
        world
    };
    let worlds: Vec<World> = (0..DATACENTERS).map(world).collect();
    let policies = std::array::from_fn(|_| DOWN_POLICIES[rng.random_range(0..DOWN_POLICIES.len())]);
    let down_policies = rng.random_bool(0.6).then_some(policies);
    let source = rng.random_range(0..DATACENTERS);
    let target = (source + rng.random_range(1..DATACENTERS)) % DATACENTERS;
    worlds[source].record("plan", || format!("keys go to {}, {down_policies:?}", name(target)));
    Federation {
        worlds,
        wan: Network::new(rng.random(), trace.clone()),
        down_policies,
        source,
        target,
        loses_only_tokens: down_policies.is_some() && rng.random_bool(0.25),
        faults_end: Instant::now() + plan.length.saturating_sub(QUIET_PERIOD),
        history: RefCell::default(),
        emptied_at: Default::default(),
        rng: RefCell::new(rng),
    }
}

fn new_cluster(federation: &Federation, datacenter: Datacenter) -> Cluster {
    let (acl, copies) =
        (tokens::setting(federation, datacenter), copies::setting(federation, datacenter));
    let site = Site::new(datacenter, federation.wan.clone(), acl, copies);
    let world = federation.worlds[datacenter].clone();
    let mut cluster = Cluster::new(SERVERS, federation.fork_rng(), world).at(site);
    let offset = cluster.rng.random_range(-CLOCK_OFFSET_MAX_MS..CLOCK_OFFSET_MAX_MS);
    for slot in &cluster.slots {
        slot.wall.jump(offset + cluster.rng.random_range(-3_000..3_000));
    }
    cluster
}

async fn run_scenario(federation: &Federation) -> Result<DatacentersReport, Violation> {
    let started_at = Instant::now();
    let mut clusters: Vec<_> = (0..DATACENTERS).map(|it| new_cluster(federation, it)).collect();
    let mut report = DatacentersReport::default();
    links::heal(federation);
    try_join_all(operators(federation, &mut clusters).map(Operator::bootstrap)).await?;
    recovery::all_datacenters_are_seen(federation, &clusters).await?;
    if federation.down_policies.is_some() {
        tokens::create(federation).await?;
    }
    federation.record_outage(ACL_DATACENTER, 0);

    let faults = async {
        let within = operators(federation, &mut clusters).map(Operator::inject_faults);
        let (repaired, count) = join(try_join_all(within), links::inject_faults(federation)).await;
        report.link_faults = count;
        repaired?;
        let healed_at = Instant::now();
        recovery::all_datacenters_are_seen(federation, &clusters).await?;
        Ok(healed_at.elapsed())
    };
    report.recovered = join(Box::pin(faults), Box::pin(workloads(federation))).await.0?;

    for datacenter in 0..DATACENTERS {
        report.answered += requests::check(federation, datacenter).await?;
    }
    recovery::tags_have_spread(&clusters).await?;
    Box::pin(check_replication(federation)).await?;
    try_join_all(clusters.iter_mut().map(Cluster::compare_states)).await?;
    report.simulated = started_at.elapsed();
    join_all(clusters.iter_mut().map(Cluster::end)).await;
    let history = federation.history.borrow();
    report.replacements = history.replacements.len();
    report.decisions = history.decisions.len();
    Ok(report)
}

fn operators<'a>(
    federation: &'a Federation,
    clusters: &'a mut [Cluster],
) -> impl Iterator<Item = Operator<'a>> {
    let numbered = clusters.iter_mut().enumerate();
    numbered.map(move |(datacenter, cluster)| Operator { federation, datacenter, cluster })
}

/// Runs all clients until the faults end.
async fn workloads(federation: &Federation) {
    let requests = join_all((0..DATACENTERS).map(|home| requests::run(federation, home)));
    let tokens = async {
        if federation.down_policies.is_some() {
            let observer = tokens::observe_source(federation);
            join3(tokens::change(federation), tokens::use_tokens(federation), observer).await;
        }
    };
    let (writer, observer) =
        (copies::change_source(federation), copies::observe_target(federation));
    join4(requests, tokens, writer, observer).await;
}

/// Lets keys and tokens converge. Then cuts the ACL datacenter off, because only that shows what the
/// replicas of its tokens hold.
async fn check_replication(federation: &Federation) -> Result<(), Violation> {
    let settled = async { federation.down_policies.is_some() && tokens::settle(federation).await };
    let (copied, is_loss_accepted) = join(copies::check(federation), settled).await;
    copied?;
    // A source that has lost its tokens does not count as contact.
    let contact_end = federation.emptied_at[ACL_DATACENTER].get().unwrap_or(federation.now());
    links::isolate(federation, ACL_DATACENTER);
    recovery::dead_paths_fail_quickly(federation, ACL_DATACENTER).await?;
    let Some(policies) = federation.down_policies else { return Ok(()) };
    let decided = tokens::check_down_policies(federation, policies, is_loss_accepted).await;
    federation.record_outage(ACL_DATACENTER, contact_end);
    check_tokens(&federation.history.borrow(), policies).and(decided)
}
