//! The faults, and the platform that replaces machines. Each fault has an end, apart from the loss of data.

use std::mem::{replace, take};
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use storage::sim::Objects;

use super::raft::Order;
use super::server;
use super::world::{FAR, Machine, NEAR, Pause, Sides, State, Time, World};

/// What takes a cluster's majority, or makes the platform think so.
#[derive(Debug, Clone, Copy)]
pub(super) enum Disaster {
    /// Machines are destroyed and replaced.
    Loss,
    /// Machines are down, and return after the platform has replaced them.
    Outage,
    /// Machines are away, and the platform replaces at most one.
    ZoneAway,
    /// The platform replaces machines that keep running, perhaps without their stores or behind a partition.
    Abandonment,
    /// A store misses the last writes before a loss, and the others fail after it.
    LaggingStore,
    /// The cluster goes on without its stores for minutes before a loss.
    StaleBackup,
    /// A store is set back after a loss.
    SetBack,
    /// A store isn't mounted after a loss.
    LostMount,
}

impl Disaster {
    pub(super) const WEIGHTED: [(Self, u32); 8] = [
        (Self::Loss, 4),
        (Self::Outage, 6),
        (Self::ZoneAway, 2),
        (Self::Abandonment, 6),
        (Self::LaggingStore, 3),
        (Self::StaleBackup, 1),
        (Self::SetBack, 1),
        (Self::LostMount, 2),
    ];
}

/// Starts the processes that are due, and ends the faults whose time is over.
pub(super) fn repair(world: &World, state: &mut State, now: Time) {
    let is_over = |state: &State, until: Time| now >= until || !state.has_faults;
    for position in 0..state.machines.len() {
        let machine = &state.machines[position];
        if machine.is_destroyed {
            continue;
        }
        let pause = machine.process.as_ref().and_then(|process| process.pause.as_ref());
        let wakes = pause.is_some_and(|pause| is_over(state, pause.until));
        let returns = machine.sides != NEAR && is_over(state, machine.away_until);
        if machine.process.is_none() && is_over(state, machine.down_until) {
            state.record_at(position, "starts");
            server::start(world, state, position);
        }
        if returns {
            state.move_machine(position, NEAR, Duration::ZERO);
        }
        if wakes {
            state.record_at(position, "wakes");
            let Machine { process, disturbed_at, .. } = &mut state.machines[position];
            *disturbed_at = Some(now);
            if let Some(waker) = process.as_mut().and_then(|process| process.pause.take()?.waker) {
                waker.wake();
            }
        }
    }
    for agent in 0..state.agents.len() {
        if state.agents[agent].sides != NEAR && is_over(state, state.agents[agent].away_until) {
            state.move_agent(agent, NEAR, Duration::ZERO);
        }
    }
    for store in 0..state.stores.len() {
        if state.stores[store].unmounted.as_ref().is_some_and(|(_, until)| is_over(state, *until)) {
            let (objects, _) = state.stores[store].unmounted.take().unwrap_or_default();
            state.swap_objects(store, objects, "is mounted again");
        }
    }
}

impl State {
    /// Adds an empty machine, which starts within seconds.
    pub(super) fn add_machine(&mut self, datacenter: usize, name: Option<String>) -> usize {
        let position = self.machines.len();
        let letter = self.rng.random_range('a'..='z');
        let down_until = self.now() + self.seconds(0, 8);
        self.machines.push(Machine {
            name: name.unwrap_or_else(|| format!("{letter}{position}")),
            datacenter,
            configured: self.datacenters[datacenter].configured.clone(),
            is_listed: true,
            down_until,
            sides: NEAR,
            ..Machine::default()
        });
        position
    }

    pub(super) fn move_machine(&mut self, machine: usize, sides: Sides, time: Duration) {
        self.record_at(machine, &format!("is on the sides {sides:02b}"));
        let (now, machine) = (self.now(), &mut self.machines[machine]);
        (machine.sides, machine.away_until, machine.disturbed_at) = (sides, now + time, Some(now));
    }

