//! Adapter from the Raft library to the caller's state machine, and the state of the current checkpoint.

use std::io::{self, Read};
use std::sync::Arc;

use futures::{Stream, StreamExt};
use locks::{Mutex, MutexGuard};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder};
use tokio::sync::{Notify, OwnedRwLockWriteGuard};
use tokio::time::Instant;

use super::{
    CommandResponse, LogId, Snapshot, SnapshotMeta, StoredMembership, Types, codec, from_log_id,
    to_log_id,
};
use crate::aside::Aside;
use crate::checkpoint;
use crate::checkpoint_policy::{CheckpointPolicy, LogSize};
use crate::disk::{Disk, File, Workers};
use crate::log::{Body, EntryId, Log};
use crate::machine::{Committed, MachineError, Payload, StateMachine, StateView};
use crate::metrics;
use crate::tasks;

/// Maximum number of entries in a batch. A batch becomes visible to readers as a whole.
const BATCH_ENTRIES: usize = 1024;

/// Maximum size of the commands in a batch, unless a single command is larger.
const BATCH_BYTES: usize = 4 << 20;

/// A checkpoint on disk.
#[derive(Clone, Debug)]
pub(crate) struct CheckpointFile {
    pub(crate) name: String,
    /// The open file, which stays readable after its removal.
    pub(crate) file: Arc<dyn File>,
    /// Set for a checkpoint from a leader that isn't installed yet.
    pub(crate) incoming: Option<Arc<IncomingFile>>,
}

/// File of a checkpoint that is being received from a leader. It is removed when the last reference is dropped.
///
/// Each transfer has its own file name, since the checkpoint of an aborted transfer may still be being installed.
#[derive(Debug)]
pub(crate) struct IncomingFile {
    disk: Arc<dyn Disk>,
    name: String,
    pub(crate) file: Arc<dyn File>,
    /// Held while the library has the checkpoint and the state machine doesn't yet.
    append_lock: Mutex<Option<AppendLock>>,
}

/// Blocks append requests of leaders.
pub(crate) type AppendLock = OwnedRwLockWriteGuard<()>;

impl IncomingFile {
    /// Creates the file for a transfer. `number` must be unique since the start of this server.
    pub(crate) fn create(disk: &Arc<dyn Disk>, number: u64) -> io::Result<Self> {
        let name = format!("incoming-{number}.tmp");
        Ok(Self {
            file: disk.create(&name)?,
            disk: Arc::clone(disk),
            name,
            append_lock: Mutex::default(),
        })
    }

    /// Holds the lock until the state machine receives the checkpoint, or the checkpoint is dropped.
    pub(crate) fn hold_lock(&self, append_lock: AppendLock) {
        *self.append_lock.lock() = Some(append_lock);
    }

    fn release_lock(&self) {
        *self.append_lock.lock() = None;
    }
}

impl Drop for IncomingFile {
    fn drop(&mut self) {
        let (disk, name) = (Arc::clone(&self.disk), std::mem::take(&mut self.name));
        // An installed checkpoint has been renamed. If the removal fails, the next start repeats it.
        let remove = move || drop(disk.remove(&name));
        match self.disk.workers() {
            Workers::Tasks => remove(),
            // Removing a large file takes time, and no caller waits for it.
            Workers::Threads => {
                let thread = std::thread::Builder::new().name(String::from("disk"));
                drop(thread.spawn(remove));
            }
        }
    }
}

/// Tracks the applied entries and the current checkpoint, and decides when the next one is due.
#[derive(Debug)]
pub(crate) struct CheckpointTracker {
    state: Mutex<TrackerState>,
    /// Notified when a checkpoint is due.
    pub(crate) due: Notify,
    /// Held while the checkpoint files are being changed.
    pub(crate) exclusive: tokio::sync::Mutex<()>,
    policy: CheckpointPolicy,
}

#[derive(Debug, Default)]
struct TrackerState {
    current: Option<(SnapshotMeta, CheckpointFile)>,
    /// Size of the current checkpoint.
    current_bytes: u64,
    /// See [`StateMachine::retained_bytes`].
    retained_bytes: u64,
    /// Whether the file of the current checkpoint is damaged, so that the next one is due.
    is_damaged: bool,
    /// A new checkpoint that the library hasn't fetched yet.
    built: Option<Snapshot>,
    applied: Option<LogId>,
    /// Entries applied since the current checkpoint.
    since_checkpoint: LogSize,
    /// The part of them that is in the checkpoint that is being written.
    in_progress: LogSize,
}

