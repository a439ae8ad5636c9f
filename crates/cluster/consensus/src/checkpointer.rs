//! Makes checkpoints when they are due, and drops the log that they replace.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use crate::checkpoint;
use crate::checkpoint_pacing::PacedWriter;
use crate::disk::{Disk, Workers};
use crate::durable;
use crate::log::Log;
use crate::metrics;
use crate::raft::machine::{CheckpointFile, CheckpointTracker, PendingCheckpoint, to_file_meta};
use crate::raft::{Raft, SnapshotMeta, from_log_id};
use crate::tasks::{self, Stop};

/// Request for a checkpoint now, with the channel for the result.
pub(crate) type Request = oneshot::Sender<io::Result<()>>;

/// Handle on the task that makes checkpoints.
#[derive(Clone, Debug)]
pub(crate) struct Checkpoints(pub(crate) mpsc::Sender<Request>);

impl Checkpoints {
    /// Makes a checkpoint now, unless the state machine declines.
    pub(crate) async fn make(&self) -> io::Result<()> {
        let stopped = || io::Error::other("the log has stopped");
        let (request, made) = oneshot::channel();
        self.0.send(request).await.map_err(|_| stopped())?;
        made.await.unwrap_or_else(|_| Err(stopped()))
    }
}

/// Name of a checkpoint while it is being written.
const TEMPORARY_FILE: &str = "checkpoint.tmp";

/// Maximum time to wait until the library knows a new checkpoint. The log is dropped after that.
const NOTICE_TIMEOUT: Duration = Duration::from_secs(10);

/// Pause after the state machine has declined a checkpoint. The next try doesn't wait for new entries, since there may be
/// none.
const DECLINED_RETRY_PAUSE: Duration = Duration::from_millis(100);

/// Pause after a checkpoint has failed, for example because the disk was full.
const FAILURE_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Bytes of log that are dropped at a time. The log's writer removes the segments, and appends wait meanwhile.
const PURGE_BYTES: u64 = 32 << 20;

/// Pause between two such steps, in which the writer is free for appends.
const PURGE_PAUSE: Duration = Duration::from_millis(50);

pub(crate) struct Checkpointer {
    pub(crate) raft: Raft,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) tracker: Arc<CheckpointTracker>,
    pub(crate) log: Log,
    pub(crate) trailing_entries: u64,
    pub(crate) trailing_bytes: u64,
}

impl Checkpointer {
    pub(crate) async fn run(self, mut requests: mpsc::Receiver<Request>, stop: Stop) {
        let mut pause = None;
        loop {
            let request = tokio::select! {
                biased;
                () = stop.stopped() => return,
                request = requests.recv() => match request {
                    Some(request) => Some(request),
                    None => return,
                },
                () = self.due(pause) => None,
            };
            if request.is_none() && !self.tracker.is_due() {
                // The notification came while the checkpoint was being made.
                pause = None;
                continue;
            }
            let outcome = self.make().await;
            pause = match &outcome {
                Err(error) => {
                    tracing::warn!(%error, "failed to write a checkpoint of the log");
                    Some(Instant::now() + FAILURE_RETRY_PAUSE)
                }
                Ok(()) => self.tracker.is_due().then(|| Instant::now() + DECLINED_RETRY_PAUSE),
            };
            if let Some(request) = request {
                // The caller may have stopped waiting.
                let _ = request.send(outcome);
            }
        }
    }

    /// Returns when the next checkpoint is due, or after the pause.
    async fn due(&self, pause: Option<Instant>) {
        match pause {
            Some(end) => sleep_until(end).await,
            None => self.tracker.due.notified().await,
        }
    }

    async fn make(&self) -> io::Result<()> {
        let _exclusive = self.tracker.exclusive.lock().await;
        let pending =
            self.raft.with_state_machine(|machine| Box::pin(std::future::ready(machine.freeze())));
        let pending = pending.await.map_err(io::Error::other)?;
        let Some(PendingCheckpoint { view, meta }) = pending else {
            return Ok(());
        };
        if self.tracker.checkpoint() == meta.last_log_id.map(from_log_id)
            && !self.tracker.is_damaged()
        {
            return Ok(());
        }
        view.prepare().await;
        let began = Instant::now();
        let file = match self.write(view, &meta).await {
            Ok(file) => {
                metrics::record(&metrics::PERSIST, began);
                metrics::record(&metrics::FSM_PERSIST, began);
                file
            }
            Err(error) => {
                // On a full disk a partial checkpoint takes space that the log needs. If it was renamed already, there is
                // nothing to remove.
                let _ = self.disk.remove(TEMPORARY_FILE);
                return Err(error);
            }
        };
        announce(&self.raft, &self.tracker, &meta, file).await?;
        metrics::record(&metrics::SNAPSHOT, began);
        let began = Instant::now();
        let dropped = self.drop_log(&meta).await;
        metrics::record(&metrics::COMPACT, began);
        dropped
    }

