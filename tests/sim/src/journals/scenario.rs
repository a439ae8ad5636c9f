//! The phases of a run with history.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use backup::history::{At, Changes};
use backup::{Depth, Retention, StoreMetadata};
use consensus::Disk;
use model::history::Image;
use model::{AclOp, Command, Index, KvVerb, Privileges, Text, Token, TokenId, Uuid};
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use uploader::Continuous;

use super::MASTER_TOKEN;
use super::admin::TASKS;
use super::audit::audit;
use super::caller::{Caller, Identity};
use super::disasters::{DISASTERS, Disaster, Saboteur};
use super::losses::{check_loss, check_nothing_missing};
use super::rebuild::{KeyReplacement, check_latest, check_rebuild};
use super::removals::check_removals;
use super::rereading::check_rereading;
use super::stores::Contents;
use super::truth::{Cases, Run};
use super::writers::values_in;
use crate::agents::Machine;
use crate::backups::{
    AgentControls, AgentSettings, Host, ProcessFaults, Recorder, SimStore, Supervisor, listen,
};
use crate::check::Violation;
use crate::clients::kv;
use crate::faults::{Fault, Nemesis};
use crate::scenario::{self, Failure, Plan, RunSummary, Simulation};
use crate::world::within;

/// The slots of the snapshot agents' machines. The servers have the lowest slots.
const AGENT_SLOTS: [usize; 2] = [10, 11];

/// A `history.max_bytes` that no run reaches.
const AMPLE_BYTES: u64 = 2 << 20;

pub(super) const DAY_MS: i64 = 86_400_000;

/// The statistics of a run with history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HistoryReport {
    /// The statistics common to all scenarios.
    pub summary: RunSummary,
    /// How often each fault and each case of a checker has occurred.
    pub cases: Cases,
}

/// Runs and checks the history scenario. Faults begin until the plan's length is over.
///
/// # Errors
/// Returns the first violated property.
pub fn run_history(plan: Plan) -> Result<HistoryReport, Box<Failure>> {
    // Keep the seeds apart from those of the other scenarios.
    let seed = plan.seed ^ 0x4157_0000_0000_0000;
    scenario::block_on(plan, Simulation::simulate(plan, seed, &[3, 3, 3, 3, 3, 5], run_scenario))
}

/// A run after its start.
struct Scenario {
    sim: Simulation,
    run: Run,
    /// The client with the master token.
    operator: Caller,
    stores: Vec<Arc<SimStore>>,
    agents: Vec<Arc<AgentControls>>,
}

async fn run_scenario(mut sim: Simulation) -> Result<HistoryReport, Violation> {
    sim.cluster = sim.cluster.with_gossip();
    let (run, recorder) = (Run::new(&sim.world), Recorder::new(&sim.world));
    let _listening = listen(&recorder);
    let operator = Box::pin(found(&mut sim, &run)).await?;
    let stores = (0..sim.rng.random_range(1..=2)).map(|number| {
        Arc::new(SimStore::new(
            number,
            ChaCha8Rng::seed_from_u64(sim.rng.random()),
            recorder.clone(),
        ))
    });
    let mut scenario =
        Scenario { stores: stores.collect(), agents: Vec::new(), sim, run, operator };
    let mut tasks = JoinSet::new();
    let outcome = async {
        let clients = Box::pin(scenario.start_clients()).await?;
        let hosts = Box::pin(scenario.start_snapshot_agents(&mut tasks, &recorder)).await?;
        Box::pin(scenario.inject_faults()).await?;
        let written = Box::pin(scenario.check_end(clients, &hosts)).await?;
        Box::pin(scenario.check_damage(&hosts, written)).await?;
        scenario.sim.join(std::mem::take(&mut tasks)).await?;
        Box::pin(scenario.check_rebuilds(&hosts[0], written)).await.map(|()| hosts)
    };
    let outcome = outcome.await;
    let Scenario { sim, run, .. } = scenario;
    let hosts = sim.world.verdict().and(outcome)?;
    let mut cases = sim.world.with(|state| std::mem::take(&mut state.backups.cases));
    let summary = sim.end().await?;
    hosts.iter().for_each(|host| host.kill());
    run.truth(|truth| cases.append(&mut truth.cases));
    Ok(HistoryReport { summary, cases })
}

/// Returns whether the check of continuous backup is critical on any machine.
pub(super) async fn has_alarm(hosts: &[Arc<Host>]) -> bool {
    verdicts(hosts).await.iter().any(|status| status == "critical")
}

