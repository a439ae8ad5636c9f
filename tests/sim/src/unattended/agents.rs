//! The model of client agents, which tell empty servers what they have seen, at the rates of `formation::witness`.

use std::time::Duration;

use bootstrap::{Generation, Witness};

use super::world::{Machine, Sides, State, Time};

#[derive(Debug, Clone, Default)]
pub(super) struct Agent {
    pub(super) name: String,
    pub(super) datacenter: usize,
    pub(super) sides: Sides,
    /// When it returns to the near side.
    pub(super) away_until: Time,
    /// When it has last restarted, or changed its side.
    pub(super) disturbed_at: Option<Time>,
    pub(super) next_call: Time,
    /// The founded generation whose descendant it has joined, and the roots that it knows. Both are on its disk.
    pub(super) founding: Option<u32>,
    pub(super) root_count: usize,
    /// The generation in which it has last seen a leader, and when.
    pub(super) sighting: Option<(Generation, Time)>,
}

impl Agent {
    pub(super) fn reaches(&self, machine: &Machine) -> bool {
        self.datacenter == machine.datacenter && self.sides & machine.sides != 0
    }

    /// Looks for a leader in its own generation, or else in the newest. Returns whether there is one.
    fn watch_leader(&mut self, machines: &[Machine], now: Time) -> bool {
        let own = self.sighting.map(|(generation, _)| generation);
        let led = machines.iter().filter(|machine| machine.has_leader() && self.reaches(machine));
        let usable = led.filter_map(|machine| machine.disk.log.as_ref()).filter(|log| {
            self.founding.is_none_or(|founding| founding == log.settings.founding)
                && Some(log.settings.generation) >= own
        });
        let chosen = usable
            .max_by_key(|log| (Some(log.settings.generation) == own, log.settings.generation));
        let Some(log) = chosen else { return false };
        self.founding = Some(log.settings.founding);
        self.root_count = log.settings.root_count;
        self.sighting = Some((log.settings.generation, now));
        true
    }

    fn testify(&self, machines: &[Machine], now: Time) {
        for machine in machines.iter().filter(|machine| machine.is_listed) {
            let waiting = machine.running().filter(|process| !process.runs_raft);
            if let Some((_, participant)) = waiting.and_then(|process| process.listener.as_ref())
                && self.reaches(machine)
            {
                participant.hear(Witness {
                    node: self.name.clone(),
                    generation: self.sighting.map(|(generation, _)| generation),
                    root_count: self.root_count,
                    leader_ago: self.sighting.map(|(_, led_at)| now - led_at),
                });
            }
        }
    }
}

pub(super) fn step(state: &mut State, now: Time) {
    for agent in state.agents.iter_mut().filter(|agent| now >= agent.next_call) {
        let has_leader = agent.watch_leader(&state.machines, now);
        if agent.founding.is_some() {
            agent.testify(&state.machines, now);
        }
        let may_found = now < state.datacenters[agent.datacenter].founds_until;
        let seconds = match (may_found, has_leader) {
            (true, _) => 1,
            (false, false) => 5,
            (false, true) => 15,
        };
        agent.next_call = now + Duration::from_secs(seconds);
    }
}
