//! The backup scenario, whose clients are snapshot agents.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use backup::Retention;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::bucket::SimStore;
use super::faults::{EXTERNAL_FAULTS, ExternalClient, ExternalFault};
use super::logs;
use super::machine::Host;
use super::recorder::Recorder;
use super::supervisor::{AgentSettings, ProcessFaults, Supervisor};
use crate::agents::Machine;
use crate::check::{Violation, check_backups};
use crate::faults::Nemesis;
use crate::history::backups::{BackupHistory, EventKind, Span};
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};

/// Number of snapshot agents, each on its own machine.
const AGENTS: usize = 3;

/// The slot of the first machine. The servers have the lowest slots.
const FIRST_SLOT: usize = 10;

/// Length of the fault-free period after `RECOVERY`, in snapshot intervals.
const QUIET_INTERVALS: u32 = 4;

/// Time allowed for the agents to recover: see `snapshots_resume` in the checker.
const RECOVERY: Duration = Duration::from_secs(180);

/// The statistics of a backup run.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BackupsReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// Processes that were started.
    pub processes: usize,
    /// Lock acquisitions.
    pub acquired: usize,
    /// Snapshots that were published.
    pub published: usize,
    /// Snapshots that were removed.
    pub removed: usize,
    /// Restores of earlier states.
    pub restores: usize,
    /// Time from the last fault until every store had a new snapshot.
    pub recovered: Duration,
    /// How often each fault of a store and each answer to one has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// Runs and checks the backup scenario. Its seeds are independent of those of the other scenarios.
///
/// # Errors
/// Returns the first violated property.
pub fn run_backups(plan: Plan) -> Result<BackupsReport, Box<Failure>> {
    let seed = plan.seed ^ 0xbac0_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 5], run_scenario))
}

/// The randomly drawn settings and faults of a run.
#[derive(Debug)]
struct Setup {
    settings: AgentSettings,
    process_faults: ProcessFaults,
    faults: Vec<ExternalFault>,
    /// Whether all servers are lost halfway through the run, and rebuilt empty.
    is_rebuilt: bool,
}

fn draw(rng: &mut ChaCha8Rng) -> Setup {
    let seconds = [20, 40, 90][rng.random_range(0..3)];
    let stores = rng.random_range(1..=2);
    let retention = |rng: &mut ChaCha8Rng| Retention {
        newest: [0, 2, 3, 5][rng.random_range(0..4)],
        ..Retention::default()
    };
    let settings = AgentSettings {
        interval: Duration::from_secs(seconds),
        stale: rng.random_bool(0.15),
        // A process rarely holds the lock through three failures, so a higher limit would hardly be tested.
        max_failures: [0, 1, 2][rng.random_range(0..3)],
        retentions: (0..stores).map(|_| retention(rng)).collect(),
        continuous: None,
        token: "",
    };
    let mut may = |probability| rng.random_bool(probability);
    let process_faults = ProcessFaults {
        kills: may(0.5),
        shutdowns: may(0.4),
        suspensions: may(0.4),
        hosts: may(0.3),
        clocks: may(0.3),
    };
    let faults = EXTERNAL_FAULTS.iter().copied().filter(|_| may(0.35)).collect();
    Setup { settings, process_faults, faults, is_rebuilt: may(0.3) }
}

