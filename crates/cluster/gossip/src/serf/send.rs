//! Sends datagrams and requests, and spreads queued broadcasts.

use std::net::SocketAddr;

use bytes::Bytes;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use tokio::time::Instant;

use super::envelope::ROOM;
use super::message::Message;
use super::state::SwimState;
use super::{Pool, Purpose};
use crate::output::Output;
use crate::queue::Subject;
use crate::suspicion::log10_ceil;

/// The bytes of a message's length in a datagram.
const LENGTH_SIZE: usize = 2;

impl Pool {
    pub(super) fn encode(&self, message: &Message<'_>) -> Bytes {
        message.encode(&self.config.name).into()
    }

    pub(super) fn request(
        &mut self,
        to: SocketAddr,
        request: Vec<u8>,
        compresses: bool,
        purpose: Purpose,
    ) {
        let request = self.envelope.wrap_stream(request, compresses, &mut self.rng);
        self.outputs.push(Output::Exchange { to, request, purpose });
    }

    /// Sends messages, and as many queued broadcasts as fit.
    ///
    /// The receiver must be a known member at its known address, because each datagram counts as a transmission of the broadcasts in it.
    pub(super) fn send_with_updates(&mut self, to: SocketAddr, mut messages: Vec<Bytes>) {
        let limit = self.config.timing.retransmit_factor * log10_ceil(self.size());
        let room = ROOM.saturating_sub(messages.iter().map(|it| it.len() + LENGTH_SIZE).sum());
        self.queue.take(room, LENGTH_SIZE, limit, |message| messages.push(message.clone()));
        self.send_encoded(to, &messages);
    }

    pub(super) fn send(&mut self, to: SocketAddr, messages: &[Message<'_>]) {
        self.send_encoded(to, &Vec::from_iter(messages.iter().map(|it| self.encode(it))));
    }

    pub(super) fn send_encoded(&mut self, to: SocketAddr, messages: &[Bytes]) {
        if !messages.is_empty() {
            let bytes = self.envelope.wrap_datagram(messages, &mut self.rng);
            self.outputs.push(Output::Send { to, bytes });
        }
    }

    pub(super) fn broadcast(&mut self, subject: Subject, message: &Message<'_>) {
        let encoded = self.encode(message);
        if !matches!(subject, Subject::Member(_) | Subject::Suspicion(..)) {
            self.metrics.record_sent(encoded.len());
        }
        self.queue.push(subject, encoded);
    }

    /// Sends queued broadcasts to random members.
    pub(super) fn gossip(&mut self, now: Instant) {
        if now < self.notify_dead_until {
            self.notify_random_dead(now);
        }
        self.prompt_refutations();
        if self.queue.is_empty() {
            return;
        }
        let began = Instant::now();
        let chosen = self.members.random(self.config.timing.gossip_fan_out, None, &mut self.rng);
        for to in Vec::from_iter(chosen.iter().map(|it| it.address)) {
            self.send_with_updates(to, Vec::new());
        }
        self.metrics.record_gossip(began.elapsed());
    }

    /// Notifies a member that was declared dead recently. All members together send about as many notifications as the fan-out.
    fn notify_random_dead(&mut self, now: Instant) {
        let others = u32::try_from(self.size() - 1).unwrap_or(u32::MAX).max(1);
        let fan_out = u32::try_from(self.config.timing.gossip_fan_out).unwrap_or(u32::MAX);
        if self.rng.random_ratio(fan_out.min(others), others)
            && let Some(&id) = self.members.down().choose(&mut self.rng)
            && let Some(entry) = self.members.get(id)
            && entry.state() == SwimState::Dead
            && (!entry.is_gone() || now < entry.since + self.config.timing.gossip_to_dead)
        {
            self.notify_dead(now, id, entry.address);
        }
    }
}