impl TrackerState {
    fn set_current(&mut self, meta: SnapshotMeta, file: CheckpointFile) {
        // An unknown size only makes the next checkpoint due earlier.
        self.current_bytes = file.file.len().unwrap_or(0);
        self.current = Some((meta, file));
        self.is_damaged = false;
    }
}

impl CheckpointTracker {
    pub(crate) fn new(policy: CheckpointPolicy) -> Self {
        Self { state: Mutex::default(), due: Notify::new(), exclusive: Default::default(), policy }
    }

    fn state(&self) -> MutexGuard<'_, TrackerState> {
        self.state.lock()
    }

    /// Returns the last entry in the current checkpoint.
    pub(crate) fn checkpoint(&self) -> Option<EntryId> {
        self.state().current.as_ref().and_then(|(meta, _)| meta.last_log_id).map(from_log_id)
    }

    /// Returns the current checkpoint with its last entry.
    pub(crate) fn current(&self) -> Option<(EntryId, CheckpointFile)> {
        let (meta, file) = self.state().current.clone()?;
        Some((from_log_id(meta.last_log_id?), file))
    }

    /// Makes the next checkpoint due, because the current one is damaged.
    pub(crate) fn mark_damaged(&self) {
        self.state().is_damaged = true;
        self.due.notify_one();
    }

    pub(crate) fn is_damaged(&self) -> bool {
        self.state().is_damaged
    }

    pub(crate) fn applied(&self) -> Option<EntryId> {
        self.state().applied.map(from_log_id)
    }

    /// Sets a new checkpoint, which is on disk and which the library will fetch.
    pub(crate) fn set_built(&self, meta: SnapshotMeta, file: CheckpointFile) {
        let mut state = self.state();
        // Entries that were applied while it was written count for the next one.
        state.since_checkpoint.entries =
            state.since_checkpoint.entries.saturating_sub(state.in_progress.entries);
        state.since_checkpoint.bytes =
            state.since_checkpoint.bytes.saturating_sub(state.in_progress.bytes);
        // A newer checkpoint from a leader may have been installed meanwhile, and the log before that one is gone.
        if state.current.as_ref().is_none_or(|(current, _)| current.last_log_id <= meta.last_log_id)
        {
            state.set_current(meta.clone(), file.clone());
        }
        state.built = Some(Snapshot { meta, snapshot: file });
    }

    /// Returns about the largest size that a checkpoint could have now: the current one, and all commands since.
    pub(crate) fn next_checkpoint_bytes(&self) -> u64 {
        let state = self.state();
        state.current_bytes + state.since_checkpoint.bytes
    }

    /// Returns whether a checkpoint is due.
    pub(crate) fn is_due(&self) -> bool {
        self.exceeds_limits(&self.state())
    }

    fn exceeds_limits(&self, state: &TrackerState) -> bool {
        let bytes = state.current_bytes + state.retained_bytes;
        state.is_damaged || self.policy.is_due(bytes, state.since_checkpoint)
    }

    /// Marks all entries that are applied so far as part of a checkpoint that is being written.
    fn begin_checkpoint(&self) {
        let mut state = self.state();
        state.in_progress = state.since_checkpoint;
    }

    fn set_current(&self, meta: SnapshotMeta, file: CheckpointFile) {
        self.state().set_current(meta, file);
    }

    fn record_applied(&self, applied: LogId, entries: usize, bytes: usize, retained_bytes: u64) {
        let is_due = {
            let mut state = self.state();
            state.applied = Some(applied);
            state.retained_bytes = retained_bytes;
            state.since_checkpoint.entries += entries as u64;
            state.since_checkpoint.bytes += bytes as u64;
            self.exceeds_limits(&state)
        };
        if is_due {
            self.due.notify_one();
        }
    }
}

