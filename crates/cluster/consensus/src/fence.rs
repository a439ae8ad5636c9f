//! Keeps a server out of its cluster whose history the cluster has given up.
//!
//! Raft assumes that a committed entry stays committed. That is false after a [recovery](crate::recovery), and after the
//! disks of a majority have gone back in time. The library would then cut the log of a server that holds such entries, while
//! its state keeps their effects. So each request is checked before the library sees it:
//!
//! - A server stops if its leader contradicts an entry that it knows to be committed.
//! - A server stops if it learns of a recovery in which it took no part, from a leader or from the response to its own
//!   request. It never adopts the raised term, with which a majority of the old members could depose the new leader.
//!
//! A copy of the cluster raises its term like a recovery. So with [`Config::defers_fence`](crate::Config::defers_fence) the
//! second rule only refuses the peer and reports it, and the caller decides.
//!
//! The server leaves a marker. Its next start sets log and checkpoints aside, and gets the leader's state in their place.

use std::io;
use std::sync::{Arc, OnceLock};

use locks::Mutex;

use crate::aside::Aside;
use crate::checkpoint;
use crate::config::Config;
use crate::consensus::Consensus;
use crate::disk::Disk;
use crate::durable::{self, FENCED_FILE, NEW_ID_FILE, RECOVERED_FILE};
use crate::log::EntryId;
use crate::lost_tail::LostTail;
use crate::manifest;
use crate::peer::NodeId;
use crate::raft::codec::Request;
use crate::raft::watch::Published;
use crate::raft::{Raft, Vote, from_log_id};
use crate::recovery::is_across_recovery;
use crate::tasks::Stop;

/// What has replaced the history of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FenceCause {
    /// A recovery, whose terms continue the server's own. It keeps its id and its vote.
    #[error("the cluster was recovered with raft/peers.json without this server")]
    Recovered,
    /// A rebuild from a snapshot. Its terms are unrelated, so the server returns with a new id.
    #[error("the cluster was rebuilt from a snapshot without this server")]
    Rebuilt,
    /// Any other history. The server returns with a new id.
    #[error("another generation of the cluster has replaced that of this server")]
    Replaced,
}

/// Why a server must give up its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Cause {
    #[error(transparent)]
    Superseded(FenceCause),
    #[error(
        "the leader's log lacks entry {} of term {}, which this server has applied, as happens after a recovery with \
         raft/peers.json or when other servers' disks went back in time",
        .0.index, .0.term
    )]
    Contradicted(EntryId),
}

/// Whether this server is fenced off. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fence {
    cause: Arc<OnceLock<Cause>>,
    raised: Stop,
    /// Sent when the marker is written and the library has stopped.
    enforced: Stop,
    /// The last peer that has shown a recovery; `None` if that raises the fence at once.
    witness: Option<Arc<Mutex<Option<NodeId>>>>,
}

impl Cause {
    pub(crate) const RECOVERED: Self = Self::Superseded(FenceCause::Recovered);
}

impl Consensus {
    /// Stops this server, which gives up its history at its next start. [`failed`](Self::failed) reports the cause.
    pub fn fence(&self, cause: FenceCause) {
        self.fence_state().raise(Cause::Superseded(cause));
    }

    /// Returns whether this server has been fenced off since its start.
    pub fn is_fenced(&self) -> bool {
        self.fence_state().is_raised()
    }

    /// Returns a peer that has shown a recovery without this server since the last call; see [`Config::defers_fence`].
    pub fn take_recovery_witness(&self) -> Option<NodeId> {
        self.fence_state().witness.as_ref()?.lock().take()
    }
}

impl Fence {
    pub(crate) fn new(config: &Config) -> Self {
        Self { witness: config.defers_fence.then(Arc::default), ..Self::default() }
    }

    /// Handles a peer that has shown a recovery in which this server took no part.
    pub(crate) fn recovered_at(&self, peer: NodeId) {
        match &self.witness {
            Some(witness) => *witness.lock() = Some(peer),
            None => self.raise(Cause::RECOVERED),
        }
    }

    /// Fences this server off. The first cause counts.
    pub(crate) fn raise(&self, cause: Cause) {
        self.cause.get_or_init(|| cause);
        self.raised.stop();
    }

    pub(crate) fn is_raised(&self) -> bool {
        self.raised.is_stopped()
    }

    /// Returns the cause and the remedy, if this server is fenced off.
    pub(crate) fn failure(&self) -> Option<String> {
        self.cause.get().map(|cause| {
            format!(
                "{cause}; start this server again to take the leader's state, which keeps its own as raft/*.superseded"
            )
        })
    }

    /// Returns when a fenced server has stopped.
    pub(crate) async fn enforced(&self) {
        self.enforced.stopped().await;
    }