/// Returns the status of the check of continuous backup on each machine that has it.
async fn verdicts(hosts: &[Arc<Host>]) -> Vec<String> {
    let mut statuses = Vec::new();
    for client in hosts.iter().filter_map(|host| host.client().ok()) {
        let checks = client.agent_checks().await.unwrap_or_default().into_values();
        let checks = checks.filter(|check| check.name.ends_with("Continuous Backup"));
        statuses.extend(checks.map(|check| check.status));
    }
    statuses
}

/// Starts a cluster with ACLs and history, and returns the client with its master token.
async fn found(sim: &mut Simulation, run: &Run) -> Result<Caller, Violation> {
    sim.cluster.acl.datacenter = "dc1".to_owned();
    sim.cluster.acl.master_token = MASTER_TOKEN.to_owned();
    let max_bytes = [48 << 10, 128 << 10, AMPLE_BYTES, AMPLE_BYTES][sim.rng.random_range(0..4)];
    sim.cluster.history.limits.max_bytes = max_bytes;
    sim.cluster.history.bootstrap = sim.rng.random_bool(0.8);
    let observed = run.clone();
    sim.cluster.observer = Some(Box::new(move |host| observed.observer(host, max_bytes)));
    sim.cluster.bootstrap().await;
    sim.cluster.form().await?;
    let secret = Text::from(MASTER_TOKEN);
    let accessor = within(30, "the first leader creates the master token", async || {
        let rows = run.truth(|truth| Arc::clone(&truth.steps[truth.newest()].rows));
        let found = rows.iter().find(|(_, it)| matches!(it, Image::Token(it) if it.id == secret));
        found.and_then(|((_, name), _)| model::parse_uuid(name)).ok_or_else(String::new)
    });
    let identity = Identity { accessor: accessor.await?, secret: Text::from(MASTER_TOKEN) };
    Ok(Caller::new(run, &mut sim.rng, &identity))
}

/// Sets the snapshot agents' clocks ahead by more than the retention, once a store has a base that could expire.
///
/// The newest base before the retention always stays, so it takes two. Few random jumps meet that condition.
async fn leap_clocks(
    run: Run,
    stores: Vec<Arc<SimStore>>,
    agents: Vec<Arc<AgentControls>>,
    ahead_ms: i64,
) {
    while !run.world.with(|state| state.faults_are_over) {
        if stores.iter().any(|store| store.snapshot_count() >= 2) {
            for agent in agents {
                agent.offset_ms.fetch_add(ahead_ms, Ordering::Relaxed);
            }
            run.world
                .record("fault", || format!("the snapshot agents' clocks leap by {ahead_ms} ms"));
            run.count("leaps beyond the retention");
            return;
        }
        sleep(Duration::from_millis(500)).await;
    }
}

/// Draws the items that a run has.
fn draw<T: Copy>(rng: &mut ChaCha8Rng, all: &[(T, f64)]) -> Vec<T> {
    all.iter().filter(|(_, probability)| rng.random_bool(*probability)).map(|it| it.0).collect()
}

impl Scenario {
    /// Returns a client with a token of its own.
    async fn client(&mut self) -> Result<Caller, Violation> {
        let identity = within(30, "a healthy cluster creates tokens", async || {
            let [accessor, secret] = [(); 2].map(|()| Uuid::from_u128(self.sim.rng.random()));
            let secret = Text::from(secret.to_string());
            let mut token = Token { secret: TokenId(secret.clone()), ..Token::default() };
            (token.details.accessor, token.details.privileges) =
                (accessor, Privileges::management());
            let create = Command::Acl(Box::new(AclOp::TokenCreate { token, ttl: None }));
            self.operator
                .write(create)
                .await
                .map(|_| Identity { secret, accessor })
                .ok_or_else(String::new)
        })
        .await?;
        Ok(Caller::new(&self.run, &mut self.sim.rng, &identity))
    }

    async fn enable(&mut self) -> Result<(), Violation> {
        let enable = async || self.operator.enable().await.ok_or_else(String::new);
        within(45, "a healthy cluster enables history", enable).await
    }

