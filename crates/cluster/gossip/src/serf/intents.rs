//! Serf's intents to join and to leave, which tell a leave from a failure. Their Lamport times order them.

use tokio::time::Instant;

use super::members::Liveness;
use super::message::{Accusation, Message};
use super::{Pool, Timer, witness_message};
use crate::handle::BROADCAST_TIMEOUT;
use crate::id::Id;
use crate::member::Status;
use crate::output::Output;
use crate::queue::Subject;

/// The number of pruned members that are remembered.
const PRUNED_REMEMBERED: usize = 512;

/// Phase of a graceful leave.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum LeavePhase {
    NotLeaving,
    /// The intent to leave is being broadcast. Without it, Serf takes the death for a failure.
    SpreadingIntent,
    /// This member's death is being broadcast.
    SpreadingLeft,
    Finished,
}

impl Pool {
    /// Handles an intent to join. One from an exchange isn't passed on.
    pub(super) fn handle_join_intent(
        &mut self,
        now: Instant,
        ltime: u64,
        name: &str,
        passes_on: bool,
    ) {
        let id = Id::of(name);
        if !witness_message(&mut self.clocks.members, ltime) {
            return;
        }
        let Some(entry) = self.members.get_mut(id).filter(|it| it.intent_time < ltime) else {
            return;
        };
        entry.intent_time = ltime;
        if entry.status == Status::Leaving {
            self.set_status(now, id, Status::Alive);
        }
        if passes_on {
            self.broadcast(Subject::Leave(id), &Message::Join { ltime, name });
        }
    }

    pub(super) fn handle_leave_intent(
        &mut self,
        now: Instant,
        ltime: u64,
        name: &str,
        prune: bool,
    ) {
        let id = Id::of(name);
        if !witness_message(&mut self.clocks.members, ltime)
            || self.entry(id).is_none_or(|it| ltime <= it.intent_time)
        {
            return;
        }
        let Some(entry) = self.members.get_mut(id) else {
            if self.leave_phase == LeavePhase::NotLeaving {
                self.announce_join();
            }
            return self.note_departure();
        };
        entry.intent_time = ltime;
        let is_down = entry.is_down();
        self.broadcast(Subject::Leave(id), &Message::Leave { ltime, name, prune });
        self.set_status(now, id, if is_down { Status::Left } else { Status::Leaving });
        if prune && is_down {
            self.pruned.truncate(PRUNED_REMEMBERED - 1);
            self.pruned.push_front(id);
            self.remove(id);
        }
    }

    /// Reports that another member has taken this one for dead or gone, unless it is leaving.
    pub(super) fn note_departure(&mut self) {
        if self.leave_phase == LeavePhase::NotLeaving {
            self.outputs.push(Output::RefutedDeparture);
        }
    }

    /// Takes the next Lamport time for an intent of this member.
    fn next_intent(&mut self) -> u64 {
        self.local.intent_time = self.clocks.members;
        self.clocks.members += 1;
        self.local.intent_time
    }

    pub(super) fn announce_join(&mut self) {
        let ltime = self.next_intent();
        self.queue.push(
            Subject::Leave(self.id),
            self.encode(&Message::Join { ltime, name: &self.config.name }),
        );
    }

    /// Says in another member's place that it leaves, and with `prune` that all may forget it.
    pub(crate) fn force_leave(&mut self, now: Instant, name: &str, prune: bool) {
        self.handle_leave_intent(now, self.clocks.members, name, prune);
    }

    /// Begins a graceful leave.
    pub(crate) fn leave(&mut self, now: Instant) {
        if self.leave_phase == LeavePhase::NotLeaving {
            self.advance_leave(now);
        }
    }

    /// Whether a graceful leave is in progress.
    pub(crate) const fn is_leaving(&self) -> bool {
        matches!(self.leave_phase, LeavePhase::SpreadingIntent | LeavePhase::SpreadingLeft)
    }

    pub(super) fn has_left(&self) -> bool {
        self.leave_phase == LeavePhase::Finished
    }

    pub(super) fn advance_leave(&mut self, now: Instant) {
        let name = self.config.name.clone();
        self.leave_phase = match self.leave_phase {
            LeavePhase::NotLeaving => {
                let ltime = self.next_intent();
                self.broadcast(
                    Subject::Leave(self.id),
                    &Message::Leave { ltime, name: &name, prune: false },
                );
                self.set_status(now, self.id, Status::Leaving);
                LeavePhase::SpreadingIntent
            }
            LeavePhase::SpreadingIntent => {
                self.local.liveness = Liveness::Left;
                let dead =
                    Accusation { name: &name, incarnation: self.local.incarnation, from: &name };
                self.broadcast(Subject::Member(self.id), &Message::Dead(dead));
                self.set_status(now, self.id, Status::Left);
                LeavePhase::SpreadingLeft
            }
            LeavePhase::SpreadingLeft | LeavePhase::Finished => LeavePhase::Finished,
        };
        if self.is_leaving() {
            self.timers.schedule_wall(now + BROADCAST_TIMEOUT, Timer::Leave(self.leave_phase));
        }
    }

    pub(super) fn leave_has_spread(&self) -> bool {
        let subject = if self.leave_phase == LeavePhase::SpreadingIntent {
            Subject::Leave
        } else {
            Subject::Member
        };
        self.is_alone() || !self.queue.contains(subject(self.id))
    }

    /// Returns to the pool after a finished leave. Only the join announces that, since gossip could overtake it and its filter.
    pub(super) fn return_to_pool(&mut self, now: Instant) {
        (self.leave_phase, self.local.liveness) = (LeavePhase::NotLeaving, Liveness::Alive);
        self.local.incarnation = self.local.incarnation.saturating_add(1);
        self.set_status(now, self.id, Status::Alive);
        self.start_probing(now);
    }
}
