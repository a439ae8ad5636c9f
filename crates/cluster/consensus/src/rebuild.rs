//! Replaces the state of a follower by that of its leader, while the follower keeps its vote and its log.
//!
//! The library installs only checkpoints that are ahead of a server. So the follower asks the leader to send a new checkpoint
//! in the usual chunks, installs it itself, and applies the entries after it again.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use openraft::ServerState;
use tokio::sync::oneshot;

use crate::aside::Aside;
use crate::checkpoint;
use crate::checkpointer::{self, Checkpoints};
use crate::disk::Disk;
use crate::log::Log;
use crate::peer::{NodeId, Peer};
use crate::raft::codec::{Request, Response};
use crate::raft::machine::{CheckpointFile, CheckpointTracker};
use crate::raft::network::{INSTALL_TIMEOUT, Network, to_peer};
use crate::raft::{Raft, SnapshotMeta, from_log_id};
use crate::tasks;

/// Maximum time to wait until a server has applied an entry that the other one has.
const APPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Error of [`Consensus::rebuild_state`](crate::Consensus::rebuild_state). The call may be repeated.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// This server leads, or knows no leader.
    #[error("no other server leads")]
    NoLeader,
    /// The leader didn't send its state, for this reason.
    #[error("the leader did not send its state: {0}")]
    Transfer(String),
    /// The disk or the state machine failed.
    #[error("the leader's state cannot be installed: {0}")]
    Install(#[from] io::Error),
}

/// A checkpoint that has arrived during a rebuild.
#[derive(Debug)]
pub(crate) enum Received {
    /// The log holds its entries, so the library has not installed it.
    File(SnapshotMeta, CheckpointFile),
    /// This server was behind, and the library has installed it.
    Installed,
}

/// Both sides of a rebuild.
#[derive(Debug)]
pub(crate) struct Rebuilds {
    pub(crate) raft: Raft,
    pub(crate) network: Network,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: Log,
    pub(crate) tracker: Arc<CheckpointTracker>,
    pub(crate) checkpoints: Checkpoints,
    /// The rebuild that waits for a checkpoint.
    pub(crate) waiting: Mutex<Option<oneshot::Sender<Received>>>,
}

impl Rebuilds {
    fn waiting(&self) -> MutexGuard<'_, Option<oneshot::Sender<Received>>> {
        self.waiting.lock()
    }

    /// Returns whether a rebuild waits for a checkpoint.
    pub(crate) fn is_waiting(&self) -> bool {
        self.waiting().as_ref().is_some_and(|waiting| !waiting.is_closed())
    }

    /// Passes a checkpoint to the rebuild that waits for one, if there is one.
    pub(crate) fn deliver(&self, received: Received) {
        if let Some(waiting) = self.waiting().take() {
            // The rebuild may have been cancelled.
            let _ = waiting.send(received);
        }
    }

    /// Rebuilds the state of this follower.
    pub(crate) async fn run(&self, leader: &Peer) -> Result<(), RebuildError> {
        if let Err(error) = self.checkpoints.make().await {
            tracing::warn!(%error, "failed to write a copy of the state, keeping the last checkpoint");
        }
        let _exclusive = self.tracker.exclusive.lock().await;
        let own = self.tracker.checkpoint();
        let at_least = own.map_or(0, |own| own.index);
        let (waiting, mut received) = oneshot::channel();
        *self.waiting() = Some(waiting);
        let request = Request::Rebuild { node: self.network.local.id, at_least };
        let sent = self.network.call(leader, request, INSTALL_TIMEOUT).await;
        sent.map_err(|error| RebuildError::Transfer(error.to_string()))?;
        let received = received.try_recv().ok().filter(|received| match received {
            Received::File(meta, _) => meta.last_log_id.is_some_and(|id| id.index >= at_least),
            Received::Installed => true,
        });
        let lost = || RebuildError::Transfer(String::from("another transfer took its place"));
        let replaced = match received.ok_or_else(lost)? {
            Received::File(meta, file) => {
                self.install(&meta, &file).await?;
                Some((meta, file))
            }
            Received::Installed => None,
        };
        let disk = Arc::clone(&self.disk);
        let incoming = replaced.clone();
        // A crash before the end leaves the old state or a log without its checkpoint, and both are noticed again.
        let replace_files = move || {
            let mut tainted = checkpoint::list(&*disk)?;
            tainted.retain(|id| id.index <= at_least);
            if let Some(newest) = tainted.pop() {
                let file = Aside::Diverged.checkpoint(&*disk, &checkpoint::file_name(newest))?;
                tracing::warn!(directory = disk.location(), file, "kept a copy of the state");
            }
            if let Some((meta, file)) = incoming {
                disk.rename(&file.name, &file_name(&meta))?;
                disk.sync_dir()?;
            }
            tainted.iter().try_for_each(|id| disk.retire(&checkpoint::file_name(*id)))
        };
        tasks::blocking(&self.disk, replace_files).await?;
        if let Some((meta, file)) = replaced {
            let file = CheckpointFile { name: file_name(&meta), file: file.file, incoming: None };
            checkpointer::announce(&self.raft, &self.tracker, &meta, file).await?;
            // The entries before it may be the cause of the difference, so no other server may get them from here.
            let last = meta.last_log_id.map_or(0, |id| id.index);
            self.raft.trigger().purge_log(last).await.map_err(io::Error::other)?;
        }
        Ok(())
    }

    async fn install(&self, meta: &SnapshotMeta, file: &CheckpointFile) -> io::Result<()> {
        let last = meta.last_log_id.map(from_log_id).unwrap_or_default();
        self.wait_applied(last.index).await?;
        let (file, log) = (file.clone(), self.log.clone());
        let rewound = self.raft.with_state_machine(move |machine| {
            Box::pin(async move { machine.rewind(last, file, &log).await })
        });
        rewound.await.map_err(io::Error::other)?
    }

    async fn wait_applied(&self, index: u64) -> io::Result<()> {
        let wait = self.raft.wait(Some(APPLY_TIMEOUT));
        let applied = wait.applied_index_at_least(Some(index), "rebuild").await;
        applied.map(drop).map_err(|_| io::Error::other(format!("entry {index} is not applied")))
    }

    /// Sends a new checkpoint to the member that has asked for it, at its address in the log.
    pub(crate) async fn serve(&self, node: NodeId, at_least: u64) -> io::Result<Response> {
        let seen = self.raft.with_raft_state(move |state| {
            let member = state.membership_state.effective().membership().get_node(&node);
            let leads = state.server_state == ServerState::Leader;
            member.filter(|_| leads).map(|member| (to_peer(node, member), *state.vote_ref()))
        });
        let seen = seen.await.map_err(io::Error::other)?;
        let (peer, vote) = seen.ok_or_else(|| io::Error::other("not the leader of this member"))?;
        self.wait_applied(at_least).await?;
        self.checkpoints.make().await?;
        let current = self.tracker.current().filter(|(last, _)| last.index >= at_least);
        let (last, file) = current
            .ok_or_else(|| io::Error::other("no checkpoint can be made during a restore"))?;
        let sent = self.network.connect(peer).send_checkpoint(vote, last, file).await;
        Ok(Response::SnapshotDone { vote: sent.map_err(io::Error::other)? })
    }
}

fn file_name(meta: &SnapshotMeta) -> String {
    checkpoint::file_name(meta.last_log_id.map(from_log_id).unwrap_or_default())
}
