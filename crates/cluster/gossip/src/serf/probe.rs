//! The failure detector: probes of one member after another, with Lifeguard's local health score.
//!
//! Its timers are stretched while that score is above 0, and stop while the process is stalled.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::intents::LeavePhase;
use super::message::{Accusation, Message};
use super::state::SwimState;
use super::verdicts::PendingDeath;
use super::{Pool, Purpose, Timer};
use crate::config::Timing;
use crate::coordinate::Coordinate;
use crate::id::Id;
use crate::output::Output;
use crate::suspicion::probe_rate;

/// The most pings for other members and for callers that wait for an ack.
const PINGS_MAX: usize = 1024;

/// How long a caller's ping is remembered.
const CALLER_TIMEOUT: Duration = Duration::from_secs(10);

/// The state of the failure detector.
#[derive(Debug)]
pub(super) struct Prober {
    /// Local health score. Probes take this plus 1 times as long.
    pub(super) health: u32,
    is_running: bool,
    /// The members that remain in this round, the next one last.
    round: Vec<Id>,
    sequence: u32,
    probe: Option<Probe>,
    pings: BTreeMap<u32, Ping>,
}

/// The probe in progress.
#[derive(Debug)]
struct Probe {
    target: Id,
    incarnation: u32,
    sequence: u32,
    sent: Instant,
    is_answered: bool,
    /// Number of members that were asked for an indirect probe, and of their nacks.
    asked: u32,
    nacks: u32,
}

/// The reason for a ping outside of the round.
#[derive(Debug)]
enum Ping {
    /// Another member's request.
    Indirect { requester: SocketAddr, sequence: u32, wants_nack: bool },
    /// Another member's suspicion of this incarnation.
    Suspect(Id, u32),
    /// The statement that the member is dead.
    Dead(PendingDeath),
    /// The statement that the member has moved.
    Former(Id),
    /// A test of the UDP path. It raises no suspicion.
    Caller(oneshot::Sender<()>),
}

impl Prober {
    pub(super) const fn new(sequence: u32) -> Self {
        Self {
            health: 0,
            is_running: false,
            round: Vec::new(),
            sequence,
            probe: None,
            pings: BTreeMap::new(),
        }
    }

    pub(super) fn degrade(&mut self, by: u32, timing: &Timing) {
        self.health = self.health.saturating_add(by).min(timing.awareness_max.saturating_sub(1));
    }
}

impl Pool {
    /// Puts a new member at a random place in this round.
    pub(super) fn add_to_probes(&mut self, now: Instant, id: Id) {
        let round = &mut self.prober.round;
        // A member that keeps returning must not prolong the round for ever.
        if round.len() <= 2 * self.members.len() {
            round.push(id);
            let (last, place) = (round.len() - 1, self.rng.random_range(0..round.len()));
            round.swap(last, place);
        }
        self.start_probing(now);
    }

    pub(super) fn start_probing(&mut self, now: Instant) {
        if !std::mem::replace(&mut self.prober.is_running, true) {
            self.schedule_scaled(now, self.timing().probe_interval, Timer::Probe);
        }
    }

    /// Sets a timer after an interval of the failure detector, scaled by the pool's size and the local health score.
    fn schedule_scaled(&mut self, now: Instant, interval: Duration, timer: Timer) {
        let scaled = interval * (self.prober.health + 1) / probe_rate(&self.timing(), self.size());
        self.timers.schedule_run(self.timers.run_time(now) + scaled, timer);
    }

    pub(super) fn next_probe(&mut self, now: Instant) {
        self.finish_probe(now);
        self.prober.is_running = false;
        if self.is_alone() || self.leave_phase > LeavePhase::SpreadingIntent {
            return;
        }
        let (target, incarnation) = loop {
            let Some(id) = self.prober.round.pop() else {
                self.prober.round = self.members.active().to_vec();
                self.prober.round.shuffle(&mut self.rng);
                continue;
            };
            if let Some(entry) = self.members.get(id).filter(|it| !it.is_down()) {
                break (id, entry.incarnation);
            }
        };
        self.metrics.degraded_probe.increment((self.prober.health > 0).into());
        let sequence = self.send_ping(target);
        self.prober.probe = Some(Probe {
            target,
            incarnation,
            sequence,
            sent: now,
            is_answered: false,
            asked: 0,
            nacks: 0,
        });
        self.schedule_scaled(now, self.timing().probe_timeout, Timer::Ping(sequence));
        self.start_probing(now);
    }

    /// Ends a probe, and updates the local health score.
    fn finish_probe(&mut self, now: Instant) {
        let Some(probe) = self.prober.probe.take() else { return };
        if probe.is_answered {
            self.prober.health = self.prober.health.saturating_sub(1);
            return;
        }
        self.metrics.record_probe(now.saturating_duration_since(probe.sent));
        // Healthy members respond to an indirect probe in any case. If none does, the fault is probably this member's own.
        let blame = if probe.asked == 0 { 1 } else { 2 * (probe.asked - probe.nacks) };
        self.prober.degrade(blame, &self.config.timing);
        if self.members.get(probe.target).is_some_and(|it| it.incarnation == probe.incarnation) {
            self.accuse(now, probe.target, 0, Self::handle_suspect);
        }
    }

