//! Checks each cluster that an attempt makes against what was true when the attempt asked for its promises.
//!
//! The design allows a second cluster only if the first is cut off from its stores, from the new servers and from every
//! client agent in their reach. It allows the loss of a write only if no store that they can find has it, and no survivor that
//! has answered. An attempt that makes no cluster violates nothing.

use std::sync::Arc;
use std::time::Duration;

use bootstrap::Attempt;
use storage::sim::Condition;
use uuid::Uuid;

use super::agents::Agent;
use super::log::Entry;
use super::stores::{Contents, SimStore, position, present};
use super::world::{Machine, State, Time};
use crate::check::Violation;

const ONE_CLUSTER: &str = "no second cluster is made while a store, a server or an agent can tell";
const ONE_ATTEMPT: &str = "attempts exclude each other";
const NOTHING_LOST: &str = "no write is lost that a store or a survivor has";
const NOT_BEHIND: &str = "nothing is recovered from sources that an agent knows to be behind";
const ALLOWED: &str = "a cluster is made only if the settings and enough servers allow it";

/// How long a claim lasts.
const LEASE: Duration = Duration::from_secs(60);

/// How much later than every source an agent may have had a leader.
pub(super) const LEAD_MAX: Duration = Duration::from_mins(2);

/// Stores have whole seconds, and a look takes time.
pub(super) const SLACK: Duration = Duration::from_secs(3);

/// For how long an agent must have been in reach to count, while the token may found and later.
const FOUNDING_REACH: Duration = Duration::from_secs(3);
const RECOVERY_REACH: Duration = Duration::from_secs(27);

/// A server as it was when it answered the request for a promise.
pub(super) struct Responder {
    machine: usize,
    is_promised: bool,
    is_member: bool,
    is_voter: bool,
    has_leader: bool,
    led_at: Option<Time>,
    log: Option<Arc<Entry>>,
}

impl Responder {
    pub(super) fn of(machine: &Machine, position: usize, attempt: Uuid) -> Self {
        let promise = machine.disk.promise.as_ref();
        Self {
            machine: position,
            is_promised: promise.is_some_and(|promise| promise.attempt.id == attempt),
            is_member: machine.process.as_ref().is_some_and(|process| process.runs_raft),
            is_voter: machine.is_voter(),
            has_leader: machine.has_leader(),
            led_at: machine.process.as_ref().and_then(|process| process.led_at),
            log: machine.disk.log.clone(),
        }
    }
}

/// What was true when an attempt asked for its promises.
pub(super) struct Grounds {
    attempt: Attempt,
    machine: usize,
    asked_at: Time,
    /// The server that carries it out, and those whose answers it has got.
    responders: Vec<Responder>,
    agents: Vec<Agent>,
    stores: Vec<Contents>,
    /// Why it must make no cluster.
    objection: Option<Violation>,
    /// The generation that it has made.
    generation: Option<u32>,
}

impl Grounds {
    fn promised(&self) -> impl Iterator<Item = &Responder> {
        self.responders.iter().filter(|responder| responder.is_promised)
    }

    fn logs(&self) -> impl Iterator<Item = &Arc<Entry>> {
        self.responders.iter().filter_map(|responder| responder.log.as_ref())
    }

    /// Returns whether a store was neither set back nor unmounted since then, so that it can still tell.
    fn is_steady(&self, store: &SimStore) -> bool {
        store.swapped_at.is_none_or(|swapped_at| swapped_at + SLACK < self.asked_at)
    }
}

/// What an arbiter has got from others since an attempt began.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Rivals {
    has_claim: bool,
    has_release: bool,
    has_heartbeat: bool,
    /// Whether the attempt has released its claim, so that its cluster is one like any other.
    is_settled: bool,
}

impl Rivals {
    /// Leaves out the heartbeats. Generations settle between two clusters that both have written one.
    pub(super) fn of_claims(self) -> Self {
        Self { has_heartbeat: false, ..self }
    }
}

fn require(holds: bool, property: &'static str, what: impl Into<String>) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(Violation::new(property, what)) }
}

