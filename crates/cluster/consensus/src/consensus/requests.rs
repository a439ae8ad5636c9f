//! What callers ask of a leader: proposals and read barriers.

use bytes::Bytes;
use openraft::errors::{
    ClientWriteError, ForwardReason, ForwardToLeader, LinearizableReadError, RaftError,
};
use tokio::sync::oneshot;

use super::{BarrierError, Consensus, ProposeError};
use crate::machine::ApplyResponse;
use crate::metrics;
use crate::peer::Peer;
use crate::raft::network::to_peer;
use crate::raft::{Command, Types};

/// How often a proposal is retried while the leader's lease has expired. After that, another server has been elected or
/// there is no quorum.
const LEASE_RETRIES_MAX: usize = 16;

/// The largest command that can be proposed, in bytes.
pub const COMMAND_BYTES_MAX: usize = 4 << 20;

/// Outcome of a proposal that was committed and applied.
pub struct Proposed {
    /// Its index in the log.
    pub index: u64,
    /// The term in which it was written.
    pub term: u64,
    /// Response of the state machine.
    pub response: ApplyResponse,
}

impl std::fmt::Debug for Proposed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Proposed")
            .field("index", &self.index)
            .field("term", &self.term)
            .finish_non_exhaustive()
    }
}

impl Consensus {
    /// Proposes a command, and returns when it is committed and applied on this server.
    ///
    /// Dropping the future doesn't withdraw the command.
    pub async fn propose(&self, command: Bytes) -> Result<Proposed, ProposeError> {
        let member = &*self.member;
        if command.len() > COMMAND_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: command.len(), max: COMMAND_BYTES_MAX });
        }
        let permit = member.permits.acquire().await;
        if permit.is_err() || member.stop.is_stopped() {
            return Err(ProposeError::Stopped);
        }
        if member.health.is_blocked() {
            // The library would accept the command and never complete it.
            return Err(ProposeError::NotLeader { leader: None });
        }
        let started = tokio::time::Instant::now();
        metrics::APPLY.increment(1);
        let proposed = tokio::select! {
            biased;
            proposed = self.propose_unbounded(command) => proposed,
            () = member.health.blocked() => Err(ProposeError::OutcomeUnknown),
            () = self.out_of_space() => Err(ProposeError::OutcomeUnknown),
        };
        if proposed.is_ok() {
            metrics::record(&metrics::COMMIT, started);
        }
        proposed
    }

    async fn propose_unbounded(&self, command: Bytes) -> Result<Proposed, ProposeError> {
        let member = &*self.member;
        let mut retries = LEASE_RETRIES_MAX;
        loop {
            let error = match member.raft.client_write(Command(command.clone())).await {
                Ok(written) => {
                    return Ok(Proposed {
                        index: written.log_id.index,
                        term: written.log_id.leader_id.term,
                        response: written.data.0,
                    });
                }
                Err(error) => error,
            };
            match error {
                RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
                    // A leader whose lease has expired refuses before it writes anything. The next heartbeats decide
                    // whether it still leads.
                    if forward.reason == ForwardReason::LeaseExpired && retries > 0 {
                        retries -= 1;
                        tokio::time::sleep(member.config.heartbeat_interval).await;
                        continue;
                    }
                    return Err(ProposeError::NotLeader { leader: forwarded_leader(forward) });
                }
                RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
                    return Err(ProposeError::OutcomeUnknown);
                }
                RaftError::APIError(
                    ClientWriteError::ChangeMembershipError(_)
                    | ClientWriteError::PreconditionFailed(_),
                ) => return Err(ProposeError::NotLeader { leader: None }),
                // The entry may have been written before the stop.
                RaftError::Fatal(_) => return Err(ProposeError::OutcomeUnknown),
            }
        }
    }

    /// Returns when a quorum has confirmed that this server led after the call began, and all entries that were committed
    /// at that time are applied (ReadIndex, §6.4 of the Raft thesis). A read that follows sees every write that was
    /// acknowledged before the call. Concurrent callers share one round.
    pub async fn read_barrier(&self) -> Result<(), BarrierError> {
        metrics::VERIFY.increment(1);
        if self.member.health.is_blocked() {
            return Err(BarrierError::NotLeader { leader: None });
        }
        let (waiter, passed) = oneshot::channel();
        self.member.barriers.send(waiter).await.map_err(|_| BarrierError::Stopped)?;
        tokio::select! {
            biased;
            passed = passed => passed.unwrap_or(Err(BarrierError::Stopped)),
            () = self.member.health.blocked() => Err(BarrierError::NotLeader { leader: None }),
        }
    }
}

pub(crate) fn forwarded_leader(forward: ForwardToLeader<Types>) -> Option<Peer> {
    forward.leader_id.zip(forward.leader_node).map(|(id, node)| to_peer(id, &node))
}

pub(crate) fn barrier_error(error: RaftError<Types, LinearizableReadError<Types>>) -> BarrierError {
    match error {
        RaftError::APIError(LinearizableReadError::ForwardToLeader(forward)) => {
            BarrierError::NotLeader { leader: forwarded_leader(forward) }
        }
        RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)) => BarrierError::NoQuorum,
        RaftError::Fatal(_) => BarrierError::Stopped,
    }
}