/// The caller's state machine with its last applied entry.
pub(crate) struct Machine {
    /// `None` while it is being restored on another thread. The lock is never contended; the library requires `Sync`.
    machine: Mutex<Option<Box<dyn StateMachine>>>,
    disk: Arc<dyn Disk>,
    applied: Option<LogId>,
    membership: StoredMembership,
    tracker: Arc<CheckpointTracker>,
    /// Damaged checkpoints that were skipped at the start, with the reason.
    damaged: Vec<(EntryId, String)>,
}

/// A view of the state with its metadata, for a checkpoint.
pub(crate) struct PendingCheckpoint {
    pub(crate) view: Box<dyn StateView>,
    pub(crate) meta: SnapshotMeta,
}

impl Machine {
    pub(crate) fn new(
        machine: Box<dyn StateMachine>,
        disk: Arc<dyn Disk>,
        tracker: Arc<CheckpointTracker>,
    ) -> Self {
        Self {
            machine: Mutex::new(Some(machine)),
            disk,
            applied: None,
            membership: StoredMembership::default(),
            tracker,
            damaged: Vec::new(),
        }
    }

    fn machine(&mut self) -> &mut Option<Box<dyn StateMachine>> {
        self.machine.get_mut()
    }

    /// Restores the state machine from the newest valid checkpoint, if there is one.
    pub(crate) fn load(&mut self) -> Result<(), LoadError> {
        for id in checkpoint::list(&*self.disk)?.into_iter().rev() {
            let name = checkpoint::file_name(id);
            // Verified first: after a partial restore the state machine couldn't replay the log from the start.
            match check(&*self.disk, &name).and_then(|()| self.load_one(&name)) {
                Err(LoadError::Damaged { file, reason }) => {
                    tracing::error!(
                        file,
                        reason,
                        "a checkpoint is damaged, trying the one before it"
                    );
                    self.damaged.push((id, reason));
                }
                loaded => return loaded,
            }
        }
        Ok(())
    }

    /// Returns the error of the newest checkpoint, if it was skipped.
    pub(crate) fn newest_damage(&self) -> Option<LoadError> {
        let (id, reason) = self.damaged.first()?;
        Some(LoadError::Damaged { file: checkpoint::file_name(*id), reason: reason.clone() })
    }

    /// Returns an error if the log doesn't contain the entries of the damaged checkpoints. That is possible for a checkpoint
    /// from a leader, and the server would lose entries that it acknowledged.
    pub(crate) fn check_replaced(&self, log: &Log) -> Result<(), LoadError> {
        for (id, reason) in &self.damaged {
            if log.id_at(id.index)? != Some(*id) {
                return Err(LoadError::Damaged {
                    file: checkpoint::file_name(*id),
                    reason: reason.clone(),
                });
            }
        }
        Ok(())
    }

    /// Renames the damaged checkpoints, so that they don't count as checkpoints to keep in place of valid ones. Called when
    /// the server is known not to need them. The last one stays for inspection.
    pub(crate) fn set_damaged_aside(&mut self) -> io::Result<()> {
        for (id, _) in self.damaged.drain(..) {
            let file = checkpoint::file_name(id);
            let kept_as = Aside::Damaged.checkpoint(&*self.disk, &file)?;
            tracing::error!(file, kept_as, "renamed a damaged checkpoint");
        }
        Ok(())
    }

    fn load_one(&mut self, name: &str) -> Result<(), LoadError> {
        let file = self.disk.open(name)?;
        let machine = self.machine().as_mut().expect("nothing else restores it yet");
        let meta = install(&mut **machine, Arc::clone(&file), name)?;
        let meta = to_snapshot_meta(&meta).map_err(|reason| LoadError::Damaged {
            file: String::from(name),
            reason: String::from(reason),
        })?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        self.tracker.state().applied = self.applied;
        self.tracker
            .set_current(meta, CheckpointFile { name: String::from(name), file, incoming: None });
        Ok(())
    }

    pub(crate) fn applied(&self) -> Option<EntryId> {
        self.applied.map(from_log_id)
    }

    /// Returns the membership as of the last applied entry.
    pub(crate) fn membership(&self) -> &super::Membership {
        self.membership.membership()
    }

