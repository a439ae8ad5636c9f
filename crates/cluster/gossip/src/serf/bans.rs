//! Keeps banned members out of the table.

use std::sync::Arc;

use tokio::time::Instant;

use super::Pool;
use super::members::{Entry, Liveness};
use super::message::Alive;
use super::tags::Record;
use crate::bans::{BanStatus, Bans};
use crate::id::Id;
use crate::member::Status;

impl Pool {
    /// Replaces the bans, and applies them to the known members. A member that withdraws bans all others.
    pub(crate) fn set_bans(&mut self, now: Instant, bans: &Arc<Bans>, withdraws: bool) {
        if (&self.bans, self.is_withdrawn) == (bans, withdraws) {
            return;
        }
        (self.bans, self.is_withdrawn) = (Arc::clone(bans), withdraws);
        let standings = self.members.iter().map(|(id, it)| (id, self.standing(&it.record)));
        for (id, standing) in Vec::from_iter(standings) {
            match standing {
                BanStatus::Banned => self.remove(id),
                BanStatus::Superseded => self.fail_locally(now, id),
                BanStatus::Unaffected | BanStatus::Successor => {}
            }
        }
        // A member whose ban has ended doesn't announce itself again.
        self.schedule_early_sync(now);
    }

    /// Lists a member as failed without a statement. Probes never would while it runs, since it acks them.
    fn fail_locally(&mut self, now: Instant, id: Id) {
        if self.members.get(id).is_some_and(|it| !it.is_gone())
            && let Some(entry) = self.take_member(id)
        {
            self.members.insert(id, Entry { liveness: Liveness::Dead, ..entry });
            self.set_status(now, id, Status::Failed);
        }
    }

    pub(crate) const fn is_withdrawn(&self) -> bool {
        self.is_withdrawn
    }

    /// Returns whether some members that the others still gossip to may be banned here.
    pub(crate) fn has_bans(&self) -> bool {
        !self.bans.is_empty()
    }

    pub(super) fn standing(&self, record: &Record) -> BanStatus {
        if self.is_withdrawn {
            return BanStatus::Banned;
        }
        self.bans.standing(&record.profile.name, &record.profile.tags)
    }

    pub(super) fn is_refused(&self, record: &Record) -> bool {
        matches!(self.standing(record), BanStatus::Banned | BanStatus::Superseded)
    }

    /// Returns whether a statement is that of a known member's successor.
    pub(super) fn succeeds(&self, alive: &Alive<'_>, known: &Entry) -> bool {
        self.has_bans()
            && alive.incarnation > known.incarnation
            && self.standing(&known.record) != BanStatus::Successor
            && self.standing(&Record::of(alive).0) == BanStatus::Successor
    }
}