    /// Waits until the fence is raised, then writes the marker and stops the library.
    pub(crate) async fn enforce(self, raft: Raft, disk: Arc<dyn Disk>, stop: Stop) {
        tokio::select! {
            biased;
            () = self.raised.stopped() => {}
            () = stop.stopped() => return,
        }
        let cause = self.cause.get().map(Cause::to_string).unwrap_or_default();
        let mark = async {
            Aside::Superseded.clear(&*disk)?;
            if let Some(Cause::Superseded(FenceCause::Rebuilt | FenceCause::Replaced)) =
                self.cause.get()
            {
                durable::replace(&*disk, NEW_ID_FILE, &[]).await?;
            }
            durable::replace(&*disk, FENCED_FILE, cause.as_bytes()).await
        };
        let (_, marked) = tokio::join!(raft.shutdown(), mark);
        if let Err(error) = marked {
            // The next start is fenced off again.
            tracing::error!(%error, file = FENCED_FILE, "failed to write the marker of a fenced server");
        }
        self.enforced.stop();
    }
}

/// Sets all files aside at the start of a server that returns with a new id. After a crash the next start goes on with it.
pub(crate) fn give_up_identity(disk: &dyn Disk) -> io::Result<()> {
    let names = disk.list()?;
    let has = |file: &str| names.iter().any(|name| name == file);
    if !has(NEW_ID_FILE) {
        return Ok(());
    }
    // Without the other marker, a recovery or a release before 0.5.0 has dealt with the fence.
    if let Some(cause) = durable::read_marker(disk, FENCED_FILE, "this server was fenced off")? {
        tracing::warn!(
            directory = disk.location(),
            "{cause}; keeping its files as *.superseded, and joining as a new server"
        );
        manifest::remove(disk)?;
        Aside::Superseded.segments_from(disk, 0)?;
        let small = [RECOVERED_FILE, durable::VOTE_FILE, durable::IDENTITY_FILE];
        for name in &names {
            if checkpoint::entry_of(name).is_some() || small.contains(&name.as_str()) {
                Aside::Superseded.file(disk, name)?;
            }
        }
        for marker in [durable::LOST_TAIL_FILE, durable::NEEDS_LEADER_FILE, FENCED_FILE] {
            durable::remove(disk, marker)?;
        }
    }
    durable::remove(disk, NEW_ID_FILE)
}

/// Sets the log and the checkpoints aside at the start of a server that was fenced off. It keeps its id and its vote.
pub(crate) async fn give_up_history(disk: &dyn Disk) -> io::Result<()> {
    let Some(cause) = durable::read_marker(disk, FENCED_FILE, "this server was fenced off")? else {
        return Ok(());
    };
    tracing::warn!(
        directory = disk.location(),
        "{cause}; keeping its log and checkpoints as *.superseded, and waiting for the leader's state"
    );
    LostTail::mark_until_leader(disk, &cause).await?;
    manifest::remove(disk)?;
    for name in disk.list()? {
        if checkpoint::entry_of(&name).is_some() || name == RECOVERED_FILE {
            Aside::Superseded.file(disk, &name)?;
        }
    }
    Aside::Superseded.segments_from(disk, 0)?;
    durable::remove(disk, FENCED_FILE)
}

/// What to do with a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FenceAction {
    Accept,
    /// The sender is from before a recovery that hasn't committed anything yet, and may never.
    Refuse,
    /// The sender is from before a recovery.
    FenceSender,
    /// This sender is from after a recovery in which this server took no part.
    Recovered(NodeId),
    FenceSelf(Cause),
}

/// What this server holds.
#[derive(Clone, Copy, Debug)]
pub(crate) struct History {
    /// The last entry that it knows to be committed.
    pub(crate) committed: Option<EntryId>,
    pub(crate) is_empty: bool,
}

/// Decides about a request of a peer.
pub(crate) async fn judge(raft: &Raft, history: History, request: &Request) -> FenceAction {
    let Some(claim) = Claim::of(request, history.committed) else {
        return FenceAction::Accept;
    };
    let sender: NodeId = claim.vote.leader_id.voted_for;
    let reported = raft.latest().vote;
    if verdict(claim, history, reported, false) == FenceAction::Accept {
        return FenceAction::Accept;
    }
    // The metrics may lag behind the library's state.
    let exact = raft.with_raft_state(move |state| {
        let membership = state.membership_state.effective().membership();
        (*state.vote_ref(), membership.voter_ids().any(|voter| voter == sender))
    });
    exact.await.map_or(FenceAction::Refuse, |(vote, votes)| verdict(claim, history, vote, votes))
}

/// Returns the server that claims a vote with this message: a candidate or a leader.
pub fn claimant_of(message: &bytes::Bytes) -> Option<NodeId> {
    let request = crate::raft::codec::Envelope::decode(message).ok()?.request;
    Some(Claim::of(&request, None)?.vote.leader_id.voted_for)
}