    /// Replaces the state by a verified checkpoint. After an error the state is lost, which stops the server.
    async fn restore(&mut self, file: Arc<dyn File>, name: String) -> io::Result<()> {
        let mut machine =
            self.machine().take().ok_or_else(|| io::Error::other("the state is lost"))?;
        let restore = move || match install(&mut *machine, file, &name) {
            Ok(_) => Ok(machine),
            Err(LoadError::Damaged { reason, .. }) => Err(io::Error::other(reason)),
            Err(LoadError::Machine(error)) => Err(io::Error::other(error.reason)),
            Err(LoadError::Io(error)) => Err(error),
        };
        let began = Instant::now();
        *self.machine() = Some(tasks::blocking(&self.disk, restore).await?);
        metrics::record(&metrics::FSM_RESTORE, began);
        Ok(())
    }

    /// Replaces the state by a checkpoint at the applied entry `last`, and applies the entries after it again.
    pub(crate) async fn rewind(
        &mut self,
        last: EntryId,
        checkpoint: CheckpointFile,
        log: &Log,
    ) -> io::Result<()> {
        if log.id_at(last.index)? != Some(last) {
            return Err(io::Error::other("the log does not continue the checkpoint"));
        }
        self.restore(checkpoint.file, checkpoint.name).await?;
        let mut machine =
            self.machine().take().ok_or_else(|| io::Error::other("the state is lost"))?;
        let end = self.applied.map_or(0, |applied| applied.index + 1);
        let mut next = last.index + 1;
        while next < end {
            let entries = log.read(next, end, BATCH_BYTES)?;
            next = entries.last().ok_or(io::ErrorKind::UnexpectedEof)?.id.index + 1;
            let batch = entries.into_iter().map(|entry| Committed {
                index: entry.id.index,
                term: entry.id.term,
                payload: match entry.body {
                    Body::Blank => Payload::Blank,
                    Body::Command(command) => Payload::Command(command),
                    Body::Membership(_) => Payload::Membership,
                },
            });
            machine.apply(batch.collect()).await.map_err(io::Error::other)?;
        }
        *self.machine() = Some(machine);
        Ok(())
    }

    /// Returns a view for a checkpoint, unless the state machine declines.
    pub(crate) fn freeze(&mut self) -> Option<PendingCheckpoint> {
        let last_log_id = self.applied?;
        let began = Instant::now();
        let view = self.machine().as_mut()?.view()?;
        metrics::record(&metrics::FSM_SNAPSHOT, began);
        self.tracker.begin_checkpoint();
        let meta = SnapshotMeta {
            last_log_id: Some(last_log_id),
            last_membership: self.membership.clone(),
        };
        Some(PendingCheckpoint { view, meta })
    }
}

/// Error of loading a checkpoint.
#[derive(Debug)]
pub(crate) enum LoadError {
    Damaged { file: String, reason: String },
    Machine(MachineError),
    Io(io::Error),
}

impl From<io::Error> for LoadError {
    fn from(error: io::Error) -> Self {
        Self::Io(error)
    }
}

/// Reader that keeps the error of the underlying checkpoint, since the state machine may convert it or drop it.
struct ErrorCapture<R> {
    inner: R,
    error: Option<String>,
}

impl<R: Read> Read for ErrorCapture<R> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        self.inner.read(out).inspect_err(|error| self.error = Some(error.to_string()))
    }
}

/// Verifies a checkpoint.
fn check(disk: &dyn Disk, name: &str) -> Result<(), LoadError> {
    let checked = checkpoint::open(disk, name).and_then(checkpoint::Reader::check);
    match checked {
        Ok(_) => Ok(()),
        Err(error) => {
            Err(LoadError::Damaged { file: String::from(name), reason: error.to_string() })
        }
    }
}

/// Restores a state machine from a checkpoint file, and verifies all of it.
fn install(
    machine: &mut dyn StateMachine,
    file: Arc<dyn File>,
    name: &str,
) -> Result<checkpoint::Meta, LoadError> {
    let began = Instant::now();
    let damaged = |reason: String| LoadError::Damaged { file: String::from(name), reason };
    let reader = checkpoint::Reader::new(checkpoint::FileSource { file, offset: 0 })
        .map_err(|error| damaged(error.to_string()))?;
    let mut capture = ErrorCapture { inner: reader, error: None };
    let outcome = machine.install(&mut capture);
    if let Some(problem) = capture.error {
        return Err(damaged(problem));
    }
    outcome.map_err(LoadError::Machine)?;
    // Verifies what the state machine has not read.
    let meta = capture.inner.check().map_err(|error| damaged(error.to_string()))?;
    metrics::LAST_RESTORE.set(began.elapsed().as_secs_f64() * 1000.0);
    Ok(meta)
}

