//! Read barriers. Concurrent callers share a quorum round.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, timeout_at};

use crate::config::Config;
use crate::consensus::{BarrierError, barrier_error};
use crate::raft::Raft;
use crate::raft::watch::Published;
use crate::tasks::{Stop, Tasks};

/// Channel for the result of a read barrier.
pub(crate) type Waiter = oneshot::Sender<Result<(), BarrierError>>;

/// Maximum number of callers that share a round.
const ROUND_WAITERS_MAX: usize = 65_536;

/// Additional time for the state machine to apply committed entries. One entry, such as the deletion of a large tree, may
/// take longer than an election timeout.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts the task that runs the rounds, one at a time, while there are callers.
///
/// A caller that arrives during a round waits for the next one, since the quorum may have responded before the call.
pub(crate) fn spawn(
    raft: &Raft,
    config: &Config,
    tasks: &Tasks,
    stop: Stop,
    capacity: usize,
    rounds: Arc<AtomicU64>,
) -> mpsc::Sender<Waiter> {
    let (sender, mut receiver) = mpsc::channel::<Waiter>(capacity);
    let raft = raft.clone();
    // After this time either another leader has been elected or there is no quorum.
    let timeout = config.election_timeout_max;
    tasks.spawn(async move {
        let mut waiters = Vec::new();
        loop {
            tokio::select! {
                biased;
                () = stop.stopped() => break,
                count = receiver.recv_many(&mut waiters, ROUND_WAITERS_MAX) => {
                    if count == 0 {
                        break;
                    }
                }
            }
            rounds.fetch_add(1, Ordering::Relaxed);
            let outcome = tokio::select! {
                biased;
                () = stop.stopped() => Err(BarrierError::Stopped),
                passed = round(&raft, Instant::now() + timeout) => passed,
            };
            for waiter in waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiter.send(outcome.clone());
            }
        }
    });
    sender
}

/// Confirms the leadership with a quorum before the deadline, and waits until the read index is applied.
async fn round(raft: &Raft, deadline: Instant) -> Result<(), BarrierError> {
    let confirmed = timeout_at(deadline, raft.get_read_linearizer(ReadPolicy::ReadIndex)).await;
    let linearizer = confirmed.map_err(|_| BarrierError::NoQuorum)?.map_err(barrier_error)?;
    let read_index = linearizer.read_log_id().index();
    let mut applied = pin!(linearizer.await_ready(raft));
    let mut outcome = timeout_at(deadline, applied.as_mut()).await;
    // The read index of a new leader is its first entry, which may never be committed.
    if outcome.is_err() && is_committed(raft, read_index) {
        outcome = timeout_at(deadline + APPLY_TIMEOUT, applied).await;
    }
    outcome.map_err(|_| BarrierError::NoQuorum)?.map(drop).map_err(|_| BarrierError::Stopped)
}

fn is_committed(raft: &Raft, index: u64) -> bool {
    raft.latest().cluster_committed.is_some_and(|id| id.index >= index)
}