/// What a request says about its sender.
#[derive(Clone, Copy, Debug)]
struct Claim {
    vote: Vote,
    /// Whether it sends entries or a checkpoint.
    replicates: bool,
    /// The entry that this server has committed, if the sender's log can't contain it.
    contradicted: Option<EntryId>,
}

impl Claim {
    fn of(request: &Request, committed: Option<EntryId>) -> Option<Self> {
        let (vote, replicates, contradicted) = match request {
            Request::Append(append) => {
                let entries = append.entries.iter().map(|entry| entry.log_id);
                let ids = entries.chain(append.prev_log_id).chain(append.leader_commit);
                let mut ids = ids.map(from_log_id);
                (append.vote, true, committed.filter(|ours| ids.any(|id| exclude(*ours, id))))
            }
            Request::Snapshot(chunk) => {
                (chunk.vote, true, committed.filter(|ours| exclude(*ours, chunk.last)))
            }
            Request::Vote(request) | Request::PreVote(request) => (request.vote, false, None),
            Request::Transfer(request) => (*request.from_leader(), false, None),
            Request::Readmit { .. }
            | Request::Introduce(_)
            | Request::Probe(_)
            | Request::Rebuild { .. }
            | Request::Space { .. } => {
                return None;
            }
        };
        Some(Self { vote, replicates, contradicted })
    }
}

/// Returns whether no log can contain both entries. Terms never decrease along a log.
///
/// This needs no look into the log: a leader that lacks an entry sends one of its own term before that index, or the one at
/// that index.
fn exclude(one: EntryId, other: EntryId) -> bool {
    match one.index.cmp(&other.index) {
        std::cmp::Ordering::Less => one.term > other.term,
        std::cmp::Ordering::Equal => one.term != other.term,
        std::cmp::Ordering::Greater => one.term < other.term,
    }
}

fn verdict(claim: Claim, history: History, vote: Vote, does_sender_vote: bool) -> FenceAction {
    let (ours, theirs) = (vote.leader_id.term, claim.vote.leader_id.term);
    // A voter may be that far behind because it was listed in the recovery without getting the file.
    // Term 0 is a leader's question about this server's log.
    if theirs > 0 && is_across_recovery(theirs, ours) && !does_sender_vote {
        let has_recovered = history.committed.is_some_and(|id| is_across_recovery(theirs, id.term));
        return if has_recovered { FenceAction::FenceSender } else { FenceAction::Refuse };
    }
    if claim.replicates && is_across_recovery(ours, theirs) && !history.is_empty {
        return FenceAction::Recovered(claim.vote.leader_id.voted_for);
    }
    match claim.contradicted {
        // A deposed leader may lack committed entries. The library rejects it.
        Some(entry) if claim.vote >= vote => FenceAction::FenceSelf(Cause::Contradicted(entry)),
        Some(_) | None => FenceAction::Accept,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn id(term: u64, index: u64) -> EntryId {
        EntryId { term, index }
    }

    #[test]
    fn entries_whose_terms_fall_along_the_log_exclude_each_other() {
        for (other, excludes) in [
            (id(5, 50), false),
            (id(5, 40), false),
            (id(4, 49), false),
            (id(6, 51), false),
            (id(6, 50), true),
            (id(4, 50), true),
            (id(6, 49), true),
            (id(4, 51), true),
        ] {
            assert_eq!(exclude(id(5, 50), other), excludes, "{other:?}");
        }
    }

    #[test]
    fn the_server_from_before_a_recovery_yields() {
        use FenceAction::{Accept, FenceSelf, FenceSender, Recovered, Refuse};
        let lacks = Some(id(5, 50));
        // Our term and committed term; the sender's term, whether it replicates, what it lacks, whether it votes.
        for (ours, committed, theirs, replicates, contradicted, votes, expected) in [
            (5, 5, 6, true, None, true, Accept),
            (5, 5, 6, true, lacks, true, FenceSelf(Cause::Contradicted(id(5, 50)))),
            (5, 5, 4, true, lacks, true, Accept),
            (5, 5, 1006, true, None, true, Recovered(2)),
            (5, 5, 1006, false, None, true, Accept),
            (1006, 1006, 7, true, lacks, false, FenceSender),
            (1006, 1006, 7, false, None, false, FenceSender),
            (1006, 1006, 7, false, None, true, Accept),
            (1005, 5, 7, true, None, false, Refuse),
        ] {
            let claim = Claim { vote: Vote::new_committed(theirs, 2), replicates, contradicted };
            let history = History { committed: Some(id(committed, 50)), is_empty: false };
            let found = verdict(claim, history, Vote::new_committed(ours, 1), votes);
            assert_eq!(found, expected, "term {ours}: {claim:?}");
        }
    }
}