    /// Writes the file, at normal priority: a starved writer would hold an old state in memory, let the log grow and delay
    /// a shutdown.
    async fn write(
        &self,
        view: Box<dyn crate::machine::StateView>,
        meta: &SnapshotMeta,
    ) -> io::Result<CheckpointFile> {
        let file_meta = to_file_meta(meta);
        let name = checkpoint::file_name(file_meta.last);
        let (disk, log) = (Arc::clone(&self.disk), self.log.clone());
        let write = move || {
            let _scope = scheduler::profile::enter("raft;write checkpoint");
            let file = disk.create(TEMPORARY_FILE)?;
            let mut writer = checkpoint::Writer::new(Arc::clone(&file), &file_meta)?;
            let log_bytes = || log.counts().bytes;
            match disk.workers() {
                Workers::Threads => {
                    view.write_to(&mut PacedWriter::new(&mut writer, &*file, &log_bytes))?
                }
                Workers::Tasks => view.write_to(&mut writer)?,
            }
            writer.finish()?;
            Ok(file)
        };
        durable::simulate_delay(&*self.disk).await;
        let file = if self.disk.is_volatile() {
            // A disk in memory has no threads, but encoding a large state takes as long.
            scheduler::offload(scheduler::Priority::Low, write).await?
        } else {
            tasks::blocking(&self.disk, write).await?
        };
        durable::simulate_delay(&*self.disk).await;
        let disk = Arc::clone(&self.disk);
        let target = name.clone();
        tasks::blocking(&self.disk, move || {
            disk.rename(TEMPORARY_FILE, &target)?;
            disk.sync_dir()?;
            checkpoint::remove_old(&*disk)
        })
        .await?;
        Ok(CheckpointFile { name, file, incoming: None })
    }

    /// Drops the log before the older of the two checkpoints, to which the server falls back if the newer one is damaged.
    async fn drop_log(&self, meta: &SnapshotMeta) -> io::Result<()> {
        let kept = checkpoint::list(&*self.disk)?;
        let newest = meta.last_log_id.map_or(0, |id| id.index);
        if kept.len() < checkpoint::kept(&*self.disk) {
            return Ok(());
        }
        let oldest = kept.first().map_or(0, |id| id.index);
        let end = oldest.min(self.last_droppable(meta, newest));
        if end == 0 {
            return Ok(());
        }
        drop_in_steps(&self.raft, &self.log, end).await
    }

    /// Returns the last entry that no slow follower is likely to need.
    fn last_droppable(&self, meta: &SnapshotMeta, newest: u64) -> u64 {
        let is_alone = meta.last_membership.membership().nodes().count() <= 1;
        if is_alone || self.disk.is_volatile() {
            return newest;
        }
        let start = self.log.first_within(newest + 1, self.trailing_bytes);
        start.saturating_sub(1).max(newest.saturating_sub(self.trailing_entries))
    }
}

/// Makes a checkpoint that is on disk the current one, and returns when the library knows it.
pub(crate) async fn announce(
    raft: &Raft,
    tracker: &CheckpointTracker,
    meta: &SnapshotMeta,
    file: CheckpointFile,
) -> io::Result<()> {
    tracker.set_built(meta.clone(), file);
    raft.trigger().snapshot().await.map_err(io::Error::other)?;
    let last = meta.last_log_id;
    let wait = raft.wait(Some(NOTICE_TIMEOUT));
    let noticed = wait.metrics(|metrics| metrics.snapshot >= last, "checkpoint").await;
    noticed.map(drop).map_err(io::Error::other)
}

/// Drops the log up to the entry `end`, which a checkpoint must have.
pub(crate) async fn drop_in_steps(raft: &Raft, log: &Log, end: u64) -> io::Result<()> {
    let first = log.bounds().0.map_or(0, |dropped| dropped.index + 1);
    for step in purge_steps(first, end, |end| log.first_within(end, PURGE_BYTES)) {
        raft.trigger().purge_log(step).await.map_err(io::Error::other)?;
        tokio::time::sleep(PURGE_PAUSE).await;
    }
    raft.trigger().purge_log(end).await.map_err(io::Error::other)
}

/// Divides the entries from `first` to `last` into steps, and returns the last index of each step but the final one.
///
/// `step_start` returns the first index of the step that ends before the given one.
fn purge_steps(first: u64, last: u64, step_start: impl Fn(u64) -> u64) -> Vec<u64> {
    let previous = |last: &u64| {
        let start = step_start(last + 1);
        (first < start && start <= *last).then(|| start - 1)
    };
    let mut steps: Vec<u64> = std::iter::successors(previous(&last), previous).collect();
    steps.reverse();
    steps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_log_is_dropped_in_steps() {
        let ten_entries = |end: u64| end.saturating_sub(10);
        assert_eq!(purge_steps(0, 35, ten_entries), [5, 15, 25]);
        assert_eq!(purge_steps(16, 35, ten_entries), [25]);
        assert!(purge_steps(26, 35, ten_entries).is_empty());
        assert!(purge_steps(40, 35, ten_entries).is_empty());
        assert!(purge_steps(0, 35, |end| end).is_empty());
    }
}
