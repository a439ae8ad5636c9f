//! Sets up the datacenters of a seed, injects faults, and waits for the end of each.

use std::collections::BTreeMap;
use std::time::Duration;

use backup::Fingerprint;
use consensus::sim::Trace;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use storage::sim::Condition;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep};

use super::agents::{self, Agent};
use super::faults::{self, Disaster};
use super::log::Entries;
use super::raft::Order;
use super::stores::SimStore;
use super::world::{Datacenter, FAR, Layout, Machine, NEAR, Seed, State, Time, World};
use super::{progress, raft};
use crate::check::Violation;
use crate::scenario::{Failure, Plan, block_on};

/// Makes the seeds independent of those of other scenarios.
const SALT: u64 = 0x756e_6174_7465_6e64;

/// The step of the models.
const STEP: Duration = Duration::from_secs(1);

/// The time between two checks after the faults. Each server has run a round by the first.
const CHECK_INTERVAL: Duration = Duration::from_secs(30);

/// How long a datacenter may take to its end. A backup that has failed is built again within ten minutes.
const END_MAX: Duration = Duration::from_mins(15);

/// The statistics of a run of unattended servers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnattendedReport {
    /// The hash of all events.
    pub hash: u64,
    /// Simulated time from beginning to end.
    pub simulated: Duration,
    /// How often each case has occurred.
    pub cases: BTreeMap<String, u64>,
}

/// Runs servers that found and recover their cluster by themselves.
///
/// # Errors
/// Returns the first violated property.
pub fn run_unattended(plan: Plan) -> Result<UnattendedReport, Box<Failure>> {
    let simulation = async move {
        let world = World::new(set_up(plan));
        let result = LocalSet::new().run_until(run(&world, plan)).await;
        world.with(|state| {
            // Their participants point back to the world.
            state.machines.clear();
            let (hash, cases) = (state.trace.hash().0, state.cases.clone());
            (result.map(|()| UnattendedReport { hash, simulated: state.now(), cases }), hash)
        })
    };
    block_on(plan, simulation)
}

async fn run(world: &World, plan: Plan) -> Result<(), Violation> {
    let datacenters = world.with(|state| state.datacenters.len());
    let mut injections = Vec::new();
    for datacenter in 0..datacenters {
        injections.push(spawn_local(disturb(world.clone(), datacenter)));
        injections.push(spawn_local(devastate(world.clone(), datacenter)));
    }
    pass(world, plan.length).await?;
    injections.iter().for_each(tokio::task::JoinHandle::abort);
    world.with(State::end_faults);

    let deadline = Instant::now() + END_MAX;
    for datacenter in 0..datacenters {
        let outcome = loop {
            world.with(|state| {
                for _ in 0..progress::missing_servers(state, datacenter) {
                    state.add_machine(datacenter, None);
                }
            });
            pass(world, CHECK_INTERVAL).await?;
            match world.with(|state| progress::outcome(state, datacenter)) {
                Ok(outcome) => break outcome,
                Err(what) if Instant::now() >= deadline => {
                    let property = "a cluster serves again, unless a person must decide";
                    return Err(Violation::new(property, what));
                }
                Err(_) => {}
            }
        };
        world.with(|state| {
            state.count(&outcome);
            if progress::check_synced(state, datacenter)? {
                state.count("datacenters without an exception for synced writes");
            }
            Ok::<(), Violation>(())
        })?;
    }
    Ok(())
}

/// Runs the models for some time, or until a violation.
async fn pass(world: &World, time: Duration) -> Result<(), Violation> {
    for _ in 0..time.as_secs() {
        sleep(STEP).await;
        world.with(|state| {
            let now = state.now();
            faults::repair(world, state, now);
            raft::step(state, now);
            agents::step(state, now);
            state.violation.take().map_or(Ok(()), Err)
        })?;
    }
    Ok(())
}

async fn disturb(world: World, datacenter: usize) {
    loop {
        sleep(world.with(|state| state.seconds(2, 50))).await;
        world.with(|state| state.disturb(datacenter));
    }
}

async fn devastate(world: World, datacenter: usize) {
    loop {
        // Most disasters meet a cluster that serves, and the others a founding or a recovery.
        let has_leader =
            |state: &mut State| !state.machines_of(datacenter, Machine::has_leader).is_empty();
        while world.with(|state| !has_leader(state) && !state.one_in(40)) {
            sleep(STEP * 10).await;
        }
        sleep(world.with(|state| state.seconds(5, 40))).await;
        let (disaster, time) = world.with(|state| {
            let chosen = Disaster::WEIGHTED.choose_weighted(&mut state.rng, |(_, weight)| *weight);
            let (disaster, _) = *chosen.expect("the weights are positive");
            (disaster, state.foreshadow(datacenter, disaster))
        });
        sleep(time).await;
        world.with(|state| state.inflict(datacenter, disaster));
        sleep(world.with(|state| state.seconds(30, 200))).await;
        world.with(|state| {
            if state.one_in(3) {
                state.clear_away(datacenter);
            }
        });
    }
}

