//! The public handle on a member of the replicated log.

mod error;
mod leadership;
mod local_state;
mod requests;
mod start;
mod status;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use locks::watch;
use openraft::async_runtime::WatchReceiver;
use openraft::errors::{Fatal, InitializeError, RaftError};
use openraft::{Instant, ServerState};
use tokio::sync::{Semaphore, mpsc};

pub use error::{BarrierError, MembershipError, ProposeError, StartError};
pub use leadership::Leadership;
pub(crate) use local_state::recover_log;
pub use requests::{COMMAND_BYTES_MAX, Proposed};
pub(crate) use requests::{barrier_error, forwarded_leader};
pub use status::{State, Status};

use crate::checkpointer::Checkpoints;
use crate::config::Config;
use crate::disk::Disk;
use crate::eraser::Eraser;
use crate::fence::Fence;
use crate::known_state::KnownState;
use crate::last_contact::LastContact;
use crate::leader_health::LeaderHealth;
use crate::log::{EntryId, Log};
use crate::lost_tail::LostTail;
use crate::peer::{NodeId, Peer};
use crate::raft::link::Links;
use crate::raft::machine::CheckpointTracker;
use crate::raft::network::to_peer;
use crate::raft::watch::Published;
use crate::raft::{Membership, Node, Raft, Types};
use crate::rebuild::{RebuildError, Rebuilds};
use crate::recovery::DirectoryInfo;
use crate::request_handler::RequestHandler;
use crate::suspension::Suspension;
use crate::tasks::{Stop, Tasks};
use crate::{barrier, manifest, recovery};

/// A member of the replicated log, in this process. Clones share the member.
#[derive(Clone, Debug)]
pub struct Consensus {
    member: Arc<Member>,
}

#[derive(Debug)]
struct Member {
    id: NodeId,
    config: Config,
    raft: Raft,
    log: Log,
    tracker: Arc<CheckpointTracker>,
    handler: RequestHandler,
    lost_tail: Arc<LostTail>,
    given_up_after: Option<u64>,
    /// Limits the proposals in flight.
    permits: Semaphore,
    barriers: mpsc::Sender<barrier::Waiter>,
    barrier_rounds: Arc<AtomicU64>,
    last_contact: Arc<LastContact>,
    checkpoints: Checkpoints,
    fence: Fence,
    rebuilds: Arc<Rebuilds>,
    leadership: watch::Receiver<Leadership>,
    health: LeaderHealth,
    suspension: Suspension,
    stop: Stop,
    tasks: Tasks,
}

impl Drop for Member {
    fn drop(&mut self) {
        // Dropping the task set aborts the tasks, and dropping the Raft handle ends the library. The writer needs a signal.
        self.stop.stop();
        self.log.close();
    }
}

