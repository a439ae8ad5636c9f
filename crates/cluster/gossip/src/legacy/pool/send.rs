//! Sends datagrams and requests, and spreads queued broadcasts.

use std::net::SocketAddr;

use rand::RngExt;
use tokio::time::Instant;

use super::entry::{Entry, Liveness};
use super::{Output, Pool, Purpose};
use crate::legacy::item::{Down, Item};
use crate::queue::Subject;
use crate::suspicion;

impl Pool {
    pub(super) fn request(&mut self, to: SocketAddr, request: &[u8], purpose: Purpose) {
        let request = self.envelope.wrap(request, &mut self.rng);
        self.outputs.push(Output::Exchange { to, request, purpose });
    }

    /// Sends sections, and piggybacks as many queued broadcasts as fit.
    ///
    /// The receiver must be a known member at its known address, because each datagram counts as a transmission
    /// of the broadcasts in it.
    pub(super) fn send_with_updates(&mut self, to: SocketAddr, mut sections: Vec<u8>) {
        let limit = self.timing.retransmit_factor * suspicion::log10_ceil(self.size());
        let room = self.envelope.payload_max();
        let room = room.saturating_sub(sections.len());
        self.queue.take(room, 0, limit, |section| sections.extend_from_slice(section));
        self.send_sections(to, &sections);
    }

    /// Sends sections without piggybacked broadcasts. It is for receivers that are unknown or probably down,
    /// for whom a transmission must not count.
    pub(super) fn send_sections(&mut self, to: SocketAddr, sections: &[u8]) {
        if !sections.is_empty() {
            let bytes = self.envelope.wrap(sections, &mut self.rng);
            self.outputs.push(Output::Send { to, bytes });
        }
    }

    pub(super) fn broadcast(&mut self, subject: Subject, item: &Item) {
        let section = item.encode();
        if matches!(subject, Subject::Leave(_) | Subject::User(..)) {
            self.metrics.record_sent(section.len());
        }
        self.queue.push(subject, section);
    }

    /// Sends queued broadcasts to random members.
    pub(super) fn gossip(&mut self, now: Instant) {
        if now < self.notify_down_until {
            self.notify_down_member(now);
        }
        if self.queue.is_empty() {
            return;
        }
        let began = Instant::now();
        // Suspected members are notified separately.
        for id in self.random_members(self.timing.gossip_fan_out, |entry| !entry.is_suspect()) {
            if let Some(entry) = self.entries.get(&id) {
                self.send_with_updates(entry.identity.address, Vec::new());
            }
        }
        self.metrics.record_gossip(began.elapsed());
    }

    /// Notifies a random member that was declared down recently, so that it can rejoin if it is alive.
    fn notify_down_member(&mut self, now: Instant) {
        // All members together send about as many notifications as the fan-out.
        let others = u32::try_from(self.active.len()).unwrap_or(u32::MAX).max(1);
        let fan_out = u32::try_from(self.timing.gossip_fan_out).unwrap_or(u32::MAX);
        if !self.rng.random_ratio(fan_out.min(others), others) || self.down.is_empty() {
            return;
        }
        let chosen = self.rng.random_range(0..self.down.len());
        let Some(entry) = self.entries.get(&self.down[chosen]) else {
            return;
        };
        if let Liveness::Down { since, left: false } = entry.liveness
            && now < since + self.timing.gossip_to_dead
        {
            let (to, item) = (entry.identity.address, self.state_item(entry));
            self.send_sections(to, &item.encode());
        }
    }

    /// Encodes this member's view of another member as an update.
    pub(super) fn state_item(&self, entry: &Entry) -> Item {
        if let Liveness::Down { left, .. } = entry.liveness {
            return Item::Down(Down {
                identity: entry.identity,
                incarnation: entry.incarnation,
                left,
            });
        }
        Item::Alive(entry.alive())
    }

    /// Sends this member's state to an address that may be forged, at a limited rate.
    pub(super) fn introduce_self(&mut self, now: Instant, to: SocketAddr) {
        if self.unknown_replies.allows(now) {
            self.send_sections(to, &Item::Alive(self.local_alive()).encode());
        }
    }
}
