//! Integration of the SWIM core: its inputs and outputs, and the tracking of its probes.
//!
//! The core selects the members to probe and requests indirect probes. All its messages pass through here,
//! which yields round-trip times and the local health score. Its timers run on this crate's clocks: they are
//! stretched while the health score is above 0, and stop while the process is stalled. A suspicion by the core
//! is handled like one by any other member.

use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroUsize};
use std::time::Duration;

use foca::{Foca, Header, Message, NoCustomBroadcast, Notification, Runtime, State, Timer};
use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

use super::{Output, Pool, Purpose, TimerEvent, is_plausible};
use crate::config::Timing;
use crate::coordinate::Coordinate;
use crate::legacy::exchange::Request;
use crate::legacy::fields::Reader;
use crate::legacy::identity::{Codec, Id, Identity, decode_header, encode_header};
use crate::legacy::item::{Item, Suspect};
use crate::legacy::packet;
use crate::network::DATAGRAM_SIZE_MAX;
use crate::suspicion::probe_rate;

pub(super) type Core = Foca<Identity, Codec, ChaCha8Rng, NoCustomBroadcast>;

/// Maximum number of indirect probes in progress for other members. Further ones get no NACK.
const INDIRECT_PROBES_MAX: usize = 1024;

/// Collected outputs of the core.
#[derive(Debug, Default)]
pub(super) struct CoreOutput {
    messages: Vec<Header<Identity>>,
    timers: Vec<(Timer<Identity>, Duration)>,
    renewed: Option<Identity>,
}

/// The probe in progress.
#[derive(Debug)]
pub(super) struct Probe {
    target: Identity,
    number: u8,
    sent: Instant,
    is_answered: bool,
    /// Number of members that were asked for an indirect probe.
    asked: u32,
    /// Number of them that sent a NACK.
    nacks: u32,
}

/// An indirect probe made for another member.
#[derive(Debug)]
pub(super) struct IndirectProbe {
    requester: SocketAddr,
    target: Id,
    number: u8,
}

impl Runtime<Identity> for &mut CoreOutput {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        if let Notification::Rejoin(identity) = notification {
            self.renewed = Some(*identity);
        }
    }

    fn send_to(&mut self, _: Identity, data: &[u8]) {
        // Only the header is sent, since updates travel in sections of their own.
        if let Ok(header) = decode_header(&mut Reader::new(data)) {
            self.messages.push(header);
        }
    }

    fn submit_after(&mut self, event: Timer<Identity>, after: Duration) {
        self.timers.push((event, after));
    }
}

pub(super) fn core(identity: Identity, timing: &Timing, rng: ChaCha8Rng) -> Core {
    let config = foca::Config {
        probe_period: timing.probe_interval,
        probe_rtt: timing.probe_timeout,
        num_indirect_probes: NonZeroUsize::new(timing.indirect_probes).unwrap_or(NonZeroUsize::MIN),
        // Updates are spread by this crate's broadcast queue, and suspicions have timers of their own.
        max_transmissions: NonZeroU8::MIN,
        suspect_to_down_after: timing.probe_interval,
        remove_down_after: None,
        max_packet_size: NonZeroUsize::new(DATAGRAM_SIZE_MAX).unwrap_or(NonZeroUsize::MIN),
        notify_down_members: false,
        periodic_announce: None,
        periodic_announce_to_down_members: None,
        periodic_gossip: None,
    };
    Foca::new(identity, config, rng, Codec)
}

impl Pool {
    /// Passes a new state of a member to the core, this member included.
    pub(super) fn core_update(
        &mut self,
        now: Instant,
        identity: Identity,
        incarnation: u16,
        state: State,
    ) {
        let news = foca::Member::new(identity, incarnation, state);
        let done = self.core.apply_many(std::iter::once(news), false, &mut self.core_output);
        self.apply_core_output(now, done);
    }

    pub(super) fn core_timer(&mut self, now: Instant, timer: Timer<Identity>) {
        match &timer {
            Timer::ProbeRandomMember(_) => self.finish_probe(now),
            Timer::SendIndirectProbe { probed_id, .. } => self.probe_over_tcp(*probed_id),
            _ => {}
        }
        let done = self.core.handle_timer(timer, &mut self.core_output);
        self.apply_core_output(now, done);
    }

    pub(super) fn core_leave(&mut self, now: Instant) {
        let done = self.core.leave_cluster(&mut self.core_output);
        self.apply_core_output(now, done);
    }

    pub(super) fn core_forget(&mut self, identity: Identity) {
        let timer = Timer::RemoveDown(identity);
        if let Err(error) = self.core.handle_timer(timer, &mut self.core_output) {
            tracing::debug!(?error, "the SWIM core failed to remove a member");
        }
    }

