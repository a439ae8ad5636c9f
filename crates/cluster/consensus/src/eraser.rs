//! Removes the entries up to an index from the disk, with the checkpoints from before them.
//!
//! A dropped entry stays in its file until the whole segment is dropped. So the segment is closed, a checkpoint replaces it,
//! and then the files go. Each step follows from the files alone, so a restart continues the work.

use std::io;
use std::sync::Arc;

use crate::checkpointer::{Checkpoints, drop_in_steps};
use crate::disk::Disk;
use crate::log::{Log, completion};
use crate::raft::Raft;
use crate::raft::machine::CheckpointTracker;
use crate::{checkpoint, tasks};

pub(crate) struct Eraser<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) log: &'a Log,
    pub(crate) tracker: &'a CheckpointTracker,
    pub(crate) checkpoints: &'a Checkpoints,
}

impl Eraser<'_> {
    /// Takes the next step. Returns `true` if none was left.
    pub(crate) async fn step(&self, index: u64) -> io::Result<bool> {
        if self.log.space().checkpoint_disk().is_volatile() {
            return Ok(true);
        }
        match self.log.end_of_segment(index) {
            None => return self.remove_checkpoints(index).await.map(|removed| removed == 0),
            Some((_, true)) => {
                let (done, closed) = completion();
                self.log.close_segment(done);
                closed.await?;
            }
            Some((end, false)) => self.drop_through(end.max(index)).await?,
        }
        Ok(false)
    }

    async fn drop_through(&self, end: u64) -> io::Result<()> {
        if !self.has_checkpoint(end) && self.tracker.applied().is_some_and(|it| it.index >= end) {
            self.checkpoints.make().await?;
        }
        // The last entries of the segment may not be committed yet, and the state machine may decline.
        if !self.has_checkpoint(end) {
            return Ok(());
        }
        self.remove_checkpoints(end).await?;
        match self.log.bounds().0.filter(|dropped| dropped.index >= end) {
            // The entries were dropped while their segment was open, and the library doesn't drop them twice.
            Some(dropped) => self.log.drop_through(dropped, Box::new(drop)),
            None => drop_in_steps(self.raft, self.log, end).await?,
        }
        Ok(())
    }

    fn has_checkpoint(&self, index: u64) -> bool {
        !self.tracker.is_damaged() && self.tracker.checkpoint().is_some_and(|it| it.index >= index)
    }

    /// Removes the checkpoints before an index, if a sound one replaces them. Returns how many there were.
    async fn remove_checkpoints(&self, index: u64) -> io::Result<usize> {
        let _exclusive = self.tracker.exclusive.lock().await;
        let (disk, is_replaced) = (self.log.space().checkpoint_disk(), self.has_checkpoint(index));
        let files: Arc<dyn Disk> = Arc::clone(&disk);
        let remove = move || {
            let mut older = checkpoint::list(&*files)?;
            older.retain(|id| id.index < index);
            for id in older.iter().filter(|_| is_replaced) {
                files.retire(&checkpoint::file_name(*id))?;
            }
            Ok(older.len())
        };
        tasks::blocking(&disk, remove).await
    }
}
