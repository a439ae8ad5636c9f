//! What a server does when its disk fills up.
//!
//! A server holds a [`Reserve`] for votes, a few small segments and its next checkpoint. While the reserve is incomplete, the
//! server is [`Space::Short`]: it tells its peers, compacts its log, and hands over its leadership. A log is a sequence, so one
//! entry that no majority can store would block all deletions behind it. The leader therefore refuses other writes as soon
//! as a majority is short, and the rest of the reserve is left for deletions and small writes.
//!
//! A server whose files have vanished, and that can't write them again, counts as [`Space::Full`].

mod keeper;

use std::collections::BTreeMap;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use locks::{Mutex, MutexGuard};
use openraft::ServerState;
use tokio::sync::Notify;
use tokio::time::Instant;

pub(crate) use keeper::Keeper;

use crate::consensus::Consensus;
use crate::disk::reserve::Reserve;
use crate::disk::{Disk, Scope, has_vanished};
use crate::leader_health::responsive_voters;
use crate::peer::NodeId;
use crate::raft::watch::Published;

/// How long the notice of a peer counts. Peers repeat theirs, so a restart or a lost message ends a shortage.
const NOTICE_TTL: Duration = Duration::from_secs(3);

/// Maximum number of peers whose notices are kept.
const NOTICES_MAX: usize = 1024;

/// Small segments in the reserve. They hold the writes that are in flight when a shortage begins, and deletions.
const RESERVED_SEGMENTS: u64 = 5;

/// The space on the disk of a server. Later variants are worse.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Space {
    /// The reserve is complete.
    #[default]
    Ample,
    /// Only a part of the reserve is left.
    Short,
    /// The server can't store entries, and acknowledges none.
    Full,
}

/// Error of [`Consensus::require_space`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("no space left on the disk of {lacking} of {voters} servers")]
pub struct NoSpace {
    /// The voters that lack the space.
    pub lacking: usize,
    /// All voters.
    pub voters: usize,
}

/// The reserve of this server, and what is known about the space of all servers.
#[derive(Debug)]
pub(crate) struct SpaceState {
    pub(crate) reserve: Arc<Reserve>,
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    /// Whether the keeper could not complete the reserve.
    is_short: AtomicBool,
    /// Whether the writer waits for space, or for its files.
    is_waiting: AtomicBool,
    /// Why the files can't be written again, while the writer waits for that.
    lost_files: Mutex<Option<String>>,
    /// Notified when the writer has written vanished files again.
    files_rewritten: Notify,
    /// Whether other servers voted at the keeper's last check.
    has_peers: AtomicBool,
    /// The peers that lack space, and when they said so.
    notices: Mutex<BTreeMap<NodeId, (Space, Instant)>>,
    /// Wakes the keeper.
    pub(crate) used: Notify,
    /// Notified during a shortage, whenever it may have changed.
    changed: Notify,
}

impl SpaceState {
    pub(crate) fn new(disk: &Arc<dyn Disk>, segment_bytes: u64) -> Self {
        Self {
            reserve: Arc::new(Reserve::new(Arc::clone(disk))),
            disk: Arc::clone(disk),
            segment_bytes,
            is_short: AtomicBool::new(false),
            is_waiting: AtomicBool::new(false),
            lost_files: Mutex::default(),
            files_rewritten: Notify::new(),
            has_peers: AtomicBool::new(false),
            notices: Mutex::default(),
            used: Notify::new(),
            changed: Notify::new(),
        }
    }

    /// Returns the size of a segment on a disk that is nearly full: 2 MiB by default.
    pub(crate) fn small_segment(&self) -> u64 {
        (self.segment_bytes / 8).max(8 << 10).min(self.segment_bytes)
    }

    /// Returns whether the disk has room for segments of the full size.
    pub(crate) fn is_plentiful(&self) -> bool {
        !self.is_short.load(Ordering::Acquire)
            && self.disk.free_bytes().is_none_or(|free| free >= 4 * self.segment_bytes)
    }

    /// Returns the last part of the reserve, which only votes and other small files may take.
    pub(crate) fn small_files_bytes(&self) -> u64 {
        (self.small_segment() / 8).max(32 << 10)
    }

    /// Returns the size of the reserve without the part for a checkpoint.
    fn base_bytes(&self) -> u64 {
        self.small_files_bytes() + RESERVED_SEGMENTS * self.small_segment()
    }

    /// Returns the directory for checkpoints, which leave the log enough of the reserve to go on.
    pub(crate) fn checkpoint_disk(&self) -> Arc<dyn Disk> {
        self.reserve.disk(self.small_files_bytes() + 2 * self.small_segment())
    }

    /// Returns the space of this server.
    pub(crate) fn local(&self) -> Space {
        if self.is_waiting() {
            Space::Full
        } else if !self.is_short.load(Ordering::Acquire) {
            Space::Ample
        } else if self.reserve.bytes() < self.small_files_bytes() + self.small_segment() {
            Space::Full
        } else {
            Space::Short
        }
    }

    /// Returns whether the writer waits for space, so that not even a vote can be saved.
    pub(crate) fn is_waiting(&self) -> bool {
        self.is_waiting.load(Ordering::Acquire)
    }