    /// Renews this member's identity with a generation above the given one, and broadcasts it.
    pub(super) fn renew_identity(&mut self, now: Instant, generation: u32) {
        let own = self.local.identity.generation;
        if !is_plausible(generation, own) {
            return;
        }
        let Some(generation) = generation.max(own).checked_add(1) else {
            tracing::debug!("no generation is left for this member's name");
            return;
        };
        let identity = Identity { generation, ..self.local.identity };
        let done = self.core.change_identity(identity, &mut self.core_output);
        self.renewed(identity);
        self.apply_core_output(now, done);
    }

    fn renewed(&mut self, identity: Identity) {
        self.local.identity = identity;
        self.local.incarnation = 0;
        self.change_record(|_| {});
    }

    /// Carries out the core's outputs.
    fn apply_core_output(&mut self, now: Instant, done: Result<(), foca::Error>) {
        if let Err(error) = done {
            tracing::debug!(?error, "the SWIM core returned an error");
        }
        if let Some(identity) = self.core_output.renewed.take()
            && identity != self.local.identity
        {
            self.renewed(identity);
        }
        for header in std::mem::take(&mut self.core_output.messages) {
            self.track_sent(now, &header);
            self.send_core_message(&header, None);
        }
        for (timer, after) in std::mem::take(&mut self.core_output.timers) {
            self.core_timer_wanted(now, timer, after);
        }
    }

    fn core_timer_wanted(&mut self, now: Instant, timer: Timer<Identity>, after: Duration) {
        match timer {
            // The core submits this timer when its probe of a member failed.
            Timer::ChangeSuspectToDown { member_id, incarnation, .. } => {
                let suspect =
                    Suspect { identity: member_id, incarnation, from: self.local.identity.id };
                self.handle_suspect(now, suspect);
            }
            Timer::ProbeRandomMember(_) | Timer::SendIndirectProbe { .. } => {
                let at = self.timers.run_time(now) + self.scale_interval(after);
                self.timers.schedule_run(at, TimerEvent::Core(timer));
            }
            // Members are reaped by this crate's timers, and the core's periodic messages are disabled.
            Timer::RemoveDown(_)
            | Timer::PeriodicAnnounce(_)
            | Timer::PeriodicAnnounceDown(_)
            | Timer::PeriodicGossip(_) => {}
        }
    }

    /// Scales an interval of the failure detector by the pool's size and the local health score.
    fn scale_interval(&self, time: Duration) -> Duration {
        time * (self.health + 1) / probe_rate(&self.timing, self.size())
    }

    pub(super) fn send_core_message(
        &mut self,
        header: &Header<Identity>,
        coordinate: Option<&Coordinate>,
    ) {
        let mut sections = Vec::with_capacity(DATAGRAM_SIZE_MAX);
        packet::put_core(&encode_header(header), &mut sections);
        let own = match (&header.message, &self.coordinates) {
            (Message::Ack(_), Some(client)) => Some(client.coordinate()),
            _ => None,
        };
        if let Some(coordinate) = coordinate.or(own) {
            sections.extend_from_slice(&Item::Coordinate(coordinate.clone()).encode());
        }
        // A suspected member learns of the suspicion along with the probe.
        if let Some(entry) = self.entries.get(&header.dst.id)
            && entry.is_suspect()
        {
            let suspect = Suspect {
                identity: entry.identity,
                incarnation: entry.incarnation,
                from: self.local.identity.id,
            };
            sections.extend_from_slice(&Item::Suspect(suspect).encode());
            return self.send_sections(header.dst.address, &sections);
        }
        // Broadcasts are piggybacked only to known members at their known addresses.
        let is_known = self
            .entries
            .get(&header.dst.id)
            .is_some_and(|entry| entry.identity.address == header.dst.address);
        if is_known {
            self.send_with_updates(header.dst.address, sections);
        } else {
            self.send_sections(header.dst.address, &sections);
        }
    }

