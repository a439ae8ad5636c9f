//! Makes HashiCorp's agents accept the new address of this member after a [move](super::moves).
//!
//! memberlist takes another address only for a member that has left, or has been dead for 30 s, and ignores the leave
//! of a dead one (`aliveNode` and `deadNode` in its `state.go`). So this member tells each of them in turn that it is
//! alive at the former address, that it has left, and that it is alive here. The first two statements have an
//! incarnation below the current one, which our agents are told first, so that they ignore both.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::Instant;

use super::intents::LeavePhase;
use super::message::{Accusation, Message};
use super::state::{State, SwimState};
use super::{Pool, Timer};
use crate::id::Id;
use crate::limits::is_plausible;
use crate::queue::Subject;

/// The number of members that are told at once, and the time until the next are.
const BATCH: usize = 256;
const BATCH_INTERVAL: Duration = Duration::from_millis(20);

/// After this time HashiCorp's agents accept another address of a failed member: 30 s, and as much for their detection.
const RECLAIMABLE_SECONDS: u64 = 60;

/// The statement that is being sent.
#[derive(Debug, Clone, Copy)]
enum Stage {
    Revive,
    Leave,
    Arrive,
}

/// The progress of the statements.
#[derive(Debug)]
pub(super) struct Relocation {
    former: SocketAddr,
    /// The incarnation that ends at the former address.
    incarnation: u32,
    stage: Stage,
    /// The members that have not been told in this stage.
    waiting: Vec<Id>,
}

impl Pool {
    /// Checks for a move if another member's state has this one as recently failed at another address.
    pub(super) fn find_former_address(&mut self, now: Instant, state: &State<'_>) {
        let former = state.nodes.iter().find(|it| {
            it.state == SwimState::Dead
                && it.alive.name == self.config.name
                && it.alive.address != self.local.address
                && it.age.is_none_or(|age| age < RECLAIMABLE_SECONDS)
        });
        if let Some(node) = former
            && self.members.has_hashicorp()
            && is_plausible(node.alive.incarnation, self.local.incarnation)
            && self.has_identity_of(&node.alive, &self.local)
        {
            self.check_move(now, self.id, &node.alive);
        }
    }

    /// Begins the statements about a silent address, at which the pool has known this incarnation.
    pub(super) fn relocate(&mut self, now: Instant, former: SocketAddr, known: u32) {
        if !self.members.has_hashicorp() || self.relocation.is_some() {
            return;
        }
        let incarnation = known.saturating_add(1);
        if self.local.incarnation <= incarnation {
            self.announce(incarnation);
        }
        let waiting = self.members_to_tell();
        self.relocation = Some(Relocation { former, incarnation, stage: Stage::Revive, waiting });
        self.continue_relocation(now);
    }

    fn members_to_tell(&self) -> Vec<Id> {
        self.members.iter().filter(|(_, it)| !it.is_gone()).map(|(id, _)| id).collect()
    }

    /// Tells the next members, and sets the timer for the rest.
    pub(super) fn continue_relocation(&mut self, now: Instant) {
        let is_staying = self.leave_phase == LeavePhase::NotLeaving;
        let Some(mut it) = self.relocation.take().filter(|_| is_staying) else { return };
        let here = self.encode(&Message::Alive(self.local.alive()));
        let (name, incarnation) = (self.local.name(), it.incarnation);
        let for_hashicorp = match it.stage {
            Stage::Revive => {
                self.encode(&Message::Alive(self.local.record.alive(it.former, incarnation)))
            }
            Stage::Leave => {
                self.encode(&Message::Dead(Accusation { name, incarnation, from: name }))
            }
            Stage::Arrive => here.clone(),
        };
        for id in it.waiting.split_off(it.waiting.len().saturating_sub(BATCH)) {
            if let Some(entry) = self.members.get(id) {
                let message = if entry.is_hashicorp() { &for_hashicorp } else { &here };
                self.send_encoded(entry.address, std::slice::from_ref(message));
            }
        }
        let mut delay = BATCH_INTERVAL;
        if it.waiting.is_empty() {
            // memberlist reorders the messages that wait, and our agents first ping the former address.
            (it.stage, delay) = match it.stage {
                Stage::Revive => (Stage::Leave, self.timing().probe_timeout * 2),
                Stage::Leave => (Stage::Arrive, self.config.timing.gossip_interval),
                Stage::Arrive => {
                    self.queue.push(Subject::Member(self.id), here);
                    return;
                }
            };
            it.waiting = self.members_to_tell();
        }
        self.relocation = Some(it);
        self.timers.schedule_wall(now + delay, Timer::Relocation);
    }
}