    fn move_agent(&mut self, agent: usize, sides: Sides, time: Duration) {
        self.record(&format!("{} is on the sides {sides:02b}", self.agents[agent].name));
        let (now, agent) = (self.now(), &mut self.agents[agent]);
        (agent.sides, agent.away_until, agent.disturbed_at) = (sides, now + time, Some(now));
    }

    fn crash(&mut self, machine: usize, time: Duration) {
        self.record_at(machine, &format!("crashes for {time:?}"));
        self.machines[machine].down_until = self.now() + time;
        self.machines[machine].process = None;
    }

    fn pause(&mut self, machine: usize, time: Duration) {
        self.record_at(machine, &format!("is paused for {time:?}"));
        let pause = Pause { until: self.now() + time, accepts: self.one_in(4), waker: None };
        if let Some(process) = &mut self.machines[machine].process {
            process.pause.get_or_insert(pause);
        }
    }

    fn cut_from_stores(&mut self, machine: usize, time: Duration) {
        self.record_at(machine, &format!("reaches no store for {time:?}"));
        self.machines[machine].without_stores_until = self.now() + time;
    }

    fn destroy(&mut self, machine: usize) {
        self.record_at(machine, "is destroyed");
        let machine = &mut self.machines[machine];
        (machine.is_destroyed, machine.is_listed, machine.process) = (true, false, None);
    }

    /// Takes a machine out of the token's address, and starts another.
    fn replace(&mut self, machine: usize) {
        if !take(&mut self.machines[machine].is_listed) {
            return;
        }
        let Machine { name, datacenter, .. } = &self.machines[machine];
        let (name, datacenter) = (self.layout.keeps_names.then(|| name.clone()), *datacenter);
        let new = self.add_machine(datacenter, name);
        if datacenter > 0 && self.one_in(6) {
            self.machines[new].configured = self.datacenters[0].configured.clone();
            self.count("machines with the store of another datacenter");
        }
        self.record_at(machine, &format!("is replaced by {}/{new}", self.machines[new].name));
    }

    fn lose(&mut self, machine: usize) {
        self.replace(machine);
        self.destroy(machine);
    }

    /// Gives a store other objects, and returns those that it had.
    fn swap_objects(&mut self, store: usize, objects: Objects, what: &str) -> Objects {
        self.record(&format!("store {store} {what}"));
        self.stores[store].swapped_at = Some(self.now());
        for cluster in &mut self.clusters {
            cluster.uploads.remove(&store);
        }
        replace(&mut self.stores[store].bucket.objects(), objects)
    }

    fn take_down(&mut self, store: usize, time: Duration) {
        self.record(&format!("store {store} is down for {time:?}"));
        self.stores[store].down_until = self.now() + time;
    }

    /// Sets a store back to its copy, or shows it empty for some time.
    fn tamper(&mut self, datacenter: usize, unmounted_for: Option<Duration>) {
        let Some(&store) = self.used_stores(datacenter).choose(&mut self.rng) else { return };
        if self.stores[store].unmounted.is_some() {
            return;
        }
        self.datacenters[datacenter].may_lose_writes = true;
        if let Some(time) = unmounted_for {
            let objects = self.swap_objects(store, Objects::default(), "isn't mounted");
            self.stores[store].unmounted = Some((objects, self.now() + time));
        } else {
            self.swap_objects(store, self.stores[store].copy.clone(), "is set back");
        }
    }

    /// Returns the stores of the newest cluster, or else those of the files.
    fn used_stores(&self, datacenter: usize) -> Vec<usize> {
        match self.clusters.iter().rfind(|cluster| cluster.datacenter == datacenter) {
            Some(cluster) => cluster.committed.settings.stores.clone(),
            None => self.datacenters[datacenter].configured.clone(),
        }
    }

    /// Returns a time that is shorter than a claim lasts, or longer.
    fn short_or_long(&mut self) -> Duration {
        if self.one_in(3) { self.seconds(1, 15) } else { self.seconds(60, 200) }
    }