    /// Records the error after which the writer waits, or that it doesn't wait.
    pub(crate) fn set_waiting(&self, cause: Option<&io::Error>) {
        let is_waiting = cause.is_some();
        if !is_waiting && !self.is_waiting() {
            return;
        }
        *self.lost_files.lock() = cause.filter(|it| has_vanished(it)).map(io::Error::to_string);
        if self.is_waiting.swap(is_waiting, Ordering::AcqRel) != is_waiting {
            self.used.notify_one();
        }
    }

    fn lost_files(&self) -> Option<String> {
        self.lost_files.lock().clone()
    }

    /// Writes the files again that have vanished, if necessary with space from the reserve.
    pub(crate) fn keep_files(&self) -> io::Result<()> {
        // A server that has the whole log but doesn't start loses no write while its peers have it, too.
        let has_peers = self.has_peers.load(Ordering::Relaxed);
        self.keep(if has_peers { Scope::Directory } else { Scope::WithSurroundings })
    }

    fn keep(&self, scope: Scope) -> io::Result<()> {
        let keep = || self.disk.keep_files(scope);
        if self.reserve.lend(self.segment_bytes, self.small_files_bytes(), keep)? {
            self.files_rewritten.notify_one();
        }
        Ok(())
    }

    fn notices(&self) -> MutexGuard<'_, BTreeMap<NodeId, (Space, Instant)>> {
        let mut notices = self.notices.lock();
        notices.retain(|_, (_, at)| at.elapsed() < NOTICE_TTL);
        notices
    }

    /// Records what a peer said about its space.
    pub(crate) fn record_notice(&self, peer: NodeId, space: Space) {
        let mut notices = self.notices();
        notices.remove(&peer);
        if space != Space::Ample && notices.len() < NOTICES_MAX {
            notices.insert(peer, (space, Instant::now()));
        }
        self.changed.notify_waiters();
    }

    /// Returns the space of a peer. One that has sent no notice counts as ample.
    fn of_peer(&self, peer: NodeId) -> Space {
        self.notices().get(&peer).map_or(Space::Ample, |(space, _)| *space)
    }
}

impl Consensus {
    /// Returns the space on the disk of this server.
    pub fn space(&self) -> Space {
        self.log().space().local()
    }

    /// Returns the free bytes on the disk of this server, besides the reserve; `None` if they are unknown.
    pub fn free_bytes(&self) -> Option<u64> {
        self.log().space().disk.free_bytes()
    }

    /// Returns the bytes of this server's log, checkpoints and reserve.
    ///
    /// # Errors
    /// If the files can't be listed.
    pub async fn data_bytes(&self) -> io::Result<u64> {
        let disk = &self.log().space().disk;
        let listed = Arc::clone(disk);
        crate::tasks::blocking(disk, move || {
            let mut bytes = 0;
            for name in listed.list()? {
                match listed.open(&name) {
                    Ok(file) => bytes += file.len()?,
                    Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                    Err(error) => return Err(error),
                }
            }
            Ok(bytes)
        })
        .await
    }

    /// Returns the size of the reserve without the part for a checkpoint.
    pub fn reserve_bytes_min(&self) -> u64 {
        self.log().space().base_bytes()
    }

    /// Returns the cause if this server stores nothing because its files have vanished.
    pub fn lost_files(&self) -> Option<String> {
        self.log().space().lost_files()
    }

    /// Writes the files again that have vanished, or waits until the writer has. It blocks, and works after a shutdown too.
    pub fn keep_files(&self) -> io::Result<()> {
        self.log().space().keep(Scope::WithSurroundings)
    }

    /// Returns when files have vanished and were written again since the last call.
    pub async fn files_rewritten(&self) {
        self.log().space().files_rewritten.notified().await;
    }

    /// Fails if so many voters have less than `needed` that the others are no majority. A leader counts only the others that
    /// respond.
    pub fn require_space(&self, needed: Space) -> Result<(), NoSpace> {
        let state = self.log().space();
        if state.local() <= needed && state.notices().is_empty() {
            return Ok(());
        }
        let metrics = self.raft().latest();
        let membership = metrics.membership_config.membership();
        let lacks = |id| (if id == self.id() { state.local() } else { state.of_peer(id) }) > needed;
        let responsive =
            responsive_voters(&metrics, self.links(), self.config().election_timeout_max);
        let responds = |id| {
            metrics.state != ServerState::Leader
                || id == self.id()
                || responsive.iter().any(|(_, other)| *other == id)
        };
        let has_majority = membership.get_joint_config().iter().all(|voters| {
            voters.iter().filter(|id| responds(**id) && !lacks(**id)).count() * 2 > voters.len()
        });
        let lacking = membership.voter_ids().filter(|id| lacks(*id)).count();
        if has_majority || lacking == 0 {
            return Ok(());
        }
        Err(NoSpace { lacking, voters: membership.voter_ids().count() })
    }

    /// Returns as soon as no majority can store entries.
    pub(crate) async fn out_of_space(&self) {
        loop {
            let mut changed = pin!(self.log().space().changed.notified());
            changed.as_mut().enable();
            if self.require_space(Space::Short).is_err() {
                return;
            }
            changed.await;
        }
    }
}
