//! The true state of a run: machines, client agents, stores and clusters.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::Waker;
use std::time::Duration;

use backup::Fingerprint;
use bootstrap::{Participant, Promise, Reason};
use consensus::sim::Trace;
use locks::Mutex;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;
use uuid::Uuid;

use super::agents::Agent;
use super::log::{Entries, Entry, MemberId};
use super::raft::{Cluster, Order};
use super::safety::Grounds;
use super::stores::SimStore;
use crate::check::Violation;

/// A point in time, as the time since the run began.
pub(super) type Time = Duration;

/// The sides of a partition, as bits. Two parties reach each other if they share one.
pub(super) type Sides = u8;
pub(super) const NEAR: Sides = 1;
pub(super) const FAR: Sides = 2;

/// The settings that all servers have, and what else stays for a whole run.
#[derive(Debug, Clone, Copy)]
pub(super) struct Layout {
    pub(super) voters: usize,
    pub(super) recovery_after: Option<Duration>,
    /// Whether a replacement gets the name of the machine that it replaces.
    pub(super) keeps_names: bool,
    /// A fault follows one in this many steps of an attempt.
    pub(super) strike_odds: u32,
}

pub(super) struct Datacenter {
    pub(super) fingerprint: Fingerprint,
    /// The stores that the files of its machines name.
    pub(super) configured: Vec<usize>,
    /// All stores that its cluster may come to use.
    pub(super) stores: Vec<usize>,
    pub(super) founds_until: Time,
    /// What an operator wants its next leader to change.
    pub(super) order: Option<Order>,
    /// The last entry of each generation that all its stores have had.
    pub(super) synced: BTreeMap<u32, Arc<Entry>>,
    /// Whether something has happened after which the design allows the loss of a synced write.
    pub(super) may_lose_writes: bool,
}

/// A cluster that the next start of a server begins.
pub(super) struct Seed {
    /// The attempt that has left it; `None` for a set-up by hand.
    pub(super) attempt: Option<Uuid>,
    /// The log that it continues; `None` for a founding.
    pub(super) base: Option<Arc<Entry>>,
    pub(super) is_from_store: bool,
}

/// A data directory.
#[derive(Default)]
pub(super) struct Disk {
    pub(super) promise: Option<Promise>,
    /// The server's identity; `None` while it is empty.
    pub(super) member: Option<MemberId>,
    pub(super) log: Option<Arc<Entry>>,
    pub(super) seed: Option<Seed>,
}

/// What a process loses when it ends.
#[derive(Default)]
pub(super) struct Process {
    pub(super) id: u64,
    /// What answers on the server port, with the id in its reports.
    pub(super) listener: Option<(Uuid, Arc<Participant>)>,
    /// Whether it has started as a member. Otherwise it waits, or resumes an attempt.
    pub(super) runs_raft: bool,
    pub(super) has_leader: bool,
    pub(super) led_at: Option<Time>,
    /// The machines that have called it, and when.
    pub(super) callers: BTreeMap<usize, Time>,
    pub(super) reason: Option<Reason>,
    pub(super) pause: Option<Pause>,
}

pub(super) struct Pause {
    pub(super) until: Time,
    /// Whether its kernel still accepts connections, as after `SIGSTOP`.
    pub(super) accepts: bool,
    pub(super) waker: Option<Waker>,
}

#[derive(Default)]
pub(super) struct Machine {
    pub(super) name: String,
    pub(super) datacenter: usize,
    pub(super) configured: Vec<usize>,
    /// Whether the address in the tokens leads to it. The platform has given the others up.
    pub(super) is_listed: bool,
    pub(super) is_destroyed: bool,
    pub(super) down_until: Time,
    pub(super) sides: Sides,
    /// When it returns to the near side.
    pub(super) away_until: Time,
    pub(super) without_stores_until: Time,
    /// When calls to it may last have failed although it is in reach now.
    pub(super) disturbed_at: Option<Time>,
    pub(super) disk: Disk,
    pub(super) process: Option<Process>,
}

impl Machine {
    /// Returns its process, unless that is paused.
    pub(super) fn running(&self) -> Option<&Process> {
        self.process.as_ref().filter(|process| process.pause.is_none())
    }