impl Consensus {
    /// Reads the id, the members and the last log entry from the data directory of a stopped server.
    pub fn inspect(
        config: &Config,
        disk: Arc<dyn Disk>,
    ) -> BoxFuture<'_, Result<DirectoryInfo, StartError>> {
        Box::pin(async move { recovery::inspect(config, &disk).await })
    }

    /// Replaces the members of a stopped server by these voters, after a majority was lost for good. This server must be
    /// one of them. A crash in the middle leaves the old members or the new ones; repeating the call does no harm.
    ///
    /// Entries that only the lost servers hold are lost. Every listed server must get the same list while none of them
    /// runs, and no other server may ever come back with its old directory.
    /// Blocks while it reads and writes.
    pub fn recover(
        config: &Config,
        disk: Arc<dyn Disk>,
        voters: Vec<Peer>,
    ) -> BoxFuture<'_, Result<(), StartError>> {
        Box::pin(async move {
            recovery::recover(config, &disk, voters).await?;
            Ok(manifest::remove(&*disk)?)
        })
    }

    /// Returns the index after which the cluster may have given up committed entries, and used their indexes again: where
    /// this log ended at a [recovery](Self::recover), or when a sole voter found its tail damaged at this start.
    pub fn given_up_after(&self) -> Option<u64> {
        self.member.given_up_after
    }

    /// Returns the id of this data directory.
    pub fn id(&self) -> NodeId {
        self.member.id
    }

    /// Returns whether the log has members: this server was bootstrapped, or has joined a cluster.
    pub async fn initialized(&self) -> bool {
        self.member.raft.is_initialized().await.unwrap_or(false)
    }

    /// Returns the voters and the learners of the latest membership in the log; [`status`](Self::status) may lag behind.
    ///
    /// # Errors
    /// [`MembershipError::Stopped`] if this server has stopped.
    pub async fn members(&self) -> Result<(Vec<Peer>, Vec<Peer>), MembershipError> {
        let seen = self.member.raft.with_raft_state(|state| {
            let membership = state.membership_state.effective().membership();
            let voters: BTreeSet<NodeId> = membership.voter_ids().collect();
            let nodes = membership.nodes();
            let peers = nodes.map(|(id, node)| to_peer(*id, node));
            peers.partition(|peer: &Peer| voters.contains(&peer.id))
        });
        seen.await.map_err(|_| MembershipError::Stopped)
    }

    /// Bootstraps a cluster: gives an empty log its first voters, of which this server must be one. Each of the voters may
    /// be bootstrapped with the same list.
    pub async fn bootstrap(&self, voters: Vec<Peer>) -> Result<(), MembershipError> {
        let raft = &self.member.raft;
        let is_alone = voters.len() == 1;
        let nodes: BTreeMap<NodeId, Node> =
            voters.into_iter().map(|peer| (peer.id, to_node(peer))).collect();
        match raft.initialize(nodes).await {
            Ok(()) => {}
            Err(RaftError::APIError(InitializeError::NotAllowed(_))) => {
                return Err(MembershipError::AlreadyBootstrapped);
            }
            Err(RaftError::APIError(
                error @ (InitializeError::NotInMembers(_) | InitializeError::InvalidMembership(_)),
            )) => {
                return Err(MembershipError::Refused(error.to_string()));
            }
            Err(RaftError::Fatal(_)) => return Err(MembershipError::Stopped),
        }
        // The library starts an election after `initialize`.
        if is_alone {
            self.member.lost_tail.clear().await.map_err(|_| MembershipError::Stopped)?;
        }
        Ok(())
    }

    /// Stands for election before the timeout, if a majority grants its pre-vote. That never deposes a leader with a lease.
    pub async fn campaign(&self) {
        let member = &*self.member;
        if !member.lost_tail.is_incomplete() && !member.fence.is_raised() {
            // It fails only when this server has stopped.
            let _ = member.raft.trigger().elect(true).await;
        }
    }

    /// Returns whether this leader has a valid lease, so that it may serve reads without a quorum round: it has applied all
    /// entries of earlier terms, and a majority confirmed it so recently that no other leader can have been elected, if
    /// clocks drift by less than 1 %. Involves no messages.
    pub fn has_lease(&self) -> bool {
        let member = &*self.member;
        let metrics = member.raft.latest();
        if metrics.state != ServerState::Leader || metrics.running_state.is_err() {
            return false;
        }
        if !member.health.may_lead(metrics.current_term) {
            return false;
        }
        let applied = member.tracker.applied();
        if applied.is_none_or(|applied| applied.term != metrics.current_term) {
            return false;
        }
        if is_sole_voter(metrics.membership_config.membership(), member.id) {
            return true;
        }
        // After its removal from the voters a leader steps down without waiting for its lease to end.
        let membership = metrics.membership_config.membership();
        if !is_voter(membership, member.id) {
            return false;
        }
        let Some(acked) = metrics.last_quorum_acked else {
            return false;
        };
        // Both clocks may be off by 1 %, in opposite directions.
        let lease = member.handler.held.length().mul_f64(0.98);
        acked.elapsed() < lease && member.suspension.awake_for() > acked.elapsed()
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.member.raft
    }

    pub(crate) fn log(&self) -> &Log {
        &self.member.log
    }

    pub(crate) fn fence_state(&self) -> &Fence {
        &self.member.fence
    }

    pub(crate) fn known_state(&self) -> &KnownState {
        &self.member.handler.known_state
    }

    pub(crate) fn applied(&self) -> Option<EntryId> {
        self.member.tracker.applied()
    }

    pub(crate) fn config(&self) -> &Config {
        &self.member.config
    }

    pub(crate) fn health(&self) -> &LeaderHealth {
        &self.member.health
    }

    pub(crate) fn links(&self) -> &Links {
        &self.member.rebuilds.network.links
    }

    /// Returns a channel with the current leadership and its changes.
    pub fn leadership(&self) -> watch::Receiver<Leadership> {
        self.member.leadership.clone()
    }

    /// Returns the time since the last message of the leader, which bounds how stale a read from this server may be. Zero
    /// if it leads, `None` if it never heard from a leader. Cheap enough for every request.
    pub fn last_contact(&self) -> Option<Duration> {
        if self.member.leadership.borrow().is_leader {
            Some(Duration::ZERO)
        } else if self.member.health.lacks_quorum() {
            // The others may have elected another leader since they last responded.
            let acked = self.member.raft.latest().last_quorum_acked;
            acked.map(|acked| acked.elapsed())
        } else {
            self.member.last_contact.age()
        }
    }

    /// Returns how long ago this server's state was that of the leader: like [`last_contact`](Self::last_contact), but only
    /// messages count whose commit index this server has applied.
    pub fn state_age(&self) -> Option<Duration> {
        if self.member.leadership.borrow().is_leader || self.member.health.lacks_quorum() {
            return self.last_contact();
        }
        self.member.last_contact.age_of(self.member.tracker.applied()?.index)
    }

    /// Returns the server that this member voted for in its current term, and the age of its oldest unfinished write.
    pub fn vote_and_stall(&self) -> (Option<NodeId>, Duration) {
        let vote = self.member.raft.latest().vote.leader_id;
        ((vote.term > 0).then_some(vote.voted_for), self.member.log.stalled_for())
    }

    /// Returns the term and the index of the entry with the present voters and learners. It is far cheaper than [`Self::status`].
    pub fn membership_id(&self) -> Option<(u64, u64)> {
        let id = *self.member.raft.latest().membership_config.log_id();
        id.map(|id| (id.leader_id.term, id.index))
    }

    /// Returns the status and the counters of this member.
    pub fn status(&self) -> Status {
        let member = &*self.member;
        let metrics = member.raft.latest();
        let membership = metrics.membership_config.membership();
        let peers = |ids: BTreeSet<NodeId>| -> Vec<Peer> {
            let nodes = membership.nodes().filter(|(id, _)| ids.contains(id));
            nodes.map(|(id, node)| to_peer(*id, node)).collect()
        };
        let (_, last) = member.log.bounds();
        let last = last.unwrap_or_default();
        let checkpoint = member.tracker.checkpoint().unwrap_or_default();
        let counts = member.log.counts();
        let leader = member.leadership.borrow().leader.clone();
        Status {
            state: match (&metrics.running_state, metrics.state) {
                (Err(_), _) | (Ok(()), ServerState::Shutdown) => State::Stopped,
                (Ok(()), ServerState::Learner) => State::Learner,
                (Ok(()), ServerState::Candidate) => State::Candidate,
                (Ok(()), ServerState::Leader) if member.health.may_lead(metrics.current_term) => {
                    State::Leader
                }
                // A leader that has stepped down, which the library doesn't know yet.
                (Ok(()), ServerState::Follower | ServerState::Leader) => State::Follower,
            },
            term: metrics.current_term,
            last_log_index: last.index,
            last_log_term: last.term,
            commit_index: metrics.cluster_committed.map_or(0, |id| id.index),
            applied_index: member.tracker.applied().map_or(0, |id| id.index),
            last_checkpoint_index: checkpoint.index,
            last_checkpoint_term: checkpoint.term,
            leader,
            voters: peers(membership.voter_ids().collect()),
            learners: peers(membership.non_write_voter_ids().collect()),
            membership_index: metrics.membership_config.log_id().map_or(0, |id| id.index),
            last_contact: self.last_contact(),
            tail_lost: member.lost_tail.is_incomplete(),
            syncs: counts.syncs,
            entries_written: counts.entries,
            barrier_rounds: member.barrier_rounds.load(Ordering::Relaxed),
            failure: member.fence.failure().or_else(|| match &metrics.running_state {
                Ok(()) | Err(Fatal::Stopped) => None,
                Err(fatal @ (Fatal::StorageError(_) | Fatal::Panicked)) => Some(fatal.to_string()),
            }),
        }
    }

    /// Returns the reason when this member has stopped because its log or its state machine failed, or it was fenced off.
    /// The failure is final, so the process should exit. An orderly [`shutdown`](Self::shutdown) is no failure: the future stays pending.
    pub async fn failed(&self) -> String {
        let fence = &self.member.fence;
        let reason = tokio::select! {
            biased;
            () = fence.enforced() => String::new(),
            reason = self.member.log.failed() => reason,
            reason = self.raft_failed() => reason,
        };
        let Some(fenced) = fence.failure() else { return reason };
        fence.enforced().await;
        fenced
    }

    async fn raft_failed(&self) -> String {
        // The metrics change several times for each entry, and each change would poll the caller. This channel is quiet,
        // and closes when the library ends.
        let mut leadership = self.leadership();
        while leadership.changed().await.is_ok() {}
        let mut metrics = self.member.raft.metrics();
        loop {
            let running = metrics.latest().running_state.clone();
            match running {
                Ok(()) => {}
                Err(Fatal::Stopped) => break,
                Err(fatal @ (Fatal::StorageError(_) | Fatal::Panicked)) => {
                    return fatal.to_string();
                }
            }
            if metrics.changed().await.is_err() {
                // The library's task has ended without a final state.
                if !self.member.stop.is_stopped() {
                    return Fatal::<Types>::Panicked.to_string();
                }
                break;
            }
        }
        std::future::pending().await
    }

    /// Handles a message that a peer sent through its [`Transport`](crate::Transport), and returns the response. Never panics on malformed
    /// input.
    pub fn handle(&self, message: Bytes) -> BoxFuture<'_, Bytes> {
        Box::pin(self.member.handler.handle(message))
    }

    /// Writes a checkpoint, and returns when it is on disk. Returns at once if the state machine declines to provide one.
    pub async fn checkpoint(&self) -> io::Result<()> {
        self.member.checkpoints.make().await
    }

    /// Takes the next step to remove the entries up to an applied index from the disk, with all older checkpoints.
    /// Returns `true` if they are gone.
    ///
    /// One step closes their segment, and the next drops it. A follower that lacks an entry of it by then needs a checkpoint.
    pub async fn erase_step(&self, index: u64) -> io::Result<bool> {
        let Member { raft, log, tracker, checkpoints, .. } = &*self.member;
        Box::pin(Eraser { raft, log, tracker, checkpoints }.step(index)).await
    }

    /// Replaces the state of this follower by a new checkpoint of its leader. It keeps its vote and its entries after the
    /// checkpoint, and a copy of its state as `checkpoint.diverged`.
    pub async fn rebuild_state(&self) -> Result<(), RebuildError> {
        let leader = self.member.leadership.borrow().leader.clone();
        let leader =
            leader.filter(|leader| leader.id != self.id()).ok_or(RebuildError::NoLeader)?;
        Box::pin(self.member.rebuilds.run(&leader)).await
    }

    /// Shuts the member down, and returns when all data is on disk and all tasks have ended.
    pub async fn shutdown(&self) {
        let member = &*self.member;
        member.stop.stop();
        member.permits.close();
        member.log.stop_waiting();
        if member.raft.shutdown().await.is_err() {
            tracing::error!("the Raft library panicked");
        }
        member.log.close();
        member.tasks.join().await;
    }
}

pub(crate) fn to_node(peer: Peer) -> Node {
    Node { address: peer.address, name: peer.name }
}

fn is_sole_voter(membership: &Membership, id: NodeId) -> bool {
    is_voter(membership, id) && membership.get_joint_config().iter().flatten().all(|it| *it == id)
}

/// Every read asks this, and the library's `voter_ids` would build a set.
fn is_voter(membership: &Membership, id: NodeId) -> bool {
    membership.get_joint_config().iter().any(|voters| voters.contains(&id))
}