    /// Starts the clients, which end by themselves after the faults.
    async fn start_clients(&mut self) -> Result<JoinSet<()>, Violation> {
        let mut tasks = JoinSet::new();
        tasks.spawn(self.client().await?.write_all(Caller::key_command, 400));
        tasks.spawn(self.client().await?.write_all(Caller::key_command, 800));
        tasks.spawn(self.client().await?.write_all(Caller::catalog_command, 400));
        tasks.spawn(self.client().await?.write_all(Caller::definition_command, 1_200));
        if !self.sim.cluster.history.bootstrap {
            // Some objects are older than the journal.
            sleep(Duration::from_secs(1)).await;
            self.enable().await?;
        }
        let admin = self.client().await?;
        tasks.spawn(admin.administer(draw(&mut self.sim.rng, &TASKS)));
        let mut reader = || Caller::new(&self.run, &mut self.sim.rng, &self.operator.identity);
        tasks.spawn(reader().follow(None));
        tasks.spawn(reader().follow(Some("app/a/")));
        tasks.spawn(reader().read_past());
        tasks.spawn(reader().audit_all());
        Ok(tasks)
    }

    async fn start_snapshot_agents(
        &mut self,
        tasks: &mut JoinSet<()>,
        recorder: &Recorder,
    ) -> Result<Vec<Arc<Host>>, Violation> {
        let Simulation { rng, world, cluster, .. } = &mut self.sim;
        let flush_interval = Duration::from_millis([300, 2_000][rng.random_range(0..2)]);
        let retention =
            Retention { newest: [0, 2][rng.random_range(0..2)], ..Retention::default() };
        let settings = AgentSettings {
            interval: Duration::from_secs([6, 15][rng.random_range(0..2)]),
            stale: rng.random_bool(0.15),
            max_failures: 3,
            retentions: vec![retention; self.stores.len()],
            continuous: Some(Continuous { flush_interval, ..Continuous::default() }),
            token: MASTER_TOKEN,
        };
        let [kills, shutdowns, suspensions, hosts, clocks] =
            [0.3, 0.3, 0.3, 0.2, 0.5].map(|probability| rng.random_bool(probability));
        let process_faults = ProcessFaults { kills, shutdowns, suspensions, hosts, clocks };
        world.record("plan", || format!("{settings:?}, {process_faults:?}, {:?}", cluster.history));
        // Ten minutes, or far more than the retention.
        let offset_max_ms = if rng.random_bool(0.3) { 600_000 } else { 400 * DAY_MS };
        let mut hosts = Vec::new();
        for slot in AGENT_SLOTS {
            let host = Arc::new(Host::new(Machine {
                slot,
                servers: cluster.slots.len(),
                has_gossip: true,
                update_interval: Duration::from_secs(300),
                network: world.network.clone(),
                world: world.clone(),
            }));
            host.start(rng).await?;
            let supervisor = Supervisor {
                host: Arc::clone(&host),
                stores: self.stores.clone(),
                settings: settings.clone(),
                process_faults,
                quiet_max_ms: 12_000,
                offset_max_ms,
                world: world.clone(),
                recorder: recorder.clone(),
                rng: ChaCha8Rng::seed_from_u64(rng.random()),
                controls: Arc::default(),
            };
            self.agents.push(Arc::clone(&supervisor.controls));
            tasks.spawn(supervisor.run());
            hosts.push(host);
        }
        if !retention.keeps_all() && rng.random_bool(0.7) {
            let ahead_ms = rng.random_range(8 * DAY_MS..400 * DAY_MS);
            let (stores, agents) = (self.stores.clone(), self.agents.clone());
            tasks.spawn(leap_clocks(self.run.clone(), stores, agents, ahead_ms));
        }
        Ok(hosts)
    }

    /// Alternates disasters with the faults of all scenarios, and checks the stores in between.
    async fn inject_faults(&mut self) -> Result<(), Violation> {
        let Self { sim, run, operator, stores, agents } = self;
        let (mut kinds, disasters) = (sim.draw_faults(0.25), draw(&mut sim.rng, &DISASTERS));
        kinds.push(
            [Fault::PowerLoss, Fault::LostDisk, Fault::Isolation][sim.rng.random_range(0..3)],
        );
        sim.world.record("plan", || format!("{kinds:?}, {disasters:?}"));
        let (end, mut nemesis) = (Instant::now() + sim.plan.length, Nemesis::default());
        let mut saboteur = Saboteur {
            cluster: &mut sim.cluster,
            run,
            stores,
            agents,
            operator,
            earlier: Vec::new(),
        };
        // The first round has no disaster, and lets the snapshot agents store a base.
        let mut next: Vec<Disaster> = Vec::new();
        while Instant::now() < end {
            for disaster in next {
                Box::pin(saboteur.strike(disaster)).await?;
            }
            let round = Duration::from_millis(sim.rng.random_range(1_000..6_000));
            Box::pin(nemesis.run(saboteur.cluster, &kinds, Instant::now() + round)).await;
            saboteur.relieve();
            sleep(Duration::from_millis(sim.rng.random_range(0..3_000))).await;
            let store = &stores[sim.rng.random_range(0..stores.len())];
            Contents::read(run, store).await?.check_builds(1, &mut sim.rng).await?;
            store.check_notes().await?;
            sim.world.verdict()?;
            next = disasters.iter().copied().filter(|_| sim.rng.random_bool(0.4)).collect();
        }
        nemesis.injected.iter().for_each(|fault| run.count(&format!("{fault:?}")));
        Box::pin(saboteur.converge()).await?;
        sim.world.with(|state| state.faults_are_over = true);
        Ok(())
    }

