//! Members that restart at another address before their failure at the former one is noticed.
//!
//! Two addresses with one name and one identity are a move if the former is silent, and a conflict otherwise, as after
//! copying a data directory. Each member checks that with a ping of its own, also the one that has moved.

use std::net::SocketAddr;

use tokio::time::Instant;

use super::Pool;
use super::members::Entry;
use super::message::Alive;
use super::tags::Record;
use crate::id::Id;

/// The statement that a member is alive at another address than the known one, while it is checked.
#[derive(Debug)]
pub(super) struct Move {
    record: Record,
    address: SocketAddr,
    incarnation: u32,
    /// The number of the ping.
    sequence: u32,
}

impl Move {
    fn alive(&self) -> Alive<'_> {
        self.record.alive(self.address, self.incarnation)
    }
}

impl Pool {
    /// Returns whether a statement has the identity of a known member. A member without one has none in common.
    pub(super) fn has_identity_of(&self, alive: &Alive<'_>, known: &Entry) -> bool {
        let Some(tag) = self.config.identity_tag else { return false };
        let identity = self.identity_of(known);
        identity.is_some() && Record::of(alive).0.profile.tags.get(tag) == identity
    }

    /// Returns the identity of a known member, if it has one.
    pub(super) fn identity_of<'a>(&self, known: &'a Entry) -> Option<&'a String> {
        known.record.profile.tags.get(self.config.identity_tag?).filter(|it| !it.is_empty())
    }

    /// Pings the address that a statement contradicts: the known one of another member, or the stated one of this member.
    pub(super) fn check_move(&mut self, now: Instant, id: Id, alive: &Alive<'_>) {
        let former = match self.members.get(id) {
            // Statements from before a move are still about.
            Some(known) if alive.incarnation <= known.incarnation => return,
            Some(known) => known.address,
            None => alive.address,
        };
        let sequence = match self.moves.get(&id) {
            Some(pending) if alive.incarnation <= pending.incarnation => return,
            Some(pending) => Some(pending.sequence),
            None => self.ping_former(now, id, alive.name, former),
        };
        let (address, incarnation) = (alive.address, alive.incarnation);
        let record = Record::of(alive).0;
        self.moves
            .extend(sequence.map(|sequence| (id, Move { record, address, incarnation, sequence })));
    }

    /// Handles the ack of that ping: both addresses run.
    pub(super) fn refuse_move(&mut self, now: Instant, id: Id, sequence: u32) {
        match self.take_move(id, Some(sequence)) {
            Some(claim) if id == self.id => self.handle_own_name_conflict(now, &claim.alive()),
            Some(claim) => self.handle_name_conflict(now, id, &claim.alive()),
            None => {}
        }
    }

    /// Handles the silence of the former address, for a ping or for good. Returns whether the member has moved.
    pub(super) fn complete_move(&mut self, now: Instant, id: Id, sequence: Option<u32>) -> bool {
        let Some(claim) = self.take_move(id, sequence) else { return false };
        if id == self.id {
            // Until the next claim, statements about the former address are echoes of this member's own.
            if !self.is_reclaim_scheduled {
                self.relocate(now, claim.address, claim.incarnation);
            }
            if claim.incarnation >= self.local.incarnation {
                self.announce(claim.incarnation);
            }
            // HashiCorp's agents accept the new address only after a failure at the former one, and datagrams get lost.
            self.schedule_reclaim(now);
            return true;
        }
        self.members.get(id).is_some_and(|it| claim.incarnation > it.incarnation)
            && self.accept_alive(now, id, &claim.alive(), true)
    }

    /// Takes the leave of an incarnation before a pending move as the silence of the former address.
    pub(super) fn complete_move_after_leave(&mut self, now: Instant, id: Id, incarnation: u32) {
        if self.moves.get(&id).is_some_and(|it| it.incarnation > incarnation) {
            self.complete_move(now, id, None);
        }
    }

    fn take_move(&mut self, id: Id, sequence: Option<u32>) -> Option<Move> {
        self.moves.get(&id).filter(|it| sequence.is_none_or(|number| number == it.sequence))?;
        self.moves.remove(&id)
    }
}