    /// Handles a message of another member's core.
    pub(super) fn core_message(
        &mut self,
        now: Instant,
        from: SocketAddr,
        header: Header<Identity>,
        coordinate: Option<Coordinate>,
    ) {
        let sender = header.src;
        if sender.id == self.local.identity.id {
            return;
        }
        let Some(entry) = self.entries.get(&sender.id) else {
            // An unknown member gets an ack, so that it doesn't suspect this one, and is asked to introduce
            // itself.
            if let Message::Ping(number) = header.message
                && header.dst == self.local.identity
            {
                self.send_ack(&header, from, number);
            }
            self.send_sections(from, &Item::WhoAreYou.encode());
            return;
        };
        if sender != entry.identity {
            let is_successor = sender.is_newer_than(&entry.identity)
                && is_plausible(sender.generation, entry.identity.generation)
                && (sender.address == entry.identity.address || entry.has_released_name());
            if !is_successor {
                // An outdated identity, or another member with the same name.
                return self.send_state(now, sender.id, from);
            }
            self.mark_alive(now, sender, header.src_incarnation);
            self.send_sections(from, &Item::WhoAreYou.encode());
        } else if entry.liveness.is_down() {
            // The member is alive but was declared down in this generation, so it must begin a new one.
            return self.send_state(now, sender.id, from);
        } else {
            self.mark_alive(now, sender, header.src_incarnation);
        }
        if header.dst != self.local.identity {
            // The sender knows only an earlier generation of this member.
            return self.introduce_self(now, from);
        }
        self.track_received(now, &header, coordinate);
        // Messages for a third member go only to its known address, not to any address in a packet.
        if let Message::PingReq { target, .. } | Message::IndirectAck { target, .. } =
            &header.message
            && self
                .entries
                .get(&target.id)
                .is_none_or(|entry| entry.identity.address != target.address)
        {
            return;
        }
        self.core_receive(now, &header);
    }

    /// Probes a member that another one suspects, at once.
    ///
    /// The core probes members one after another, so it would reach this one too late to confirm the suspicion.
    pub(super) fn probe_suspect(&mut self, now: Instant, suspect: Identity) {
        let wanted = 2 * self.timing.suspicion_factor;
        let others = u32::try_from(self.size()).unwrap_or(u32::MAX);
        if !self.rng.random_ratio(wanted.min(others), others) {
            return;
        }
        self.last_suspect_probe = self.last_suspect_probe.wrapping_add(1);
        let number = self.last_suspect_probe;
        self.suspect_probes.insert(suspect.id, (suspect, number));
        let ping = Header {
            src: self.local.identity,
            src_incarnation: self.local.incarnation,
            dst: suspect,
            message: Message::Ping(number),
        };
        self.send_core_message(&ping, None);
        let due = self.timers.run_time(now) + self.scale_interval(self.timing.probe_interval);
        self.timers.schedule_run(due, TimerEvent::SuspectProbe(suspect, number));
    }

    pub(super) fn suspect_probe_timeout(&mut self, now: Instant, suspect: Identity, number: u8) {
        if self.suspect_probes.get(&suspect.id) != Some(&(suspect, number)) {
            return;
        }
        self.suspect_probes.remove(&suspect.id);
        if let Some(entry) = self.entries.get(&suspect.id)
            && entry.identity == suspect
            && entry.is_suspect()
        {
            let suspect = Suspect {
                identity: suspect,
                incarnation: entry.incarnation,
                from: self.local.identity.id,
            };
            self.handle_suspect(now, suspect);
        }
    }

    fn core_receive(&mut self, now: Instant, header: &Header<Identity>) {
        let done = self.core.handle_data(&encode_header(header), &mut self.core_output);
        self.apply_core_output(now, done);
    }

    /// Sends an ack to an unknown member, to the source address and with no more bytes than the ping had.
    fn send_ack(&mut self, ping: &Header<Identity>, to: SocketAddr, number: u8) {
        let ack = Header {
            src: self.local.identity,
            src_incarnation: self.local.incarnation,
            dst: ping.src,
            message: Message::Ack(number),
        };
        let mut sections = Vec::with_capacity(64);
        packet::put_core(&encode_header(&ack), &mut sections);
        self.send_sections(to, &sections);
    }

    /// Tracks a message that the core sends.
    fn track_sent(&mut self, now: Instant, header: &Header<Identity>) {
        match &header.message {
            Message::Ping(number) => {
                if self.health > 0 {
                    self.metrics.degraded_probe.increment(1);
                }
                self.probe = Some(Probe {
                    target: header.dst,
                    number: *number,
                    sent: now,
                    is_answered: false,
                    asked: 0,
                    nacks: 0,
                });
            }
            Message::PingReq { .. } => {
                if let Some(probe) = &mut self.probe {
                    probe.asked += 1;
                }
            }
            Message::ForwardedAck { origin, probe_number } => {
                // The target of an indirect probe has responded.
                self.indirect_probes
                    .retain(|_, relay| (relay.target, relay.number) != (origin.id, *probe_number));
            }
            _ => {}
        }
    }