    /// Checks what must hold some time after the last fault. Returns the index of the last write.
    async fn check_end(
        &mut self,
        mut clients: JoinSet<()>,
        hosts: &[Arc<Host>],
    ) -> Result<Index, Violation> {
        let ended = async {
            while let Some(ended) = clients.join_next().await {
                ended.map_err(|error| Violation::new("clients do not panic", error.to_string()))?;
            }
            Ok(())
        };
        let stuck = |_| Violation::new("a consumer reaches the end of the feed", String::new());
        timeout(Duration::from_secs(60), ended).await.map_err(stuck)??;
        self.enable().await?;
        let write =
            async || self.operator.write(kv(KvVerb::Set, "end", "")).await.ok_or_else(String::new);
        within(30, "a healthy cluster writes", write).await?;
        let written = self.run.truth(|truth| truth.steps[truth.newest()].record);
        self.check_journals().await?;
        self.check_purges().await?;
        for store in self.stores.clone() {
            self.check_store(&store, written.unwrap_or_default()).await?;
        }
        let index = self.run.truth(|truth| truth.steps[written.unwrap_or_default()].index);
        Box::pin(self.check_verdict(hosts, index)).await?;
        Box::pin(check_latest(&self.run, &self.stores)).await?;
        for store in &self.stores {
            Box::pin(self.check_choice(store, index)).await?;
            check_removals(&self.run, store)?;
            store.check_notes().await?;
        }
        Ok(index)
    }

    /// Damages a store in some runs, and checks that it is mended and restores the index `written` again.
    async fn check_damage(&mut self, hosts: &[Arc<Host>], written: Index) -> Result<(), Violation> {
        let Self { sim, run, stores, agents, .. } = self;
        match sim.rng.random_range(0..5) {
            0 | 1 => Box::pin(check_rereading(run, stores, agents, hosts, &mut sim.rng)).await?,
            2 => Box::pin(check_loss(run, stores, hosts, &mut sim.rng)).await?,
            _ => return Ok(()),
        }
        for store in &self.stores {
            let restores = async || self.restores_latest(store, written).await;
            Box::pin(within(60, "a new base follows damage", restores)).await?;
            check_removals(&self.run, store)?;
            store.check_notes().await?;
        }
        Ok(())
    }

    /// Rebuilds the cluster from what the stopped snapshot agents have left, and in some runs again after a new key.
    async fn check_rebuilds(&mut self, host: &Arc<Host>, written: Index) -> Result<(), Violation> {
        let end = (self.timeline(), written);
        let Self { sim, run, stores, operator, .. } = self;
        for store in stores.iter() {
            check_nothing_missing(run, store).await?;
        }
        Box::pin(check_rebuild(run, stores, end, None)).await?;
        if sim.rng.random_bool(0.4) {
            Box::pin(KeyReplacement { run, operator, host, stores }.check()).await?;
        }
        Ok(())
    }

    fn timeline(&self) -> Uuid {
        self.run.truth(|truth| truth.steps[truth.newest()].timeline_id()).unwrap_or_default()
    }

    /// Returns why `latest` doesn't restore the cluster from a store up to this index.
    async fn restores_latest(&self, store: &SimStore, index: Index) -> Result<(), String> {
        let restored = async {
            Contents::read(&self.run, store).await?.restores_latest(self.timeline(), index).await
        };
        self.run.report(restored.await).unwrap_or(Ok(()))
    }