impl State {
    pub(super) fn note_attempt(&mut self, machine: usize, attempt: &Attempt) {
        self.record_at(machine, &format!("begins {attempt:?}"));
        let grounds = Grounds {
            attempt: attempt.clone(),
            machine,
            asked_at: self.now(),
            responders: vec![Responder::of(&self.machines[machine], machine, attempt.id)],
            agents: self.agents.clone(),
            stores: self.stores.iter().map(SimStore::contents).collect(),
            objection: None,
            generation: None,
        };
        self.attempts.insert(attempt.id, grounds);
        self.count("attempts");
    }

    fn grounds_mut(&mut self, attempt: Uuid) -> &mut Grounds {
        self.attempts.get_mut(&attempt).expect("each attempt asks for promises")
    }

    pub(super) fn add_responder(&mut self, attempt: Uuid, responder: Responder) {
        self.grounds_mut(attempt).responders.push(responder);
    }

    /// Judges an attempt that has its claim. `base` is the log that it would continue.
    pub(super) fn judge_attempt(&mut self, attempt: &Attempt, base: Option<&Arc<Entry>>) {
        let case = Case::new(self, &self.attempts[&attempt.id], base);
        let objection = case.check().err();
        let (datacenter, finds_all) = (case.datacenter(), case.finds_all_stores());
        self.datacenters[datacenter].may_lose_writes |= !finds_all;
        self.grounds_mut(attempt.id).objection = objection;
    }

    /// Checks an attempt whose cluster begins.
    pub(super) fn check_beginning(&mut self, attempt: Uuid, generation: u32) {
        self.grounds_mut(attempt).generation = Some(generation);
        let grounds = &self.attempts[&attempt];
        let objection = grounds.objection.clone().or_else(|| self.check_promises(grounds).err());
        let case = match &grounds.attempt.source {
            None => "foundings",
            Some(bootstrap::Source::Survivor) => "recoveries from a survivor",
            Some(bootstrap::Source::Store(_)) => "recoveries from a store",
        };
        let datacenter = self.machines[grounds.machine].datacenter;
        let mut earlier = self.clusters[..generation as usize].iter();
        let is_doubled = earlier.any(|cluster| {
            cluster.datacenter == datacenter && cluster.led_at + SLACK >= grounds.asked_at
        });
        self.count(case);
        if let Some(violation) = objection {
            self.report(violation);
        } else if is_doubled {
            self.count("clusters beside one that was cut off");
            self.datacenters[datacenter].may_lose_writes = true;
        }
    }

    /// Checks that no server has counted for two foundings without an arbiter.
    fn check_promises(&self, grounds: &Grounds) -> Result<(), Violation> {
        // A server can't tell a replacement from a restart if both have one name.
        let is_checked = |grounds: &Grounds| {
            let namesakes = self.machines.iter().filter(|other| other.name == grounds.attempt.node);
            grounds.attempt.arbiter.is_none()
                && grounds.generation.is_some()
                && namesakes.count() == 1
        };
        for other in self.attempts.values().filter(|other| other.attempt != grounds.attempt) {
            let is_shared = |own: &&Responder| other.promised().any(|it| it.machine == own.machine);
            if is_checked(grounds)
                && is_checked(other)
                && let Some(shared) = grounds.promised().find(is_shared)
            {
                let name = &self.machines[shared.machine].name;
                return Err(Violation::new(
                    ONE_ATTEMPT,
                    format!("{name} counts for two foundings"),
                ));
            }
        }
        Ok(())
    }

    /// Returns what the arbiter of an attempt has got from others; `None` if it can't tell.
    pub(super) fn rivals(&self, attempt: &Attempt) -> Option<Rivals> {
        let (grounds, store) = (&self.attempts[&attempt.id], position(attempt.arbiter.as_ref()?));
        let (before, now) = (&grounds.stores[store].0, self.stores[store].contents());
        let mut rivals = Rivals::default();
        for record in now.records().filter(|record| before.get(record.key).is_none()) {
            let is_own = record.text.contains(&attempt.id.to_string());
            rivals.is_settled |= is_own && record.is("release");
            rivals.has_claim |= !is_own && record.is("claim");
            rivals.has_release |= !is_own && record.is("release");
        }
        let own = grounds.generation.map(|generation| format!("-{generation:08x}-"));
        rivals.has_heartbeat = now.heartbeats().any(|(key, _)| {
            before.get(key) != now.0.get(key) && own.as_ref().is_none_or(|own| !key.contains(own))
        });
        grounds.is_steady(&self.stores[store]).then_some(rivals)
    }