    /// Tracks a message that the core receives.
    fn track_received(
        &mut self,
        now: Instant,
        header: &Header<Identity>,
        coordinate: Option<Coordinate>,
    ) {
        match &header.message {
            Message::Ack(number) => {
                self.complete_pings(header.src.id);
                if self.suspect_probes.get(&header.src.id) == Some(&(header.src, *number)) {
                    self.suspect_probes.remove(&header.src.id);
                }
                let Some(probe) = &mut self.probe else {
                    return;
                };
                if probe.target != header.src || probe.number != *number || probe.is_answered {
                    return;
                }
                probe.is_answered = true;
                let round_trip = now.saturating_duration_since(probe.sent);
                self.metrics.record_probe(round_trip);
                if let Some(coordinate) = coordinate {
                    self.update_coordinate(header.src.id, coordinate, round_trip);
                }
            }
            Message::ForwardedAck { origin, probe_number } => {
                self.mark_answered(now, *origin, *probe_number)
            }
            Message::PingReq { target, probe_number } => {
                if self.indirect_probes.len() >= INDIRECT_PROBES_MAX {
                    return;
                }
                self.indirect_probe_count += 1;
                let relay = IndirectProbe {
                    requester: header.src.address,
                    target: target.id,
                    number: *probe_number,
                };
                self.indirect_probes.insert(self.indirect_probe_count, relay);
                let delay = self.scale_interval(self.timing.probe_timeout) * 4 / 5;
                let due = self.timers.run_time(now) + delay;
                self.timers.schedule_run(due, TimerEvent::Nack(self.indirect_probe_count));
            }
            _ => {}
        }
    }

    fn mark_answered(&mut self, now: Instant, target: Identity, number: u8) {
        if let Some(probe) = &mut self.probe
            && probe.target == target
            && probe.number == number
            && !probe.is_answered
        {
            self.metrics.record_probe(now.saturating_duration_since(probe.sent));
            probe.is_answered = true;
        }
    }

    /// Handles the timeout of an indirect probe. The NACK tells the requester that this member is healthy.
    pub(super) fn nack_due(&mut self, relay: u64) {
        if let Some(relay) = self.indirect_probes.remove(&relay) {
            let nack = Item::Nack { number: relay.number, target: relay.target };
            self.send_with_updates(relay.requester, nack.encode().to_vec());
        }
    }

    pub(super) fn handle_nack(&mut self, number: u8, target: Id) {
        if let Some(probe) = &mut self.probe
            && (probe.target.id, probe.number) == (target, number)
        {
            probe.nacks = (probe.nacks + 1).min(probe.asked);
        }
    }

    /// Ends a probe and updates the local health score.
    fn finish_probe(&mut self, now: Instant) {
        let Some(probe) = self.probe.take() else {
            return;
        };
        if probe.is_answered {
            self.health = self.health.saturating_sub(1);
            return;
        }
        self.metrics.record_probe(now.saturating_duration_since(probe.sent));
        // Healthy members respond to an indirect probe in any case. If none does, the fault is probably this
        // member's own.
        if probe.asked == 0 {
            self.degrade_health(1);
        } else {
            self.degrade_health(2 * (probe.asked - probe.nacks));
        }
    }

    pub(super) fn degrade_health(&mut self, by: u32) {
        let worst = self.timing.awareness_max.saturating_sub(1);
        self.health = self.health.saturating_add(by).min(worst);
    }

    /// Repeats an unanswered probe over TCP, since only datagrams may get lost.
    fn probe_over_tcp(&mut self, target: Identity) {
        let number = match &self.probe {
            Some(probe) if probe.target == target && !probe.is_answered => probe.number,
            _ => return,
        };
        let purpose = Purpose::Ping { target, number };
        self.request(target.address, &Request::Ping.encode(), purpose);
    }

    /// Handles the response to a probe over TCP. The core doesn't know connections, so it gets an ordinary ack.
    pub(super) fn tcp_probe_answered(&mut self, now: Instant, target: Identity, number: u8) {
        let Some(entry) = self.entries.get(&target.id) else {
            return;
        };
        let is_pending = self.probe.as_ref().is_some_and(|probe| {
            probe.target == target && probe.number == number && !probe.is_answered
        });
        if !is_pending || entry.identity != target || entry.liveness.is_down() {
            return;
        }
        tracing::debug!(
            name = entry.record.name,
            "a member responds over TCP but not over UDP; check that its firewall allows both"
        );
        let header = Header {
            src: target,
            src_incarnation: entry.incarnation,
            dst: self.local.identity,
            message: Message::Ack(number),
        };
        self.mark_answered(now, target, number);
        self.core_receive(now, &header);
    }

    fn update_coordinate(&mut self, id: Id, coordinate: Coordinate, round_trip: Duration) {
        let (Some(client), Some(entry)) = (&mut self.coordinates, self.entries.get_mut(&id)) else {
            return;
        };
        let before = client.coordinate().clone();
        match client.update(&entry.record.name, &coordinate, round_trip) {
            Ok(after) => self.metrics.record_adjustment(before.distance(after)),
            Err(error) => tracing::debug!(%error, "ignored a round-trip time"),
        }
        entry.coordinate = Some(coordinate.clone());
        self.outputs.push(Output::PublishCoordinate(id, coordinate));
        self.publish_local_coordinate();
    }
}
