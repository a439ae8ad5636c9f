//! The next segment, which is filled with zeros in the background so that syncs don't have to allocate blocks.
//!
//! If it isn't ready in time, the writer only reserves the segment's space, and syncs are slower.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use crate::disk::pacing::{WRITE_STEP_BYTES, paced};
use crate::disk::{Disk, Workers};

/// Name of the file.
pub(super) const FILE: &str = "spare";

/// The size from which a group gains nothing from zeros, since writing them costs more than allocating its blocks.
const LARGE_GROUP_BYTES: u64 = 128 << 10;

/// The preallocation of the next segment.
#[derive(Debug, Default)]
pub(super) struct Spare {
    /// Returns whether the file is complete. A failed one stays here until the next segment, so that a full disk isn't
    /// filled again and again.
    thread: Option<JoinHandle<bool>>,
    is_ready: bool,
    /// The bytes of small groups in the current segment.
    small_bytes: u64,
    is_cancelled: Arc<AtomicBool>,
}

impl Spare {
    /// Counts a group of the current segment, and returns whether the next segment is worth preparing.
    pub(super) fn is_due_after(&mut self, group_bytes: u64, capacity: u64) -> bool {
        if group_bytes < LARGE_GROUP_BYTES {
            self.small_bytes += group_bytes;
        }
        self.small_bytes > capacity / 8
    }

    /// Returns whether no preallocation has begun for the next segment.
    pub(super) fn is_absent(&self) -> bool {
        !self.is_ready && self.thread.is_none()
    }

    /// Starts the preallocation, at most once for a segment. Does nothing on disks in memory.
    pub(super) fn prepare(&mut self, disk: &Arc<dyn Disk>, capacity: u64) {
        if !self.is_absent() || disk.workers() == Workers::Tasks {
            return;
        }
        self.is_cancelled = Arc::default();
        let (disk, is_cancelled) = (Arc::clone(disk), Arc::clone(&self.is_cancelled));
        let run = move || {
            let is_complete = fill(&*disk, capacity, &is_cancelled).is_ok();
            if !is_complete {
                // On a full disk the file takes space that the log needs. If this fails, the next start removes it.
                let _ = disk.remove(FILE);
            }
            is_complete
        };
        self.thread = thread::Builder::new().name(String::from("log-spare")).spawn(run).ok();
    }

    /// Begins a segment, and returns whether the file is complete. If so, it belongs to the caller.
    pub(super) fn take(&mut self) -> bool {
        self.small_bytes = 0;
        if self.thread.as_ref().is_some_and(JoinHandle::is_finished) {
            self.stop();
        }
        std::mem::take(&mut self.is_ready)
    }

    /// Ends the thread, and returns whether the file is complete.
    pub(super) fn stop(&mut self) -> bool {
        if let Some(thread) = self.thread.take() {
            self.is_cancelled.store(true, Ordering::Relaxed);
            self.is_ready = thread.join().unwrap_or(false);
        }
        self.is_ready
    }
}

fn fill(disk: &dyn Disk, capacity: u64, is_cancelled: &AtomicBool) -> io::Result<()> {
    let _scope = scheduler::profile::enter("raft;preallocate log");
    let file = disk.create(FILE)?;
    let zeros = vec![0; WRITE_STEP_BYTES];
    for offset in (0..capacity).step_by(WRITE_STEP_BYTES) {
        if is_cancelled.load(Ordering::Relaxed) {
            return Err(io::ErrorKind::Interrupted.into());
        }
        let len = usize::try_from(capacity - offset)
            .map_or(WRITE_STEP_BYTES, |it| it.min(WRITE_STEP_BYTES));
        paced(|| file.write_at(offset, &zeros[..len]).and_then(|()| file.sync_data()))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::MemoryDisk;

    #[test]
    fn only_small_groups_cause_a_preallocation() {
        let mut spare = Spare::default();
        for (group, expected) in [(64 << 10, Some(33)), (128 << 10, None)] {
            assert_eq!((1..=128).find(|_| spare.is_due_after(group, 16 << 20)), expected);
            assert!(!spare.take());
        }
    }

    #[test]
    fn the_file_gets_the_exact_capacity_unless_it_is_cancelled() {
        let (disk, capacity) = (MemoryDisk::new(), 2 * WRITE_STEP_BYTES as u64 + 8);
        fill(&disk, capacity, &AtomicBool::new(false)).unwrap();
        assert_eq!(disk.open(FILE).unwrap().len().unwrap(), capacity);
        let cancelled = fill(&disk, capacity, &AtomicBool::new(true)).unwrap_err();
        assert_eq!(cancelled.kind(), io::ErrorKind::Interrupted);
    }
}
