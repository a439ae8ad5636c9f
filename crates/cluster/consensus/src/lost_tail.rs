//! Behaviour of a server that has lost the tail of its log: to damage, or to a disk that went back in time.
//! A write that a crash has torn is no loss, since it was never acknowledged.
//!
//! The server may have acknowledged entries that it no longer holds. It neither votes nor stands for election until it holds
//! the leader's complete log again, since a vote compares logs. The leader still counts the lost entries as replicated. So
//! the server accepts nothing from a leader before it has reported the loss, and the leader then replicates from what the
//! server really holds.
//!
//! Only a leader of the newest term that this server knows can end the wait, since a deposed one lacks what its successors
//! have committed. The log of the newest one is complete: its election needed a majority, which shares a server with the
//! majority that acknowledged a lost entry. Either that server isn't this one, or this one voted before the loss.

use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use locks::{Mutex, MutexGuard};

use crate::disk::Disk;
use crate::durable::{self, LOST_TAIL_FILE, NEEDS_LEADER_FILE};
use crate::log::recover::{self, Damage, RecoveredLog};
use crate::log::{EntryId, Log, completion};
use crate::peer::{NodeId, Peer};
use crate::raft::codec::{Request, Response};
use crate::raft::network::{Network, to_peer};
use crate::raft::watch::Published;
use crate::raft::{Raft, Vote};

/// Timeout of the request to the leader.
const READMIT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct LostTail {
    id: NodeId,
    raft: Raft,
    log: Log,
    network: Network,
    state: Mutex<State>,
    /// The highest term of a leader that was heard during a loss. The library learns it only after the report.
    newest_term: AtomicU64,
    /// A leader that sent its address. This server may have lost the membership with the tail of its log.
    announced_leader: Mutex<Option<Peer>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    /// The log is complete.
    Complete,
    /// The loss hasn't been reported to the current leader.
    Unadmitted,
    /// The loss is being reported to the leader.
    Requesting,
    /// The leader with this vote knows of the loss. `last` was the last entry of its log at that time.
    Admitted { vote: Vote, last: Option<EntryId> },
}

impl State {
    fn admits(self, leader: Vote) -> bool {
        self == Self::Complete || matches!(self, Self::Admitted { vote, .. } if vote == leader)
    }
}

impl LostTail {
    pub(crate) fn new(is_lost: bool, id: NodeId, raft: Raft, log: Log, network: Network) -> Self {
        let state = if is_lost { State::Unadmitted } else { State::Complete };
        Self {
            id,
            raft,
            log,
            network,
            state: Mutex::new(state),
            newest_term: AtomicU64::new(0),
            announced_leader: Mutex::default(),
        }
    }

    /// Returns whether there is a marker file from an earlier start.
    pub(crate) fn is_marked(disk: &dyn Disk) -> io::Result<bool> {
        // A damaged marker counts as well.
        Ok(!matches!(durable::read(disk, LOST_TAIL_FILE)?, durable::Read::Missing))
    }

    /// Writes the marker file. Must be called before the tail is truncated.
    pub(crate) async fn mark(disk: &dyn Disk, damage: &Damage) -> io::Result<()> {
        let content = location(&damage.file, damage.offset) + &damage.reason;
        durable::replace(disk, LOST_TAIL_FILE, content.as_bytes()).await
    }

    /// Removes a marker file that names a torn write, as releases up to 0.6.0 wrote them.
    ///
    /// That marker may have replaced one of a real loss, so it stays if any segment ends in damage.
    pub(crate) fn unmark_torn_write(disk: &dyn Disk, log: &RecoveredLog) -> io::Result<()> {
        if let Some(cause) = durable::read_marker(disk, LOST_TAIL_FILE, "")?
            && !Self::needs_leader(disk)?
            && let Some(torn) = recover::torn_writes(log)?
            && torn.iter().any(|(file, offset)| cause.starts_with(&location(file, *offset)))
        {
            tracing::info!("the log lacks only a write that was never completed, resuming voting");
            durable::remove(disk, LOST_TAIL_FILE)?;
        }
        Ok(())
    }

    /// Writes the marker files of a server with peers. What is left of its log may name it as the only voter.
    pub(crate) async fn mark_until_leader(disk: &dyn Disk, cause: &str) -> io::Result<()> {
        durable::replace(disk, NEEDS_LEADER_FILE, &[]).await?;
        durable::replace(disk, LOST_TAIL_FILE, cause.as_bytes()).await
    }

    /// Returns whether only a leader can end the wait.
    pub(crate) fn needs_leader(disk: &dyn Disk) -> io::Result<bool> {
        Ok(!matches!(durable::read(disk, NEEDS_LEADER_FILE)?, durable::Read::Missing))
    }

    /// Removes the second marker file if a crash has left it alone.
    pub(crate) fn remove_leftover(disk: &dyn Disk) -> io::Result<()> {
        if !Self::is_marked(disk)? && Self::needs_leader(disk)? {
            durable::remove(disk, NEEDS_LEADER_FILE)?;
        }
        Ok(())
    }

