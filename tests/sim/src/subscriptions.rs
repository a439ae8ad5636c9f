//! The scenario of subscriptions: readers at client agents and followers, while rows, rights and the whole state change.
//!
//! `oracle.rs` keeps every state, and computes what a server would answer without the code of subscriptions.
//! `writers.rs` is the workload, and `readers.rs` checks each answer.

mod oracle;
mod readers;
mod writers;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt;
use rpc::{Cluster, RemoteBackend, ServerList};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use self::oracle::{Oracle, Phase, TOKENS};
use self::readers::Reader;
use self::writers::Writer;
use crate::check::Violation;
use crate::network::server_addresses;
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::within;

/// The slots of the client agents. The servers have the lowest slots.
const AGENT_SLOTS: [usize; 2] = [10, 11];

/// The time after the last fault within which connections that went silent are given up and replaced.
const RECOVERY: Duration = Duration::from_secs(25);

/// The time in which writes go on without faults, and no watcher may be late.
const HEALTHY: Duration = Duration::from_secs(8);

/// The statistics of a run with subscriptions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SubscriptionsReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// How often each case of a checker has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// Runs and checks the scenario of subscriptions. Faults begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_subscriptions(plan: Plan) -> Result<SubscriptionsReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x5ab5_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 3, 5], run_scenario))
}

async fn run_scenario(mut sim: Simulation) -> Result<SubscriptionsReport, Violation> {
    let oracle = Oracle::new(&sim.world);
    let (acl, observer) = (&mut sim.cluster.acl, oracle.clone());
    (acl.datacenter, acl.master_token) = ("dc1".to_owned(), TOKENS[0].to_owned());
    sim.cluster.observer = Some(Box::new(move |_| Box::new(observer.clone())));
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;
    let mut writer = Writer::new(&oracle, &mut sim.rng);
    for token in &TOKENS[1..] {
        let grant = async || writer.grant(token).await.ok_or_else(String::new);
        within(30, "a healthy cluster creates tokens", grant).await?;
    }
    let mut tasks = JoinSet::new();
    tasks.spawn(writer.administer());
    tasks.spawn(Writer::new(&oracle, &mut sim.rng).write_rows());
    let queries = readers::draw_queries(&mut sim.rng);
    let (mut agents, mut background) = (vec![None], JoinSet::new());
    for slot in AGENT_SLOTS {
        let servers = ServerList::new(sim.rng.random());
        let pool = sim.world.network.start_process(slot).pool();
        let backend = RemoteBackend::new(Arc::new(pool), servers);
        backend.servers().set(server_addresses(sim.cluster.slots.len(), "dc1"));
        agents.push(Some(Cluster::new(backend.clone())));
        // One agent always calls the server that it has drawn.
        if agents.len() > 2 {
            let backend = backend.clone();
            background.spawn(async move { backend.rebalance(|| 5).await });
        }
        tasks.spawn(Writer::new(&oracle, &mut sim.rng).change_servers(backend));
    }
    for agent in agents.iter().cycle().take(9) {
        tasks.spawn(Reader::new(&oracle, agent.clone(), &queries, &mut sim.rng).run());
    }
    let kinds = sim.draw_faults(0.4);
    sim.world.record("plan", || format!("{kinds:?}, {queries:?}"));
    sim.inject_faults(&kinds, Instant::now() + sim.plan.length).await?;
    for (phase, length) in [(Phase::Recovering, RECOVERY), (Phase::Healthy, HEALTHY)] {
        oracle.begin(phase);
        let end = Instant::now() + length;
        while Instant::now() < end {
            sleep(Duration::from_millis(500)).await;
            sim.cluster.note_recoveries();
            sim.cluster.reconcile_members().await;
        }
    }
    sim.join(tasks).await?;
    Ok(SubscriptionsReport { summary: sim.end().await?, cases: oracle.take_cases() })
}