async fn run_scenario(mut sim: Simulation) -> Result<BackupsReport, Violation> {
    // Sessions depend on the `serfHealth` check, which needs gossip.
    sim.cluster = sim.cluster.with_gossip();
    sim.cluster.bootstrap().await;
    let share = [0.0, 0.0, 0.06, 0.15][sim.rng.random_range(0..4)];
    let kinds = sim.draw_faults(share);
    let drawn = draw(&mut sim.rng);
    let servers = sim.cluster.slots.len();
    let world = sim.world.clone();
    world.record("plan", || format!("{servers} servers, {drawn:?}, {kinds:?}"));
    let Setup { settings, process_faults, faults, is_rebuilt } = drawn;
    sim.cluster.form().await?;

    let recorder = Recorder::new(&world);
    let _listening = logs::listen(&recorder);
    recorder.with(|history| {
        history.interval = settings.interval;
        history.stale = settings.stale;
        history.max_failures = settings.max_failures;
        history.has_clock_skew = process_faults.clocks;
        history.retentions.clone_from(&settings.retentions);
    });
    let split = |rng: &mut ChaCha8Rng| ChaCha8Rng::seed_from_u64(rng.random());
    let numbers = 0..settings.retentions.len();
    let stores: Vec<Arc<SimStore>> = numbers
        .map(|number| Arc::new(SimStore::new(number, split(&mut sim.rng), recorder.clone())))
        .collect();
    let hosts: Vec<Arc<Host>> = (0..AGENTS)
        .map(|number| {
            Arc::new(Host::new(Machine {
                slot: FIRST_SLOT + number,
                servers,
                has_gossip: true,
                update_interval: Duration::from_secs(300),
                network: world.network.clone(),
                world: world.clone(),
            }))
        })
        .collect();
    let mut client = || ExternalClient {
        hosts: hosts.clone(),
        stores: stores.clone(),
        servers,
        world: world.clone(),
        recorder: recorder.clone(),
        rng: split(&mut sim.rng),
    };
    let (mut starter, nemesis, writer, inspector) = (client(), client(), client(), client());
    starter.start_all().await?;

    let mut tasks = JoinSet::new();
    for host in &hosts {
        let supervisor = Supervisor {
            host: Arc::clone(host),
            stores: stores.clone(),
            settings: settings.clone(),
            process_faults,
            quiet_max_ms: 40_000,
            offset_max_ms: 600_000,
            world: world.clone(),
            recorder: recorder.clone(),
            rng: split(&mut sim.rng),
            controls: Arc::default(),
        };
        tasks.spawn(supervisor.run());
    }
    tasks.spawn(nemesis.inject_faults(faults));
    tasks.spawn(writer.write());
    tasks.spawn(inspector.inspect());

    let from = recorder.now();
    let faults_end = sim.started_at + sim.plan.length;
    if is_rebuilt {
        let halfway = sim.started_at + sim.plan.length / 2;
        Nemesis::default().run(&mut sim.cluster, &kinds, halfway).await;
        replace_servers(&mut sim, &recorder).await?;
    }
    sim.inject_faults(&kinds, faults_end).await?;
    if !kinds.is_empty() {
        recorder.record_fault(from);
    }
    let quiet = recorder.now();
    let quiet_ends = Instant::now() + RECOVERY + settings.interval * QUIET_INTERVALS;
    while Instant::now() < quiet_ends && !world.has_violation() {
        sleep(Duration::from_millis(500)).await;
        sim.cluster.note_recoveries();
        sim.cluster.reconcile_members().await;
    }
    let to = recorder.now();
    recorder.with(|history| history.quiet = Some(Span { from: quiet, to }));
    sim.join(tasks).await?;
    sim.cluster.compare_states().await?;
    let rebuilt = super::rebuild::load_latest(&stores).await?;
    recorder.with(|history| history.rebuilt = Some(rebuilt));
    recorder.count("rebuilds from all stores");
    let summary = sim.end().await?;
    for host in &hosts {
        host.kill();
    }
    let history = world.with(|state| std::mem::take(&mut state.backups));
    let recovered = check_backups(&history)?;
    Ok(report(summary, &history, recovered))
}

/// Replaces all servers by empty ones, while the snapshot agents and their machines keep running.
async fn replace_servers(sim: &mut Simulation, recorder: &Recorder) -> Result<(), Violation> {
    let from = recorder.now();
    sim.world.record("fault", || "all servers are lost".to_owned());
    sim.cluster.heal().await;
    for slot in 0..sim.cluster.slots.len() {
        sim.cluster.crash(slot, true).await;
    }
    for slot in 0..sim.cluster.slots.len() {
        sim.cluster.wipe(slot);
    }
    sleep(Duration::from_secs(sim.rng.random_range(15..40))).await;
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;
    let to = recorder.now();
    recorder.with(|history| history.rebuilds.push(Span { from, to }));
    // The machines find the new servers by themselves, which takes up to this long.
    let to = to + u64::try_from(RECOVERY.as_nanos()).unwrap_or(u64::MAX);
    recorder.with(|history| history.faults.push(Span { from, to }));
    Ok(())
}

fn report(summary: RunSummary, history: &BackupHistory, recovered: Duration) -> BackupsReport {
    let count = |is_match: fn(&EventKind) -> bool| {
        let events = history.events.iter();
        events.filter(|event| is_match(&event.kind)).count()
    };
    BackupsReport {
        summary,
        processes: count(|kind| *kind == EventKind::Started),
        acquired: count(|kind| matches!(kind, EventKind::Acquires { acquired: true, .. })),
        published: count(|kind| matches!(kind, EventKind::Publishes { visible: Some(_), .. })),
        removed: count(|kind| matches!(kind, EventKind::Removes { gone: Some(_), .. })),
        restores: history.restores.len(),
        recovered,
        cases: history.cases.clone(),
    }
}