fn to_snapshot_meta(meta: &checkpoint::Meta) -> Result<SnapshotMeta, &'static str> {
    let membership =
        codec::decode_membership(&meta.membership).map_err(|codec::Malformed(reason)| reason)?;
    Ok(SnapshotMeta {
        last_log_id: Some(to_log_id(meta.last)),
        last_membership: StoredMembership::new(meta.membership_id.map(to_log_id), membership),
    })
}

/// Converts the library's metadata to those of a checkpoint file.
pub(crate) fn to_file_meta(meta: &SnapshotMeta) -> checkpoint::Meta {
    checkpoint::Meta {
        last: meta.last_log_id.map(from_log_id).unwrap_or_default(),
        membership_id: meta.last_membership.log_id().map(from_log_id),
        membership: codec::encode_membership(meta.last_membership.membership()),
    }
}

/// Syncs and verifies a checkpoint file from a leader.
pub(crate) fn check_incoming(
    incoming: Arc<IncomingFile>,
) -> io::Result<(SnapshotMeta, CheckpointFile)> {
    let file = Arc::clone(&incoming.file);
    file.sync_data()?;
    let source = checkpoint::FileSource { file: Arc::clone(&file), offset: 0 };
    let meta = checkpoint::Reader::new(source)?.check()?;
    let meta = to_snapshot_meta(&meta).map_err(io::Error::other)?;
    Ok((meta, CheckpointFile { name: incoming.name.clone(), file, incoming: Some(incoming) }))
}