    /// Stops voting, because the leader has shown that this server once acknowledged an entry that it doesn't hold.
    pub(crate) fn begin(&self, acknowledged: EntryId) {
        let mut state = self.state();
        if *state != State::Complete {
            return;
        }
        *state = State::Unadmitted;
        self.raft.runtime_config().elect(false);
        let cause =
            format!("the log lacks entry {}, which it had acknowledged", acknowledged.index);
        tracing::error!(
            "{cause}: the disk went back in time or lost writes; this server does not vote until it has caught up"
        );
        // The markers are on disk before any later entry. If they can't be written, the log fails.
        self.log.replace(NEEDS_LEADER_FILE, Vec::new(), Box::new(drop));
        self.log.replace(LOST_TAIL_FILE, cause.into_bytes(), Box::new(drop));
    }

    /// Removes the marker files.
    pub(crate) async fn unmark(log: &Log) -> io::Result<()> {
        let (done, removed) = completion();
        log.remove(LOST_TAIL_FILE, Box::new(drop));
        log.remove(NEEDS_LEADER_FILE, done);
        removed.await
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Returns whether the log is incomplete, so that this server must not vote or stand for election.
    pub(crate) fn is_incomplete(&self) -> bool {
        *self.state() != State::Complete
    }

    /// Marks the log as complete, and allows elections again.
    pub(crate) async fn clear(&self) -> io::Result<()> {
        if !self.is_incomplete() {
            return Ok(());
        }
        Self::unmark(&self.log).await?;
        *self.state() = State::Complete;
        self.raft.runtime_config().elect(true);
        Ok(())
    }

    /// Returns whether a request of the leader with this vote may go to the library. Reports the loss to that leader first,
    /// unless it is deposed.
    pub(crate) async fn may_append(&self, leader: Vote) -> bool {
        if self.state().admits(leader) {
            return true;
        }
        match self.raft.with_raft_state(|state| *state.vote_ref()).await {
            // The library rejects the request, and so tells the sender of the later term.
            Ok(own) if own > leader => return true,
            Ok(_) => {}
            Err(_) => return false,
        }
        {
            let mut state = self.state();
            if state.admits(leader) {
                return true;
            }
            let term = leader.leader_id.term;
            let is_deposed = self.newest_term.fetch_max(term, Ordering::Relaxed) > term;
            // One request at a time. The leader sends its entries again.
            if is_deposed || *state == State::Requesting {
                return false;
            }
            *state = State::Requesting;
        }
        let guard = ReadmitGuard { lost_tail: self };
        let response = self.request_readmission(leader).await;
        std::mem::forget(guard);
        let mut state = self.state();
        match response {
            Some((vote, last)) if vote == leader => {
                *state = State::Admitted { vote, last };
                true
            }
            Some(_) | None => {
                *state = State::Unadmitted;
                false
            }
        }
    }

    /// Returns whether the address of the leader with this vote is known, if a loss has to be reported to it.
    pub(crate) fn can_reach(&self, leader: Vote) -> bool {
        !self.is_incomplete() || self.peer(leader).is_some()
    }

    /// Remembers the address that a leader has sent.
    pub(crate) fn set_leader_address(&self, leader: Peer) {
        *self.announced_leader.lock() = Some(leader);
    }

    fn peer(&self, leader: Vote) -> Option<Peer> {
        let id = leader.leader_id.voted_for;
        let metrics = self.raft.latest();
        let membership = metrics.membership_config.membership();
        let known = membership.get_node(&id).map(|node| to_peer(id, node));
        let introduced = self.announced_leader.lock();
        known.or_else(|| introduced.clone().filter(|peer| peer.id == id))
    }

    async fn request_readmission(&self, leader: Vote) -> Option<(Vote, Option<EntryId>)> {
        let peer = self.peer(leader)?;
        match self.network.call(&peer, Request::Readmit { node: self.id }, READMIT_TIMEOUT).await {
            Ok(Response::Readmit { vote, last }) => Some((vote, last)),
            Ok(_) | Err(_) => None,
        }
    }

    /// Checks after an append or a checkpoint whether the log is complete again.
    pub(crate) async fn check_complete(&self) -> io::Result<()> {
        let State::Admitted { last, .. } = *self.state() else {
            return Ok(());
        };
        let is_complete = match last {
            None => true,
            Some(last) => {
                let (dropped, _) = self.log.bounds();
                dropped.is_some_and(|dropped| dropped >= last)
                    || self.log.id_at(last.index)? == Some(last)
            }
        };
        if is_complete {
            self.clear().await?;
            tracing::info!("the log is complete again, resuming voting");
        }
        Ok(())
    }
}

/// Returns the beginning of a marker file about damage at this place.
fn location(file: &str, offset: u64) -> String {
    format!("{file} at offset {offset}: ")
}

/// Resets the state if the request to the leader is cancelled, so that it can be sent again.
struct ReadmitGuard<'a> {
    lost_tail: &'a LostTail,
}

impl Drop for ReadmitGuard<'_> {
    fn drop(&mut self) {
        *self.lost_tail.state() = State::Unadmitted;
    }
}
