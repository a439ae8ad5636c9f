//! What all machines of a year share: the calendar, the networks, and the agents that run.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use locks::Mutex;
use model::Error;
use server::WallClock;
use tokio::time::{Instant, timeout};

use super::machine::Agent;
use crate::network::Network;
use crate::world::World;

pub(super) const DOMAIN: &str = "consul";
pub(super) const PRIMARY: &str = "dc1";
pub(super) const SECONDARY: &str = "dc2";

pub(super) const DAY: Duration = Duration::from_secs(24 * 3600);

/// The lifetime of certificates: thirteen steps of the calendar.
pub(super) const CERTIFICATE_TTL: Duration = DAY.saturating_mul(91);

/// The time limit of a request.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the slots of a datacenter's servers.
pub(super) fn server_slots(datacenter: &str) -> Range<usize> {
    if datacenter == PRIMARY { 0..3 } else { 3..4 }
}

/// Waits for a response for a limited time.
pub(super) async fn limited<T>(call: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    timeout(TIMEOUT, Box::pin(call)).await.unwrap_or(Err(Error::OutcomeUnknown))
}

/// The wall clock of all machines. It runs with the simulated time, and skips whole weeks.
#[derive(Debug)]
pub(super) struct Calendar {
    started_at: Instant,
    weeks: AtomicU64,
}

impl Calendar {
    pub(super) fn skip_week(&self) {
        self.weeks.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn week(&self) -> u64 {
        self.weeks.load(Ordering::Relaxed)
    }
}

impl WallClock for Calendar {
    fn now_ms(&self) -> u64 {
        let elapsed = u64::try_from(self.started_at.elapsed().as_millis()).unwrap_or(0);
        1_700_000_000_000 + self.week() * 7 * DAY.as_secs() * 1000 + elapsed
    }
}

/// Clones refer to the same fleet.
#[derive(Clone)]
pub(super) struct Fleet {
    /// Its network carries all calls, and the gossip of both LAN pools.
    pub(super) world: World,
    /// The network of the WAN pool, in which a server has the same slot.
    pub(super) wan: Network,
    pub(super) calendar: Arc<Calendar>,
    agents: Arc<Mutex<BTreeMap<usize, Arc<Agent>>>>,
    cases: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Fleet {
    pub(super) fn new(world: World, wan: Network) -> Self {
        let calendar = Arc::new(Calendar { started_at: Instant::now(), weeks: AtomicU64::new(0) });
        Self { world, wan, calendar, agents: Arc::default(), cases: Arc::default() }
    }

    pub(super) fn now_ms(&self) -> u64 {
        self.calendar.now_ms()
    }

    /// Returns the agent that runs in a slot.
    pub(super) fn agent(&self, slot: usize) -> Option<Arc<Agent>> {
        self.agents.lock().get(&slot).cloned()
    }

    pub(super) fn agents(&self) -> Vec<Arc<Agent>> {
        self.agents.lock().values().cloned().collect()
    }

    pub(super) fn insert(&self, agent: Arc<Agent>) {
        self.agents.lock().insert(agent.host.slot, agent);
    }

    pub(super) fn remove(&self, slot: usize) -> Option<Arc<Agent>> {
        self.agents.lock().remove(&slot)
    }

    /// Returns the server that considers itself the leader of a datacenter.
    pub(super) fn leader(&self, datacenter: &str) -> Result<Arc<Agent>, Error> {
        let mut servers = server_slots(datacenter).filter_map(|slot| self.agent(slot));
        let leads = |it: &Arc<Agent>| it.server.as_ref().is_some_and(|it| it.status().is_leader);
        servers.find(leads).ok_or(Error::NoLeader)
    }

    /// Counts a case, and adds it to the trace.
    pub(super) fn note(&self, case: &str, what: impl FnOnce() -> String) {
        *self.cases.lock().entry(case.to_owned()).or_default() += 1;
        self.world.record(case, || format!("week {}, {}", self.calendar.week(), what()));
    }

    pub(super) fn take_cases(&self) -> BTreeMap<String, u64> {
        std::mem::take(&mut *self.cases.lock())
    }
}
