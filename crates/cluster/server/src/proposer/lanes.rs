//! Admits writes to Raft by lane and source.
//!
//! The log is first in, first out, so a write can overtake only those that are not proposed yet. The cost of the proposed
//! writes is therefore bounded by a window. A lane may propose while it and the higher lanes leave room in the window, so
//! it never waits here for a lower one. It may always fill its own reserve, so it is never starved.
//!
//! The queues hold running requests, which the HTTP and RPC listeners bound. They need no timeout: they advance whenever
//! a proposal ends, and all proposals end when the leadership does.

mod accounts;
mod queue;
#[cfg(test)]
mod tests;

use std::time::Duration;

use locks::{Mutex, MutexGuard};
use model::history::HistoryOp;
use model::{Command, Error, Lane, LaneUsage};
use state::View;
use tokio::sync::oneshot;
use tokio::time::Instant;

use self::accounts::{Accounts, Writer};
use self::queue::FairQueue;
use super::stamp::Author;
use crate::metrics;

/// What a log entry and each of its operations cost in addition to their size, in bytes.
const ENTRY_COST: u64 = 1536;
const OPERATION_COST: u64 = 512;

/// The window while no sessions are written: large batches for slow disks and networks.
const WIDE_WINDOW: u64 = 4 << 20;

/// The window for [`NARROW_FOR`] after a write in the lane of sessions.
const NARROW_WINDOW: u64 = 256 << 10;
const NARROW_FOR: Duration = Duration::from_secs(10);

/// The cost that a lane may have in flight when higher lanes fill the window.
const RESERVE: u64 = 128 << 10;

/// How a command is scheduled, and on whose behalf.
pub(crate) struct Claim {
    lane: Lane,
    writer: Writer,
    operations: u64,
    /// The budget that applies, in writes per second; 0 for none.
    limit: u64,
    author: Author,
}

impl Claim {
    /// Returns the claim of a command of the current [`Source`].
    pub(crate) fn of_client(command: &Command, view: &View, author: Author) -> Self {
        let lane = command.lane();
        // An operator may need a token to change a budget. The leader paces the others itself.
        let is_exempt = matches!(
            command,
            Command::Acl(_)
                | Command::AclSet(_)
                | Command::AclDelete(_)
                | Command::Coordinates(_)
                | Command::KvReplication(_)
        );
        let operations = match command {
            Command::Txn(ops) => ops.len(),
            Command::CatalogTxn(ops) => ops.len(),
            Command::History(op) => match &**op {
                HistoryOp::Revert(revert) => revert.rows.len(),
                HistoryOp::Configure(_)
                | HistoryOp::Purge(_)
                | HistoryOp::Recover(_)
                | HistoryOp::UndoRestore(_)
                | HistoryOp::ForgetRestores(_)
                | HistoryOp::ForgetRestore(_)
                | HistoryOp::SetBackup(_)
                | HistoryOp::Exported(_)
                | HistoryOp::Acknowledge(_) => 1,
            },
            _ => 1,
        };
        Self {
            lane,
            writer: rpc::current_source().map_or(Writer::Leader, Writer::Client),
            operations: operations.max(1) as u64,
            limit: if is_exempt { 0 } else { view.lane_limit(lane) },
            author,
        }
    }

    /// Returns the claim of a command of the leader's duties. Only copies of keys are bulk.
    pub(crate) fn of_duty(command: &Command, author: Author) -> Self {
        let is_bulk = matches!(command, Command::KvReplication(_));
        let lane = if is_bulk { Lane::Keys } else { Lane::Consensus };
        Self { lane, writer: Writer::Leader, operations: 1, limit: 0, author }
    }

    pub(crate) fn exempt_from_budget(&mut self) {
        self.limit = 0;
    }

    pub(crate) fn author(&self) -> &Author {
        &self.author
    }

    pub(crate) fn lane(&self) -> Lane {
        self.lane
    }
}

/// The lanes of a server.
#[derive(Default)]
pub(crate) struct Lanes(Mutex<State>);

#[derive(Default)]
struct State {
    lanes: [LaneState; Lane::ALL.len()],
    narrow_until: Option<Instant>,
}

#[derive(Default)]
struct LaneState {
    accounts: Accounts,
    queue: FairQueue,
    /// The number of proposed writes, and their cost.
    in_flight: u64,
    cost: u64,
}

impl LaneState {
    fn start(&mut self, cost: u64) {
        self.in_flight += 1;
        self.cost += cost;
    }
}