impl RaftStateMachine<Types> for Machine {
    type SnapshotData = CheckpointFile;
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        Ok((self.applied, self.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<EntryResponder<Types>>> + Unpin + OptionalSend,
    {
        let mut batch = Vec::new();
        let mut responders = Vec::new();
        let mut last = None;
        let mut bytes = 0;
        loop {
            let next = entries.next().await;
            let is_end = next.is_none();
            if let Some(next) = next {
                let (entry, responder) = next?;
                let payload = match entry.payload {
                    EntryPayload::Blank => Payload::Blank,
                    EntryPayload::Normal(command) => {
                        bytes += command.0.len();
                        Payload::Command(command.0)
                    }
                    EntryPayload::Membership(membership) => {
                        self.membership = StoredMembership::new(Some(entry.log_id), membership);
                        Payload::Membership
                    }
                };
                batch.push(Committed {
                    index: entry.log_id.index,
                    term: entry.log_id.leader_id.term,
                    payload,
                });
                responders.push(responder);
                last = Some(entry.log_id);
            }
            let is_full = batch.len() >= BATCH_ENTRIES || bytes >= BATCH_BYTES;
            if (is_full || is_end)
                && let Some(last) = last.take()
            {
                let count = batch.len();
                let machine =
                    self.machine().as_mut().ok_or_else(|| io::Error::other("the state is lost"))?;
                let began = Instant::now();
                let replies = machine
                    .apply(std::mem::take(&mut batch))
                    .await
                    .map_err(|error| io::Error::other(error.reason))?;
                let retained_bytes = machine.retained_bytes();
                metrics::record_applied(count, began);
                if replies.len() != count {
                    return Err(io::Error::other(
                        "the state machine did not return a response for each entry",
                    ));
                }
                self.applied = Some(last);
                self.tracker.record_applied(last, count, bytes, retained_bytes);
                bytes = 0;
                for (responder, reply) in responders.drain(..).zip(replies) {
                    if let Some(responder) = responder {
                        responder.send(CommandResponse(reply));
                    }
                }
            }
            if is_end {
                return Ok(());
            }
            if is_full {
                // The entries are always ready, so a long backlog would be one step of the event loop.
                tokio::task::yield_now().await;
            }
        }
    }

    async fn try_create_snapshot_builder(&mut self, _force: bool) -> Option<Builder> {
        // `Checkpointer` writes the file before the library asks for it, so that a full disk doesn't stop the server.
        self.tracker.state().built.take().map(|built| Builder { built: Some(built) })
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        Builder { built: self.tracker.state().built.take() }
    }

    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: CheckpointFile,
    ) -> io::Result<()> {
        let name = checkpoint::file_name(meta.last_log_id.map(from_log_id).unwrap_or_default());
        if let Some(incoming) = &snapshot.incoming {
            incoming.release_lock();
            crate::durable::simulate_delay(&*self.disk).await;
            let (disk, from, to) = (Arc::clone(&self.disk), snapshot.name.clone(), name.clone());
            tasks::blocking(&self.disk, move || {
                disk.rename(&from, &to)?;
                disk.sync_dir()
            })
            .await?;
        }
        self.restore(Arc::clone(&snapshot.file), name.clone()).await?;
        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();
        {
            let mut state = self.tracker.state();
            state.applied = self.applied;
            state.since_checkpoint = LogSize::default();
            state.in_progress = LogSize::default();
            state.set_current(
                meta.clone(),
                CheckpointFile { name, file: snapshot.file, incoming: None },
            );
        }
        let disk = Arc::clone(&self.disk);
        tasks::blocking(&self.disk, move || checkpoint::remove_old(&*disk)).await
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<Snapshot>> {
        let current = self.tracker.state().current.clone();
        Ok(current.map(|(meta, file)| Snapshot { meta, snapshot: file }))
    }
}

/// Snapshot builder that returns a checkpoint which is already written.
pub(crate) struct Builder {
    built: Option<Snapshot>,
}

impl RaftSnapshotBuilder<Types> for Builder {
    type SnapshotData = CheckpointFile;

    async fn build_snapshot(&mut self) -> io::Result<Snapshot> {
        self.built.take().ok_or_else(|| io::Error::other("there is no new checkpoint"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn a_slow_checkpoint_does_not_replace_a_newer_one() {
        let disk = MemoryDisk::new();
        let tracker =
            CheckpointTracker::new(CheckpointPolicy::new(&crate::Config::default(), &disk));
        let meta = |index| SnapshotMeta {
            last_log_id: Some(to_log_id(EntryId { index, term: 1 })),
            last_membership: StoredMembership::default(),
        };
        let file = |name: &str| {
            let file = disk.create(name).unwrap();
            file.write_at(0, name.as_bytes()).unwrap();
            CheckpointFile { name: String::from(name), file, incoming: None }
        };
        tracker.set_current(meta(20), file("installed"));
        tracker.set_built(meta(10), file("slow"));
        assert_eq!(tracker.checkpoint(), Some(EntryId { index: 20, term: 1 }));
        assert_eq!(tracker.state().current_bytes, 9);
    }

    #[test]
    fn a_checkpoint_that_would_free_no_space_is_not_due() {
        let directory = tempfile::tempdir().unwrap();
        let disk = crate::RealDisk::open(directory.path()).unwrap();
        let tracker =
            CheckpointTracker::new(CheckpointPolicy::new(&crate::Config::default(), &disk));
        tracker.state().current_bytes = 150 << 20;
        let last = to_log_id(EntryId { index: 20, term: 1 });
        // A restore has replaced the whole state, which stays for an undo.
        tracker.record_applied(last, 200, 160 << 20, 150 << 20);
        assert!(!tracker.is_due());
        // That state has expired.
        tracker.record_applied(last, 1, 10, 0);
        assert!(tracker.is_due());
    }

    #[test]
    fn a_transfer_removes_only_its_own_file() {
        let disk: Arc<dyn Disk> = Arc::new(MemoryDisk::new());
        let first = Arc::new(IncomingFile::create(&disk, 1).unwrap());
        let file = checkpoint::Writer::new(Arc::clone(&first.file), &checkpoint::Meta::default());
        file.unwrap().finish().unwrap();
        let refused = check_incoming(Arc::clone(&first));
        assert!(refused.is_err(), "it has no members");
        let second = IncomingFile::create(&disk, 2).unwrap();
        second.file.write_at(0, b"other").unwrap();
        assert!(first.file.len().unwrap() > 5);
        // An installed checkpoint has been renamed, and stays.
        disk.rename(&first.name, "checkpoint").unwrap();
        drop((first, second));
        assert_eq!(disk.list().unwrap(), ["checkpoint"]);
    }
}