    /// Pings a member, and returns the number. A suspected one learns of the suspicion with it.
    fn send_ping(&mut self, id: Id) -> u32 {
        self.prober.sequence = self.prober.sequence.wrapping_add(1);
        let sequence = self.prober.sequence;
        let Some(entry) = self.members.get(id) else { return sequence };
        let (to, name) = (entry.address, entry.name());
        let ping = self.encode(&Message::Ping { sequence, name, source: Some(self.local.address) });
        if entry.state() == SwimState::Alive {
            self.send_with_updates(to, vec![ping]);
        } else {
            let suspect =
                Accusation { name, incarnation: entry.incarnation, from: &self.config.name };
            self.send_encoded(to, &[ping, self.encode(&Message::Suspect(suspect))]);
        }
        sequence
    }

    /// Probes a member that another one suspects, at once. The round would reach it too late to confirm the suspicion.
    pub(super) fn probe_suspect(&mut self, now: Instant, id: Id) {
        let (timing, others) = (self.timing(), u32::try_from(self.size()).unwrap_or(u32::MAX));
        if let Some(entry) = self
            .members
            .get(id)
            .filter(|_| self.rng.random_ratio((2 * timing.suspicion_factor).min(others), others))
        {
            let reason = Ping::Suspect(id, entry.incarnation);
            let sequence = self.send_ping(id);
            self.prober.pings.insert(sequence, reason);
            self.schedule_scaled(now, timing.probe_interval, Timer::Ping(sequence));
        }
    }

    /// Pings the subject of a verdict. Without an ack by `due` on the run clock, the verdict stands.
    pub(super) fn ping_dead(&mut self, verdict: PendingDeath, due: Instant) {
        let sequence = self.send_ping(verdict.member);
        self.prober.pings.insert(sequence, Ping::Dead(verdict));
        self.timers.schedule_run(due, Timer::Ping(sequence));
    }

    /// Pings an address that a member may have left, over UDP and TCP. Returns the number, unless too many pings wait.
    pub(super) fn ping_former(
        &mut self,
        now: Instant,
        id: Id,
        name: &str,
        to: SocketAddr,
    ) -> Option<u32> {
        // The address of a statement about this member is anyone's choice.
        if self.prober.pings.len() >= PINGS_MAX
            || (id == self.id && !self.unknown_replies.allows(now))
        {
            return None;
        }
        self.prober.sequence = self.prober.sequence.wrapping_add(1);
        let sequence = self.prober.sequence;
        let ping = || Message::Ping { sequence, name, source: Some(self.local.address) };
        let (datagram, request) = (ping(), ping().encode(&self.config.name));
        self.send(to, &[datagram]);
        self.request(to, request, false, Purpose::Ping);
        self.prober.pings.insert(sequence, Ping::Former(id));
        let due = self.timers.run_time(now) + self.timing().probe_timeout;
        self.timers.schedule_run(due, Timer::Ping(sequence));
        Some(sequence)
    }

    /// Pings a member for a caller, who gets a reply if it acks.
    pub(crate) fn ping(&mut self, now: Instant, id: Id, reply: oneshot::Sender<()>) {
        if self.members.get(id).is_some() && self.prober.pings.len() < PINGS_MAX {
            let sequence = self.send_ping(id);
            self.prober.pings.insert(sequence, Ping::Caller(reply));
            self.timers.schedule_wall(now + CALLER_TIMEOUT, Timer::Ping(sequence));
        }
    }

    pub(super) fn ping_timeout(&mut self, now: Instant, sequence: u32) {
        match self.prober.pings.remove(&sequence) {
            // The nack tells the requester that this member is healthy.
            Some(Ping::Indirect { requester, sequence, wants_nack: true }) => {
                self.send(requester, &[Message::Nack { sequence }])
            }
            Some(Ping::Suspect(id, incarnation)) => {
                if self.members.get(id).is_some_and(|it| {
                    (it.state(), it.incarnation) == (SwimState::Suspect, incarnation)
                }) {
                    self.accuse(now, id, 0, Self::handle_suspect);
                }
            }
            Some(Ping::Dead(verdict)) => self.publish_verdict(now, verdict),
            Some(Ping::Former(id)) => drop(self.complete_move(now, id, Some(sequence))),
            Some(Ping::Indirect { .. } | Ping::Caller(_)) => {}
            None => self.probe_indirectly(sequence),
        }
    }

