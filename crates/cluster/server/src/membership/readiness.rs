//! Whether a server counts towards the quorum or stands by for it, so that another one may be stopped.

use std::time::Duration;

use gossip::Status;

use super::votes::quota::{self, Prospect};
use crate::generation::Generations;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;

/// How long ago a server that has caught up had all that its leader had committed. Under load it is always a little behind.
const STATE_AGE_MAX: Duration = Duration::from_secs(5);

/// Why a server is not ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[allow(missing_docs, reason = "the texts say it")]
pub enum NotReady {
    #[error("this server is leaving the cluster")]
    Leaving,
    #[error("this server knows no leader")]
    NoLeader,
    #[error("this server has not caught up with the leader")]
    Behind,
    #[error("this server's disk does not complete its writes")]
    DiskHangs,
    #[error("this server's files have vanished, and it cannot write them again")]
    LostFiles,
    #[error("this server has no vote")]
    NoVote,
    #[error("this server's data is being repaired")]
    Repairing,
}

/// Succeeds if this server has caught up, and votes or stands by. It asks no other server.
pub(crate) fn check(
    local: &LocalServer,
    leadership: &LeaderTracker,
    generations: &Generations,
) -> Result<(), NotReady> {
    // This comes before the status: the log of a server that is behind may list it as a voter long after its removal.
    let is_current = if leadership.is_elected() {
        leadership.leads()
    } else {
        local.has_state() && local.consensus.state_age().is_some_and(|age| age <= STATE_AGE_MAX)
    };
    let (status, id) = (leadership.log_status(), local.consensus.id());
    let stands_by = || {
        status.learners.iter().any(|peer| peer.id == id)
            && quota::prospect(local, generations, id) == Prospect::Standby
    };
    if local.gossip.as_ref().is_some_and(|pool| pool.local().status != Status::Alive) {
        Err(NotReady::Leaving)
    } else if local.consensus.lost_files().is_some() {
        Err(NotReady::LostFiles)
    } else if status.leader.is_none() {
        Err(NotReady::NoLeader)
    } else if status.tail_lost || local.is_quarantined() {
        Err(NotReady::Repairing)
    } else if !is_current {
        Err(NotReady::Behind)
    } else if local.consensus.vote_and_stall().1 > STATE_AGE_MAX {
        // It applies what the others have committed, but acknowledges nothing.
        Err(NotReady::DiskHangs)
    } else if status.voters.iter().all(|peer| peer.id != id) && !stands_by() {
        Err(NotReady::NoVote)
    } else {
        Ok(())
    }
}