    /// Checks that the check of continuous backup doesn't go on passing while a store can't restore its latest point.
    async fn check_verdict(&self, hosts: &[Arc<Host>], index: Index) -> Result<(), Violation> {
        let property = "whenever the verdict is good, the latest point restores";
        // An agent notices another cluster with its next snapshot or audit.
        within(35, property, async || {
            if !verdicts(hosts).await.iter().any(|status| status == "passing") {
                self.run.count("bad verdicts");
                return Ok(());
            }
            for store in &self.stores {
                self.restores_latest(store, index).await?;
            }
            self.run.count("good verdicts");
            Ok(())
        })
        .await
    }

    /// Checks that `latest` restores the cluster, at the latest once an operator has made it the store's owner.
    async fn check_choice(&self, store: &Arc<SimStore>, index: Index) -> Result<(), Violation> {
        let (handle, mut random) = (store.open_outside(), 0);
        within(120, "an operator's choice ends a conflict", async || {
            let Err(reason) = self.restores_latest(store, index).await else { return Ok(()) };
            let metadata =
                StoreMetadata::read(&handle, Depth::All).await.map_err(|it| it.to_string())?;
            let timelines =
                metadata.timelines(&Changes::all(&handle).await.map_err(|it| it.to_string())?);
            if timelines.get(self.timeline()).is_some() && timelines.choose(At::Latest).is_err() {
                random += 1;
                let chosen = metadata.choose(&handle, Some(self.timeline()), random);
                chosen.await.map_err(|it| it.to_string())?;
                self.run.count("chosen owners");
            }
            Err(reason)
        })
        .await
    }

    /// Checks that no record is lost without a cause, and that servers fill their gaps with what their peers have.
    async fn check_journals(&self) -> Result<(), Violation> {
        let is_ample = self.sim.cluster.history.limits.max_bytes == AMPLE_BYTES;
        let property = "a server has what it has applied, and fills gaps from its peers";
        within(90, property, async || {
            let mut all = Vec::new();
            for server in self.sim.world.with(|state| state.handles.clone()).values() {
                let Some(audited) = self.run.report(audit(&self.run, server).await) else {
                    return Ok(());
                };
                all.push((server.slot, audited.ok_or("a server doesn't list its changes")?));
            }
            self.run.truth(|truth| {
                let held: BTreeSet<_> = all.iter().flat_map(|(_, it)| &it.held).collect();
                all.iter().try_for_each(|(slot, holdings)| {
                    let is_due = |id: &usize| {
                        let is_gap = holdings.missing.contains(id);
                        let is_owed = truth.servers[slot].owed.contains(id);
                        !holdings.held.contains(id)
                            && (is_ample || is_gap)
                            && (is_owed || is_gap && is_ample && held.contains(id))
                    };
                    match truth.records(holdings.last).find(is_due) {
                        Some(id) => {
                            Err(format!("server {slot} lacks index {}", truth.steps[id].index))
                        }
                        None => Ok(()),
                    }
                })
            })
        })
        .await
    }

    /// Checks that purged values leave the files of all journals.
    async fn check_purges(&self) -> Result<(), Violation> {
        let purged = self.run.truth(|truth| truth.purged_values());
        if purged.is_empty() {
            return Ok(());
        }
        self.run.count("searches for purged values");
        within(60, "purged values leave the disks within a minute", async || {
            for host in &self.sim.cluster.slots {
                for name in host.journal.attach().list().unwrap_or_default() {
                    let bytes = host.journal.read(&name).unwrap_or_default();
                    if let Some(value) = values_in(&bytes).find(|value| purged.contains(value)) {
                        return Err(format!("server {} has value {value} in {name}", host.number));
                    }
                }
            }
            Ok(())
        })
        .await
    }

    /// Waits until a store can restore the record `written`, and checks all that it has.
    async fn check_store(&mut self, store: &SimStore, written: usize) -> Result<(), Violation> {
        let index = self.run.truth(|truth| truth.steps[written].index);
        let (contents, timeline, last) = within(240, "continuous backup resumes", async || {
            let contents = Contents::read(&self.run, store).await.map_err(|it| it.what)?;
            let current = self.run.truth(|truth| truth.steps[truth.newest()].timeline_id());
            let claims = contents.claims();
            let claim = claims.iter().find(|it| Some(it.0) == current && it.2 >= index);
            let &(timeline, _, last) =
                claim.ok_or(format!("{claims:?} lack {index} of {current:?}"))?;
            Ok((contents, timeline, last))
        })
        .await?;
        check_removals(&self.run, store)?;
        contents.check_objects().await?;
        contents.build(timeline, last).await?;
        contents.check_builds(4, &mut self.sim.rng).await
    }
}
