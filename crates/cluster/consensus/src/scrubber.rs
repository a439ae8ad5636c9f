//! Verifies the files of a running server, and repairs them.
//!
//! The state in memory is the repair: a damaged checkpoint is written again, and a damaged segment is dropped behind a new
//! checkpoint. So this needs no peers.

use std::io::{self, Read};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{Notify, oneshot};
use tokio::time::{Instant, sleep, sleep_until};

use crate::aside::Aside;
use crate::checkpoint;
use crate::checkpointer::Checkpoints;
use crate::disk::Disk;
use crate::durable::{self, IDENTITY_FILE, VOTE_FILE};
use crate::identity;
use crate::log::damage::DamagedSegment;
use crate::log::{EntryId, Log};
use crate::raft::Raft;
use crate::raft::machine::CheckpointTracker;
use crate::raft::storage::Storage;
use crate::tasks::{self, Stop};
use crate::{Config, NodeId};

/// Time between two passes over all files.
const INTERVAL: Duration = Duration::from_secs(24 * 60 * 60);

/// Bytes of a checkpoint that are verified at a time: the size of a segment.
const STEP_BYTES: u64 = 16 << 20;

/// Pause after each segment and each such step of the daily pass, which leaves the disk to the log.
const STEP_PAUSE: Duration = Duration::from_secs(1);

/// Pause between two steps of the repair of a segment.
const REPAIR_PAUSE: Duration = Duration::from_millis(100);

/// Time between two log lines about a repair that doesn't end.
const REMINDER_INTERVAL: Duration = Duration::from_secs(60);

pub(crate) struct Scrubber {
    pub(crate) id: NodeId,
    pub(crate) config: Config,
    pub(crate) raft: Raft,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) log: Log,
    pub(crate) storage: Storage,
    pub(crate) tracker: Arc<CheckpointTracker>,
    pub(crate) checkpoints: Checkpoints,
    /// Notified when the transfer of a checkpoint failed in a way that damage would explain.
    pub(crate) suspicion: Arc<Notify>,
}

impl Scrubber {
    pub(crate) async fn run(self, stop: Stop) {
        let daily = async {
            loop {
                sleep(INTERVAL).await;
                self.verify_all().await;
            }
        };
        let suspected = async {
            loop {
                self.suspicion.notified().await;
                if let Some(current) = self.tracker.checkpoint() {
                    self.verify_checkpoint(current, Duration::ZERO).await;
                }
            }
        };
        let reported = async {
            loop {
                self.log.damage_reported().await;
                self.repair_log().await;
            }
        };
        tokio::select! {
            biased;
            () = stop.stopped() => {}
            () = daily => {}
            () = suspected => {}
            () = reported => {}
        }
    }

    async fn verify_all(&self) {
        if self.disk.is_volatile() {
            return;
        }
        for sequence in self.log.sequences() {
            let log = self.log.clone();
            let verify = move || {
                log.verify(sequence);
                Ok(())
            };
            if let Err(error) = tasks::blocking(&self.disk, verify).await {
                tracing::warn!(%error, "failed to verify a segment of the log");
            }
            sleep(STEP_PAUSE).await;
        }
        // The current one is verified even if its file has disappeared.
        let mut ids = checkpoint::list(&*self.disk).unwrap_or_default();
        ids.extend(self.tracker.checkpoint().filter(|current| !ids.contains(current)));
        for id in ids {
            self.verify_checkpoint(id, STEP_PAUSE).await;
        }
        if self.is_damaged(VOTE_FILE) {
            self.storage.rewrite_vote();
        }
        if self.is_damaged(IDENTITY_FILE) {
            let content = identity::encode(self.id, &self.config);
            self.log.replace(IDENTITY_FILE, content, Box::new(drop));
        }
    }

    /// Verifies a small file, and logs damage.
    fn is_damaged(&self, file: &str) -> bool {
        let reason = match durable::read(&*self.disk, file) {
            Ok(durable::Read::Content(_)) => return false,
            Ok(durable::Read::Missing) => String::from("the file is missing"),
            Ok(durable::Read::Damaged(reason)) => String::from(reason),
            Err(error) => error.to_string(),
        };
        tracing::error!(file, reason, "a file of the log is damaged, writing it again");
        true
    }

    /// Verifies a checkpoint. A damaged one is set aside, and replaced if it is the current one.
    async fn verify_checkpoint(&self, id: EntryId, pause: Duration) {
        if self.tracker.is_damaged() {
            return;
        }
        let name = checkpoint::file_name(id);
        let Err(error) = self.read_checkpoint(&name, pause).await else { return };
        let is_current = self.tracker.checkpoint() == Some(id);
        if error.kind() == io::ErrorKind::NotFound && !is_current {
            return;
        }
        tracing::error!(file = name, %error, is_current, "a checkpoint is damaged, replacing it");
        let disk = Arc::clone(&self.disk);
        let set_aside = move || Aside::Damaged.checkpoint(&*disk, &name);
        if let Err(error) = tasks::blocking(&self.disk, set_aside).await {
            tracing::warn!(%error, "failed to rename a damaged checkpoint");
        }
        if is_current {
            self.tracker.mark_damaged();
        }
    }

    async fn read_checkpoint(&self, name: &str, pause: Duration) -> io::Result<()> {
        let mut reader = checkpoint::open(&*self.disk, name)?;
        loop {
            let step = move || {
                let read = io::copy(&mut reader.by_ref().take(STEP_BYTES), &mut io::sink())?;
                Ok((read == STEP_BYTES).then_some(reader))
            };
            match tasks::blocking(&self.disk, step).await? {
                Some(unfinished) => reader = unfinished,
                None => return Ok(()),
            }
            sleep(pause).await;
        }
    }

    /// Drops the log up to the end of a damaged segment.
    async fn repair_log(&self) {
        let Some(DamagedSegment { file, reason, .. }) = self.log.damage() else { return };
        tracing::error!(
            file,
            reason,
            "a segment of the log is damaged, replacing it by a checkpoint"
        );
        let mut reminder = Instant::now() + REMINDER_INTERVAL;
        while let Some(damage) = self.log.damage() {
            match self.repair_step(&damage).await {
                Ok(()) => sleep(REPAIR_PAUSE).await,
                Err(error) => {
                    tracing::warn!(file, %error, "failed to replace a damaged segment");
                    sleep_until(reminder).await;
                }
            }
            if Instant::now() >= reminder {
                tracing::warn!(file, "a damaged segment is still in use");
                reminder = Instant::now() + REMINDER_INTERVAL;
            }
        }
        tracing::info!(file, "the damaged segment is replaced");
    }

    /// Drops as much as is applied. The rest may be committed only after a follower has received a checkpoint.
    async fn repair_step(&self, damage: &DamagedSegment) -> io::Result<()> {
        if damage.is_current {
            let (done, closed) = oneshot::channel();
            self.log.close_segment(Box::new(move |outcome| drop(done.send(outcome))));
            return closed.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed")));
        }
        if let Some(dropped) = self.log.bounds().0
            && dropped.index + 1 >= damage.end
        {
            // The segment has no entries of its own, so dropping entries has passed it by.
            self.log.drop_through(dropped, Box::new(drop));
            return Ok(());
        }
        let Some(applied) = self.tracker.applied() else { return Ok(()) };
        let last = applied.index.min(damage.end.saturating_sub(1));
        if self.tracker.checkpoint().is_none_or(|checkpoint| checkpoint.index < last) {
            self.checkpoints.make().await?;
        }
        self.raft.trigger().purge_log(last).await.map_err(io::Error::other)
    }
}