impl State {
    fn has_room(&self, lane: Lane) -> bool {
        let window = if self.narrow_until.is_some() { NARROW_WINDOW } else { WIDE_WINDOW };
        lane == Lane::Consensus
            || self.lanes[lane as usize].cost < RESERVE
            || self.lanes[..=lane as usize].iter().map(|it| it.cost).sum::<u64>() < window
    }

    /// Wakes the queued writes for which there is room.
    fn dispatch(&mut self) {
        for lane in Lane::ALL {
            while !self.lanes[lane as usize].queue.is_empty()
                && self.has_room(lane)
                && let Some((cost, wake)) = self.lanes[lane as usize].queue.pop()
            {
                // The slot's `drop` ends the write, also if its request was cancelled meanwhile.
                let _ = wake.send(());
                self.lanes[lane as usize].start(cost);
            }
        }
    }
}

impl Lanes {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }

    /// Charges a write of `size` bytes to its budget and queues it. It may be proposed after [`LaneSlot::ready`].
    pub(crate) fn enter(&self, claim: &Claim, size: usize) -> Result<LaneSlot<'_>, Error> {
        let (lane, now, size) = (claim.lane, Instant::now(), size as u64);
        let cost = ENTRY_COST + claim.operations * OPERATION_COST + size;
        let mut state = self.lock();
        if let Err(seconds) = state.lanes[lane as usize].accounts.charge(claim, size, now) {
            metrics::LANES[lane as usize].refused.increment(1);
            metrics::LANES[lane as usize].exceeded.increment(1);
            return Err(Error::over_budget(lane, claim.limit, seconds));
        }
        metrics::LANES[lane as usize].writes.increment(claim.operations);
        state.narrow_until.take_if(|until| *until <= now);
        if lane == Lane::Sessions {
            state.narrow_until = Some(now + NARROW_FOR);
        }
        let has_room = state.has_room(lane);
        let own = &mut state.lanes[lane as usize];
        let queued = if has_room && own.queue.is_empty() {
            own.start(cost);
            None
        } else {
            let (wake, woken) = oneshot::channel();
            let ticket = own.queue.push(&claim.writer, cost, wake);
            Some(Box::new(Queued { writer: claim.writer.clone(), ticket, woken, since: now }))
        };
        Ok(LaneSlot { lanes: self, lane, cost, queued })
    }

    /// Returns the budget and the load of each lane.
    pub(crate) fn usage(&self, view: &View) -> Vec<LaneUsage> {
        let (mut state, now) = (self.lock(), Instant::now());
        let usage = |lane| {
            let LaneState { accounts, queue, in_flight, .. } = &mut state.lanes[lane as usize];
            accounts.advance(now);
            LaneUsage {
                lane,
                limit: view.lane_limit(lane),
                rate: accounts.rate(),
                writes: accounts.writes,
                refused: accounts.refused,
                in_flight: *in_flight,
                waiting: queue.len() as u64,
                sources: accounts.heaviest(|writer| queue.len_of(writer) as u64),
            }
        };
        Lane::ALL.map(usage).into()
    }
}

/// A write's place in the queue, and then in the window, until it is dropped.
pub(crate) struct LaneSlot<'a> {
    lanes: &'a Lanes,
    lane: Lane,
    cost: u64,
    queued: Option<Box<Queued>>,
}

struct Queued {
    writer: Writer,
    ticket: u64,
    woken: oneshot::Receiver<()>,
    since: Instant,
}

impl LaneSlot<'_> {
    pub(crate) fn is_queued(&self) -> bool {
        self.queued.is_some()
    }

    /// Waits until the write may be proposed.
    pub(crate) async fn ready(&mut self) {
        if let Some(queued) = &mut self.queued {
            // The queue keeps the sender until it wakes the write.
            let _ = (&mut queued.woken).await;
            metrics::record(&metrics::LANES[self.lane as usize].wait, queued.since);
            self.queued = None;
        }
    }
}

impl Drop for LaneSlot<'_> {
    fn drop(&mut self) {
        let mut state = self.lanes.lock();
        let lane = &mut state.lanes[self.lane as usize];
        if self.queued.as_ref().is_some_and(|it| lane.queue.cancel(&it.writer, it.ticket)) {
            return;
        }
        lane.in_flight -= 1;
        lane.cost -= self.cost;
        state.dispatch();
    }
}