fn set_up(plan: Plan) -> State {
    let mut rng = ChaCha8Rng::seed_from_u64(plan.seed ^ SALT);
    let after = Duration::from_secs(if rng.random_ratio(1, 4) { 90 } else { 60 });
    let layout = Layout {
        voters: if rng.random_ratio(1, 5) { 5 } else { 3 },
        recovery_after: rng.random_ratio(24, 25).then_some(after),
        keeps_names: rng.random_ratio(1, 4),
        strike_odds: if rng.random_ratio(1, 2) { 3 } else { 10 },
    };
    let mut state = State {
        rng,
        trace: Trace::begin(),
        prints_trace: plan.prints_trace,
        started_at: Instant::now(),
        layout,
        datacenters: Vec::new(),
        machines: Vec::new(),
        agents: Vec::new(),
        stores: Vec::new(),
        entries: Entries::default(),
        clusters: Vec::new(),
        attempts: BTreeMap::new(),
        has_faults: true,
        last_id: 0,
        violation: None,
        cases: BTreeMap::new(),
    };
    state.record(&format!("{layout:?}"));
    state.count(&format!("seeds with {} voters", layout.voters));
    set_up_first_datacenter(&mut state);
    if state.one_in(10) && !state.datacenters[0].configured.is_empty() {
        state.count("seeds with a second datacenter");
        add_datacenter(&mut state, Condition::Enforced, Time::ZERO);
        let first = state.add_machine(1, None);
        state.machines[first].disk.member = Some(state.new_id());
        state.machines[first].disk.seed =
            Some(Seed { attempt: None, base: None, is_from_store: false });
        for _ in 1..layout.voters {
            state.add_machine(1, None);
        }
    }
    state
}

fn set_up_first_datacenter(state: &mut State) {
    let condition = match state.rng.random_range(0..20) {
        0 => Condition::Ignored,
        1 => Condition::Unsupported,
        _ => Condition::Enforced,
    };
    let founds_until = Duration::from_secs(if state.one_in(2) { 250 } else { 86_400 });
    add_datacenter(state, condition, founds_until);
    if condition == Condition::Ignored && state.one_in(3) {
        state.datacenters[0].configured.clear();
    }

    let voters = state.layout.voters;
    let has_arbiter = condition == Condition::Enforced;
    let mut sides = vec![NEAR; voters];
    if !has_arbiter {
        // Each side has enough servers, with one that reaches both.
        state.count("seeds without an arbiter");
        sides[0] = NEAR | FAR;
        sides.resize(2 * voters - 1, FAR);
    } else if state.one_in(5) {
        state.count("seeds with enough servers on both sides of a partition");
        sides.resize(2 * voters, FAR);
    } else if state.one_in(3) {
        state.count("seeds with servers that stand by");
        sides.resize(voters + state.rng.random_range(1..=2), NEAR);
    }
    let time = state.seconds(20, 150);
    for sides in sides {
        // The server that reaches both sides must not be their first by name, since it would found for both.
        let machine = state.add_machine(0, (sides == NEAR | FAR).then(|| "zz".to_owned()));
        if !has_arbiter {
            state.machines[machine].down_until = Time::ZERO;
        }
        if sides != NEAR {
            state.move_machine(machine, sides, time);
        }
    }
}

/// Adds a datacenter with its stores and its client agents.
fn add_datacenter(state: &mut State, condition: Condition, founds_until: Time) {
    let datacenter = state.datacenters.len();
    let takes_heartbeats = !state.one_in(30);
    let stores = Vec::from_iter(state.stores.len()..state.stores.len() + 3);
    state
        .stores
        .extend(stores.iter().map(|store| SimStore::new(*store, condition, takes_heartbeats)));
    let configured = stores[..if state.one_in(4) { 2 } else { 1 }].to_vec();
    state.record(&format!("stores {configured:?}, {condition:?}, heartbeats: {takes_heartbeats}"));
    // Only the backup's own settings then name that store.
    let order = state.one_in(3).then_some(Order::AddStore);
    state.datacenters.push(Datacenter {
        fingerprint: Fingerprint::new("root", &format!("dc{datacenter}")),
        configured,
        stores,
        founds_until,
        order,
        synced: BTreeMap::new(),
        may_lose_writes: false,
    });
    for _ in 0..state.rng.random_range(0..=3) {
        let name = format!("agent-{}", state.agents.len());
        state.agents.push(Agent { name, datacenter, sides: NEAR, ..Agent::default() });
    }
}