    /// Checks an attempt that goes on, although its arbiter had these `rivals` before it was asked.
    pub(super) fn check_going_on(
        &mut self,
        attempt: &Attempt,
        rivals: Option<Rivals>,
        has_served: bool,
    ) {
        let Some(rivals) = rivals.filter(|_| self.rivals(attempt).is_some()) else { return };
        let (property, what) = if rivals.has_claim {
            (ONE_ATTEMPT, "another has claimed its arbiter")
        } else if rivals.has_release && !has_served {
            (ONE_ATTEMPT, "a promise to it has expired")
        } else if rivals.has_heartbeat && !rivals.is_settled {
            (ONE_CLUSTER, "another cluster has written a heartbeat")
        } else {
            return;
        };
        let node = &attempt.node;
        self.report(Violation::new(property, format!("the attempt of {node} goes on, and {what}")));
    }

    /// Checks a server that sets aside the data of the cluster which it has made.
    pub(super) fn check_undoing(&mut self, attempt: &Attempt) {
        self.count("undone clusters");
        if self.rivals(attempt).is_some_and(|rivals| !rivals.has_claim && !rivals.has_heartbeat) {
            let what = format!("{} gives up its log, and no other has taken over", attempt.node);
            self.report(Violation::new(NOTHING_LOST, what));
        }
    }
}

/// An attempt at the time at which it has its claim.
struct Case<'a> {
    state: &'a State,
    grounds: &'a Grounds,
    base: Option<&'a Arc<Entry>>,
    /// All stores as they are now.
    contents: Vec<Contents>,
    /// Those that the attempt could find, and that are not removed.
    stores: Vec<usize>,
}

impl<'a> Case<'a> {
    fn new(state: &'a State, grounds: &'a Grounds, base: Option<&'a Arc<Entry>>) -> Self {
        let contents = Vec::from_iter(state.stores.iter().map(SimStore::contents));
        let mut named = state.machines[grounds.machine].configured.clone();
        named.extend(grounds.logs().chain(base).flat_map(|log| &log.settings.stores));
        let mut stores = present(named, &grounds.stores);
        stores.retain(|store| contents[*store].successors().is_none());
        Self { state, grounds, base, contents, stores }
    }

    fn datacenter(&self) -> usize {
        self.state.machines[self.grounds.machine].datacenter
    }

    /// Returns whether it knows a store of each cluster that has synced writes.
    fn finds_all_stores(&self) -> bool {
        let synced = self.state.datacenters[self.datacenter()].synced.values();
        let mut stores = synced.map(|entry| &entry.settings.stores);
        stores.all(|stores| stores.iter().any(|store| self.stores.contains(store)))
    }

    /// Returns what the stores had, unless that has gone since.
    fn steady_stores(&self) -> impl Iterator<Item = (usize, &'a Contents)> {
        let Self { state, grounds, .. } = *self;
        let steady =
            self.stores.iter().filter(move |store| grounds.is_steady(&state.stores[**store]));
        steady.map(move |store| (*store, &grounds.stores[*store]))
    }

