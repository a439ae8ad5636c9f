//! Read barriers. Concurrent callers share a quorum round.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use openraft::ReadPolicy;
use tokio::sync::{mpsc, oneshot};

use crate::config::Config;
use crate::consensus::{BarrierError, barrier_error};
use crate::raft::Raft;
use crate::tasks::{Stop, Tasks};

/// Channel for the result of a read barrier.
pub(crate) type Waiter = oneshot::Sender<Result<(), BarrierError>>;

/// Maximum number of callers that share a round.
const ROUND_WAITERS_MAX: usize = 65_536;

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
            let round =
                tokio::time::timeout(timeout, raft.ensure_linearizable(ReadPolicy::ReadIndex));
            let outcome = tokio::select! {
                biased;
                () = stop.stopped() => Err(BarrierError::Stopped),
                passed = round => match passed {
                    Ok(Ok(_)) => Ok(()),
                    Ok(Err(error)) => Err(barrier_error(error)),
                    Err(_) => Err(BarrierError::NoQuorum),
                },
            };
            for waiter in waiters.drain(..) {
                // The caller may have stopped waiting.
                let _ = waiter.send(outcome.clone());
            }
        }
    });
    sender
}
