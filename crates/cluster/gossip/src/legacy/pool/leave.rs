//! Graceful and forced leaves.

use std::time::Duration;

use tokio::time::Instant;

use super::{LeavePhase, Pool, TimerEvent};
use crate::legacy::identity::Id;
use crate::legacy::item::{Down, Item, Leave};
use crate::queue::Subject;

/// Timeout of each phase of a graceful leave.
const LEAVE_TIMEOUT: Duration = crate::handle::BROADCAST_TIMEOUT;

impl Pool {
    /// Begins a graceful leave.
    pub(crate) fn leave(&mut self, now: Instant) {
        if self.local.leave_phase != LeavePhase::NotLeaving {
            return;
        }
        self.local.leave_phase = LeavePhase::SpreadingIntent;
        self.change_record(|record| record.leaving = true);
        self.timers.schedule_wall(now + LEAVE_TIMEOUT, TimerEvent::Leave);
    }

    /// Whether a graceful leave is in progress.
    pub(crate) fn is_leaving(&self) -> bool {
        matches!(self.local.leave_phase, LeavePhase::SpreadingIntent | LeavePhase::SpreadingLeft)
    }

    pub(crate) fn has_left(&self) -> bool {
        self.local.leave_phase == LeavePhase::Finished
    }

    /// Forces another member to leave.
    pub(crate) fn force_leave(&mut self, now: Instant, name: &str) {
        let id = Id::of(name);
        let Some(entry) = self.entries.get(&id) else {
            return;
        };
        let time = self.clocks.member;
        let leave = Leave {
            id,
            generation: entry.record_generation,
            revision: entry.record.revision,
            time,
        };
        self.handle_leave(now, leave);
    }

    /// Begins the next phase of a graceful leave.
    pub(super) fn advance_leave(&mut self, now: Instant) {
        match self.local.leave_phase {
            LeavePhase::SpreadingIntent => {
                self.local.leave_phase = LeavePhase::SpreadingLeft;
                self.local.since = now;
                self.core_leave(now);
                let item = Item::Down(Down {
                    identity: self.local.identity,
                    incarnation: self.local.incarnation,
                    left: true,
                });
                self.broadcast(Subject::Member(self.local.identity.id), &item);
                self.publish_local();
                self.timers.schedule_wall(now + LEAVE_TIMEOUT, TimerEvent::Leave);
            }
            LeavePhase::SpreadingLeft => self.local.leave_phase = LeavePhase::Finished,
            LeavePhase::NotLeaving | LeavePhase::Finished => {}
        }
    }

    pub(super) fn leave_has_spread(&self) -> bool {
        self.active.is_empty() || !self.queue.contains(Subject::Member(self.local.identity.id))
    }
}