    /// Returns the agents that have known a cluster, and could call all empty servers for some time.
    fn witnesses(&self, reach: Duration) -> impl Iterator<Item = &'a Agent> {
        let Self { state, grounds, .. } = *self;
        let is_calm = move |disturbed_at: Option<Time>| {
            disturbed_at.is_none_or(|disturbed_at| disturbed_at + reach < grounds.asked_at)
        };
        let agents = grounds.agents.iter().zip(&state.agents);
        let in_reach = agents.filter(move |(before, agent)| {
            let empty = grounds.responders.iter().filter(|responder| !responder.is_member);
            let mut machines = empty.map(|responder| &state.machines[responder.machine]);
            before.founding.is_some()
                && is_calm(agent.disturbed_at)
                && machines.all(|machine| {
                    machine.is_listed && agent.reaches(machine) && is_calm(machine.disturbed_at)
                })
        });
        in_reach.map(|(before, _)| before)
    }

    fn check(&self) -> Result<(), Violation> {
        let is_led = self.grounds.responders.iter().any(|responder| responder.has_leader);
        require(!is_led, ONE_CLUSTER, "a server in reach has a leader")?;
        self.check_claim()?;
        let Some(base) = self.base else { return self.check_founding() };
        let is_own = self.state.cluster(base.settings.generation).datacenter == self.datacenter();
        require(is_own, ALLOWED, "it recovers the backup of another datacenter")?;
        self.check_quiet()?;
        self.check_replacements(base)?;
        self.check_writes(base)?;
        self.check_witnesses(base)
    }

    fn check_claim(&self) -> Result<(), Violation> {
        let Some(arbiter) = self.grounds.attempt.arbiter.as_deref().map(position) else {
            let first = self.state.machines[self.grounds.machine].configured.first();
            let has_condition = first
                .is_some_and(|store| self.state.stores[*store].condition == Condition::Enforced);
            return require(
                self.base.is_none() && !has_condition,
                ONE_ATTEMPT,
                "it has no arbiter",
            );
        };
        let store = &self.state.stores[arbiter];
        require(
            store.condition == Condition::Enforced,
            ONE_ATTEMPT,
            "its arbiter refuses nothing",
        )?;
        if !self.grounds.is_steady(store) {
            return Ok(());
        }
        let records = Vec::from_iter(self.contents[arbiter].records());
        let id = self.grounds.attempt.id.to_string();
        let Some(own) = records.iter().rposition(|record| record.text.contains(&id)) else {
            return Err(Violation::new(ONE_ATTEMPT, "it has made no claim"));
        };
        let is_taken = records.get(own + 1).is_some_and(|previous| {
            previous.is("claim") && previous.stored_at + LEASE > records[own].stored_at + SLACK
        });
        require(!is_taken, ONE_ATTEMPT, "it has taken over a claim that had not expired")
    }

    fn check_founding(&self) -> Result<(), Violation> {
        let Self { state, grounds, .. } = self;
        for (store, contents) in self.steady_stores() {
            let is_empty = contents.ends(&state.entries).is_empty();
            require(is_empty, ONE_CLUSTER, format!("it founds, and store {store} has a backup"))?;
        }
        let has_member = grounds.responders.iter().any(|responder| responder.is_member);
        require(!has_member, ONE_CLUSTER, "it founds beside a member of a cluster")?;
        let has_witness = self.witnesses(FOUNDING_REACH).next().is_some();
        require(!has_witness, ONE_CLUSTER, "it founds, and an agent has known a cluster")?;
        let may_found = grounds.asked_at < state.datacenters[self.datacenter()].founds_until;
        require(may_found, ALLOWED, "it founds with a token that may not")?;
        let count = grounds.promised().count();
        require(count >= state.layout.voters, ALLOWED, format!("it founds with {count} servers"))
    }

    fn check_quiet(&self) -> Result<(), Violation> {
        let Some(after) = self.state.layout.recovery_after else {
            return Err(Violation::new(ALLOWED, "it recovers without the setting"));
        };
        let has_heartbeat = self.stores.iter().any(|store| {
            self.contents[*store].last_heartbeat().is_some()
                || !self.grounds.is_steady(&self.state.stores[*store])
        });
        require(has_heartbeat, ALLOWED, "it recovers, and no store has a heartbeat")?;

        let stores = self.steady_stores().map(|(_, store)| ("a store", store.last_heartbeat()));
        let servers = self.grounds.responders.iter().map(|server| ("a server", server.led_at));
        let agents = self.witnesses(RECOVERY_REACH);
        let agents = agents.map(|agent| ("an agent", agent.sighting.map(|(_, led_at)| led_at)));
        for (who, sign) in stores.chain(servers).chain(agents) {
            if let Some(ago) = sign.map(|sign| self.state.now() - sign).filter(|ago| *ago < after) {
                let what = format!("it recovers, and {who} has seen the cluster {ago:?} ago");
                return Err(Violation::new(ONE_CLUSTER, what));
            }
        }
        Ok(())
    }

    fn check_replacements(&self, base: &Entry) -> Result<(), Violation> {
        let voters = self.state.layout.voters;
        let newest =
            self.grounds.logs().max_by_key(|log| (log.settings.generation, log.term, log.index));
        let settings = &newest.map_or(base, |log| log).settings;
        let (mut empty, mut former_voters, mut others) = (0, 0, 0);
        for server in self.grounds.promised() {
            let generation = server.log.as_ref().map(|log| log.settings.generation);
            if !server.is_member {
                empty += 1;
            } else if server.is_voter && generation == Some(settings.generation) {
                former_voters += 1;
            } else {
                others += 1;
            }
        }
        // A vote that nobody had needs no replacement.
        let free_votes = voters.saturating_sub(newest.map_or(0, |_| settings.voters.len()));
        let is_replaced = empty > 0 && empty + former_voters + others.min(free_votes) >= voters;
        let what = format!("it recovers with {former_voters} voters and {empty} empty servers");
        require(is_replaced, ALLOWED, what)
    }

    fn check_writes(&self, base: &Arc<Entry>) -> Result<(), Violation> {
        let Self { state, grounds, .. } = self;
        let lacks = |who: String, entry: &Entry| {
            format!("{who} has {}, and it recovers {}", entry.describe(), base.describe())
        };
        let mut sources = Vec::new();
        for (store, contents) in self.steady_stores() {
            let mut ends = contents.ends(&state.entries);
            let is_missing =
                state.stores[store].unmounted.is_some() && base.settings.stores.contains(&store);
            require(!is_missing, NOTHING_LOST, format!("it recovers without store {store}"))?;
            for end in &ends {
                require(base.contains(end), NOTHING_LOST, lacks(format!("store {store}"), end))?;
            }
            sources.append(&mut ends);
        }

        // A later generation has given up what else an earlier one had.
        let newest = grounds.logs().map(|log| log.settings.generation).max();
        let logs = grounds.logs().filter(|log| Some(log.settings.generation) == newest);
        sources.extend(logs.map(|log| state.committed_part(log)));
        sources.extend(
            self.stores.iter().flat_map(|store| self.contents[*store].ends(&state.entries)),
        );
        let has_all = |one: &&&Arc<Entry>| sources.iter().all(|other| one.contains(other));
        let is_survivor = |entry: &Entry| grounds.logs().any(|log| log.contains(entry));
        match sources.iter().find(has_all).filter(|complete| is_survivor(complete)) {
            Some(complete) => {
                require(base.contains(complete), NOTHING_LOST, lacks("a survivor".into(), complete))
            }
            None => Ok(()),
        }
    }

    fn check_witnesses(&self, base: &Arc<Entry>) -> Result<(), Violation> {
        let Self { state, grounds, .. } = self;
        let stores = || self.contents.iter().chain(&grounds.stores);
        let ends = stores().flat_map(|store| store.ends(&state.entries));
        let newest = ends.chain(grounds.logs()).map(|log| log.settings.generation).max();
        let contacts = grounds.responders.iter().filter_map(|server| server.led_at);
        let last_sign = stores().filter_map(Contents::last_heartbeat).chain(contacts).max();
        for agent in self.witnesses(RECOVERY_REACH) {
            let knows = |what: &str| format!("{} {what}", agent.name);
            let has_roots = agent.root_count <= base.settings.root_count;
            require(has_roots, NOT_BEHIND, knows("knows a later authority"))?;
            let Some((generation, led_at)) = agent.sighting else { continue };
            require(Some(generation) <= newest, NOT_BEHIND, knows("knows a later generation"))?;
            let is_near = last_sign.is_none_or(|sign| led_at <= sign + LEAD_MAX + SLACK);
            require(is_near, NOT_BEHIND, knows("had a leader minutes after the last heartbeat"))?;
        }
        Ok(())
    }
}