    /// May hit a server that has just taken a step of its attempt. Random faults would rarely meet these moments.
    pub(super) fn strike(&mut self, machine: usize, step: &str) {
        // A run whose founding never ends would test no recovery.
        let odds = if self.clusters.is_empty() { 10 } else { self.layout.strike_odds };
        if !self.has_faults || !self.one_in(odds) {
            return;
        }
        self.record_at(machine, step);
        self.count("faults during an attempt");
        let time = self.short_or_long();
        match self.rng.random_range(0..8) {
            0..2 => self.crash(machine, time),
            2..5 => self.pause(machine, time),
            5 => self.lose(machine),
            _ => {
                self.move_machine(machine, FAR, time);
                self.cut_from_stores(machine, time);
            }
        }
        match self.rng.random_range(0..4) {
            0 => self.replace(machine),
            1 => self.bring_back(&self.lost_members(machine)),
            _ => {}
        }
    }

    /// May hold up a server that has just got its claim, while the cluster that it has taken for lost returns.
    pub(super) fn revive_during_attempt(&mut self, machine: usize) {
        let lost = self.lost_members(machine);
        if self.has_faults && lost.len() > self.layout.voters / 2 && self.one_in(3) {
            self.count("clusters that return during an attempt");
            let time = self.seconds(20, 100);
            self.pause(machine, time);
            self.bring_back(&lost);
        }
    }

    /// Returns the other members in the datacenter of a machine that are down.
    fn lost_members(&self, machine: usize) -> Vec<usize> {
        let is_lost = |other: &Machine| other.process.is_none() && other.disk.log.is_some();
        let mut lost = self.machines_of(self.machines[machine].datacenter, is_lost);
        lost.retain(|other| *other != machine);
        lost
    }

    fn bring_back(&mut self, machines: &[usize]) {
        for &machine in machines {
            self.machines[machine].down_until = self.now() + self.seconds(0, 15);
        }
    }

    /// Injects a fault that a cluster survives, or makes an operator's change.
    pub(super) fn disturb(&mut self, datacenter: usize) {
        let (time, now) = (self.seconds(2, 70), self.now());
        let machine = self.machines_of(datacenter, |_| true).choose(&mut self.rng).copied();
        let store = self.used_stores(datacenter).choose(&mut self.rng).copied();
        let agent = (!self.agents.is_empty()).then(|| self.rng.random_range(0..self.agents.len()));
        let sides = if self.one_in(3) { NEAR | FAR } else { FAR };
        match (self.rng.random_range(0..15), machine, store, agent) {
            (0, Some(machine), ..) => self.crash(machine, time),
            (1, Some(machine), ..) => self.pause(machine, time),
            (2, Some(machine), ..) => self.lose(machine),
            (3, Some(machine), ..) => self.move_machine(machine, sides, time),
            (4, Some(machine), ..) => self.cut_from_stores(machine, time),
            (5, _, Some(store), _) => self.take_down(store, time),
            (6, _, Some(store), _) => self.stores[store].slow_until = now + time * 2,
            (7, _, Some(store), _) => self.stores[store].flaky_until = now + time * 2,
            (8, .., Some(agent)) => self.move_agent(agent, sides, time * 3),
            (9, .., Some(agent)) => {
                self.record(&format!("{} restarts", self.agents[agent].name));
                (self.agents[agent].sighting, self.agents[agent].disturbed_at) = (None, Some(now));
            }
            (10..13, ..) => {
                let orders = [
                    Order::AddStore,
                    Order::RemoveStore,
                    Order::ReplaceStore,
                    Order::RotateAuthority,
                ];
                self.datacenters[datacenter].order = orders.choose(&mut self.rng).copied();
            }
            (_, _, Some(store), _) if self.stores[store].unmounted.is_none() => {
                self.stores[store].copy = self.stores[store].contents().0;
            }
            _ => {}
        }
    }