    pub(super) fn has_leader(&self) -> bool {
        self.running().is_some_and(|process| process.has_leader)
    }

    pub(super) fn is_suspended(&self) -> bool {
        self.disk.promise.as_ref().is_some_and(|promise| promise.stage.suspends_raft())
    }

    pub(super) fn is_voter(&self) -> bool {
        let own = self.disk.member.zip(self.disk.log.as_ref());
        own.is_some_and(|(member, log)| log.settings.voters.contains(&member))
    }

    pub(super) fn reaches(&self, other: &Self) -> bool {
        self.datacenter == other.datacenter && self.sides & other.sides != 0
    }
}

pub(super) struct State {
    pub(super) rng: ChaCha8Rng,
    pub(super) trace: Trace,
    pub(super) prints_trace: bool,
    pub(super) started_at: Instant,
    pub(super) layout: Layout,
    pub(super) datacenters: Vec<Datacenter>,
    pub(super) machines: Vec<Machine>,
    pub(super) agents: Vec<Agent>,
    pub(super) stores: Vec<SimStore>,
    pub(super) entries: Entries,
    /// One for each generation, whose id is its position.
    pub(super) clusters: Vec<Cluster>,
    pub(super) attempts: BTreeMap<Uuid, Grounds>,
    pub(super) has_faults: bool,
    pub(super) last_id: u64,
    pub(super) violation: Option<Violation>,
    pub(super) cases: BTreeMap<String, u64>,
}

impl State {
    pub(super) fn now(&self) -> Time {
        self.started_at.elapsed()
    }

    pub(super) fn new_id(&mut self) -> u64 {
        self.last_id += 1;
        self.last_id
    }

    pub(super) fn new_uuid(&mut self) -> Uuid {
        Uuid::from_u128(self.rng.random())
    }

    pub(super) fn one_in(&mut self, count: u32) -> bool {
        self.rng.random_ratio(1, count)
    }

    pub(super) fn millis(&mut self, least: u64, most: u64) -> Duration {
        Duration::from_millis(self.rng.random_range(least..=most))
    }

    pub(super) fn seconds(&mut self, least: u64, most: u64) -> Duration {
        self.millis(least * 1000, most * 1000)
    }

    /// Returns the positions of the machines of a datacenter that pass a test.
    pub(super) fn machines_of(
        &self,
        datacenter: usize,
        test: impl Fn(&Machine) -> bool,
    ) -> Vec<usize> {
        let mut found = Vec::new();
        for (position, machine) in self.machines.iter().enumerate() {
            if machine.datacenter == datacenter && !machine.is_destroyed && test(machine) {
                found.push(position);
            }
        }
        found
    }

    /// Adds an event to the trace.
    #[allow(clippy::print_stderr, reason = "`--trace` prints each event")]
    pub(super) fn record(&self, what: &str) {
        self.trace.event("unattended", &[what.as_bytes()]);
        if self.prints_trace {
            eprintln!("{:>9.3} {what}", self.now().as_secs_f64());
        }
    }

    /// Adds an event of a machine to the trace. Its name alone may be that of several.
    pub(super) fn record_at(&self, machine: usize, what: &str) {
        self.record(&format!("{}/{machine}: {what}", self.machines[machine].name));
    }

    pub(super) fn count(&mut self, case: &str) {
        *self.cases.entry(case.to_owned()).or_default() += 1;
    }

    /// Keeps the first violation of a run.
    pub(super) fn report(&mut self, violation: Violation) {
        self.record(&violation.to_string());
        self.violation.get_or_insert(violation);
    }
}

/// The shared state. A participant locks it to describe its machine, so none may be asked from within [`Self::with`].
#[derive(Clone)]
pub(super) struct World(Arc<Mutex<State>>);

impl World {
    pub(super) fn new(state: State) -> Self {
        Self(Arc::new(Mutex::new(state)))
    }

    pub(super) fn with<T>(&self, access: impl FnOnce(&mut State) -> T) -> T {
        access(&mut self.0.lock())
    }
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World").finish_non_exhaustive()
    }
}