    /// Asks others to repeat an unanswered probe, and repeats it over TCP, since only datagrams may get lost.
    fn probe_indirectly(&mut self, sequence: u32) {
        let probe =
            self.prober.probe.as_mut().filter(|it| it.sequence == sequence && !it.is_answered);
        let Some((entry, probe)) = probe.and_then(|it| Some((self.members.get(it.target)?, it)))
        else {
            return;
        };
        let helpers = self.members.random(
            self.config.timing.indirect_probes,
            Some(probe.target),
            &mut self.rng,
        );
        let helpers = Vec::from_iter(helpers.iter().map(|it| it.address));
        probe.asked = u32::try_from(helpers.len()).unwrap_or(u32::MAX);
        let (name, target, source) = (entry.name(), entry.address, Some(self.local.address));
        let request = self.encode(&Message::IndirectPing {
            sequence,
            name,
            wants_nack: true,
            target,
            source,
        });
        let ping = Message::Ping { sequence, name, source }.encode(&self.config.name);
        for helper in helpers {
            self.send_with_updates(helper, vec![request.clone()]);
        }
        self.request(target, ping, false, Purpose::Ping);
    }

    /// Returns the address of the member that has sent a datagram, if it is known. Its source address may be another interface's.
    fn known_sender(&self, from: SocketAddr, source: Option<SocketAddr>) -> Option<SocketAddr> {
        source.into_iter().chain([from]).find(|it| self.members.is_at(*it))
    }

    pub(super) fn handle_ping(
        &mut self,
        now: Instant,
        from: SocketAddr,
        sequence: u32,
        source: Option<SocketAddr>,
    ) {
        if let Some(sender) = self.known_sender(from, source) {
            let coordinate = self.coordinates.as_ref().map(|it| it.coordinate().clone());
            return self.send_with_updates(
                sender,
                vec![self.encode(&Message::Ack { sequence, coordinate })],
            );
        }
        // The address may be forged, so it gets no more than it has sent.
        self.send(from, &[Message::Ack { sequence, coordinate: None }]);
        self.meet_stranger(now, from);
    }

    pub(super) fn handle_indirect_ping(
        &mut self,
        now: Instant,
        (from, source): (SocketAddr, Option<SocketAddr>),
        target: (Id, SocketAddr),
        sequence: u32,
        wants_nack: bool,
    ) {
        let is_known = self.members.get(target.0).is_some_and(|it| it.address == target.1);
        let Some(requester) =
            self.known_sender(from, source).filter(|_| self.prober.pings.len() < PINGS_MAX)
        else {
            return;
        };
        if !is_known {
            return self.send(requester, &[Message::Nack { sequence }][..usize::from(wants_nack)]);
        }
        let own = self.send_ping(target.0);
        self.prober.pings.insert(own, Ping::Indirect { requester, sequence, wants_nack });
        // The nack must arrive before the requester's probe ends.
        let timing = self.timing();
        let remaining =
            timing.probe_timeout.min(timing.probe_interval.saturating_sub(timing.probe_timeout));
        let due = self.timers.run_time(now) + remaining * 4 / 5 / probe_rate(&timing, self.size());
        self.timers.schedule_run(due, Timer::Ping(own));
    }

    pub(super) fn handle_ack(
        &mut self,
        now: Instant,
        sequence: u32,
        coordinate: Option<Coordinate>,
    ) {
        match self.prober.pings.remove(&sequence) {
            Some(Ping::Indirect { requester, sequence, .. }) => {
                self.send(requester, &[Message::Ack { sequence, coordinate: None }])
            }
            Some(Ping::Former(id)) => self.refuse_move(now, id, sequence),
            Some(Ping::Caller(reply)) => drop(reply.send(())),
            Some(Ping::Dead(verdict)) => self.defer_verdict(now, verdict),
            Some(Ping::Suspect(id, incarnation)) => self.await_refutation(now, id, incarnation),
            None => {}
        }
        let Some(probe) =
            self.prober.probe.as_mut().filter(|it| it.sequence == sequence && !it.is_answered)
        else {
            return;
        };
        probe.is_answered = true;
        let (id, round_trip) = (probe.target, now.saturating_duration_since(probe.sent));
        let incarnation = probe.incarnation;
        self.metrics.record_probe(round_trip);
        self.await_refutation(now, id, incarnation);
        // Only a direct ack has a coordinate.
        let Some(((client, entry), coordinate)) =
            self.coordinates.as_mut().zip(self.members.get(id)).zip(coordinate)
        else {
            return;
        };
        let before = client.coordinate().clone();
        match client.update(entry.name(), &coordinate, round_trip) {
            Ok(after) => self.metrics.record_adjustment(before.distance(after)),
            Err(error) => tracing::debug!(%error, "ignored a round-trip time"),
        }
        self.outputs.push(Output::Coordinate(id, coordinate));
        self.publish_local_coordinate();
    }

    pub(super) fn handle_nack(&mut self, sequence: u32) {
        if let Some(probe) = self.prober.probe.as_mut().filter(|it| it.sequence == sequence) {
            probe.nacks = (probe.nacks + 1).min(probe.asked);
        }
    }
}