    /// Injects what precedes a disaster. Returns the time until [`Self::inflict`].
    pub(super) fn foreshadow(&mut self, datacenter: usize, disaster: Disaster) -> Duration {
        self.record(&format!("{disaster:?} in datacenter {datacenter}"));
        let stores = self.used_stores(datacenter);
        let (failing, time) = match disaster {
            Disaster::LaggingStore if stores.len() > 1 => (&stores[..1], self.seconds(10, 180)),
            Disaster::StaleBackup => (&stores[..], self.seconds(100, 200)),
            _ => (&[][..], self.seconds(0, 25)),
        };
        for store in failing {
            self.take_down(*store, time);
        }
        // A survivor then lags behind the others, and perhaps behind the stores.
        if let Some(&machine) = self.machines_of(datacenter, |_| true).choose(&mut self.rng)
            && self.one_in(2)
        {
            self.move_machine(machine, FAR, time);
        }
        time
    }

    pub(super) fn inflict(&mut self, datacenter: usize, disaster: Disaster) {
        let mut victims = self.machines_of(datacenter, |machine| machine.is_listed);
        victims.shuffle(&mut self.rng);
        victims.sort_by_key(|victim| self.machines[*victim].sides != NEAR);
        let most = self.layout.voters / 2 + usize::from(self.one_in(3));
        let spared = self.rng.random_range(0..=most);
        if !matches!(disaster, Disaster::StaleBackup | Disaster::Abandonment) {
            victims.truncate(victims.len().saturating_sub(spared));
        }
        let time = self.seconds(100, 300);
        match disaster {
            Disaster::Outage => {
                for victim in victims {
                    let time = self.seconds(80, 400);
                    self.crash(victim, time);
                    self.replace(victim);
                }
            }
            Disaster::ZoneAway => {
                victims.iter().for_each(|victim| self.crash(*victim, time));
                victims.iter().take(1).for_each(|victim| self.replace(*victim));
            }
            Disaster::Abandonment => self.abandon(&victims, time),
            _ => victims.into_iter().for_each(|victim| self.lose(victim)),
        }
        match disaster {
            Disaster::LaggingStore if self.one_in(2) => {
                for store in self.used_stores(datacenter).into_iter().skip(1) {
                    self.take_down(store, time);
                }
            }
            Disaster::SetBack => self.tamper(datacenter, None),
            Disaster::LostMount => self.tamper(datacenter, Some(time)),
            _ => {}
        }
    }

    fn abandon(&mut self, victims: &[usize], time: Duration) {
        let (loses_stores, is_partitioned) = (!self.one_in(3), self.one_in(3));
        for &victim in victims {
            self.replace(victim);
            if loses_stores {
                self.cut_from_stores(victim, time);
            }
            if is_partitioned {
                self.move_machine(victim, FAR, time);
            }
        }
        for agent in (0..self.agents.len()).filter(|_| is_partitioned) {
            let sides = *[NEAR, FAR, NEAR | FAR].choose(&mut self.rng).unwrap_or(&NEAR);
            self.move_agent(agent, sides, time);
        }
    }

    /// Destroys the machines that the platform has given up.
    pub(super) fn clear_away(&mut self, datacenter: usize) {
        for machine in self.machines_of(datacenter, |machine| !machine.is_listed) {
            self.destroy(machine);
        }
    }

    /// Ends all faults. Machines that were given up are destroyed or listed again, and those with wrong files are destroyed.
    pub(super) fn end_faults(&mut self) {
        self.record("the faults end");
        self.has_faults = false;
        for store in &mut self.stores {
            (store.down_until, store.slow_until, store.flaky_until) = Default::default();
        }
        for datacenter in 0..self.datacenters.len() {
            if self.layout.keeps_names || self.one_in(2) {
                self.clear_away(datacenter);
            }
            for position in self.machines_of(datacenter, |_| true) {
                let machine = &mut self.machines[position];
                (machine.is_listed, machine.without_stores_until) = (true, Time::ZERO);
                if machine.configured != self.datacenters[datacenter].configured {
                    self.destroy(position);
                }
            }
        }
    }
}
