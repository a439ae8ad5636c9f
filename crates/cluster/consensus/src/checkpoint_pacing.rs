//! Slows the writing of a checkpoint while the log needs the disk.
//!
//! All servers reach the limit for a checkpoint at the same entry, so a burst of I/O would delay a whole quorum.

use std::io::{self, Write};

use crate::disk::File;
use crate::disk::pacing::{WRITE_STEP_BYTES, paced};

/// The log counts as idle after this many steps without growth. A step may be shorter than a sync of the log.
const IDLE_STEPS: u64 = 8;

/// The growth of the log, for each step and in addition, beyond which the pauses end. Otherwise a slow disk would fill up.
const STEP_GROWTH_MAX: u64 = 2 * WRITE_STEP_BYTES as u64;
const EXTRA_GROWTH_MAX: u64 = 4 << 20;

/// A writer that syncs its file and pauses after each step while the log is busy.
pub(crate) struct PacedWriter<'a> {
    out: &'a mut dyn Write,
    file: &'a dyn File,
    /// Returns the bytes written to the log so far.
    log_bytes: &'a dyn Fn() -> u64,
    /// The bytes written in the current step.
    in_step: usize,
    progress: WrittenBytes,
}

impl<'a> PacedWriter<'a> {
    pub(crate) fn new(
        out: &'a mut dyn Write,
        file: &'a dyn File,
        log_bytes: &'a dyn Fn() -> u64,
    ) -> Self {
        Self { out, file, log_bytes, in_step: 0, progress: WrittenBytes::new(log_bytes()) }
    }
}

impl Write for PacedWriter<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.in_step >= WRITE_STEP_BYTES {
            self.in_step = 0;
            if self.progress.end_step((self.log_bytes)()) {
                paced(|| self.file.sync_data())?;
            }
        }
        let written = self.out.write(bytes)?;
        self.in_step += written;
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }
}

/// How far the checkpoint and the log have come.
struct WrittenBytes {
    steps: u64,
    log_start: u64,
    log_end: u64,
    /// The last step during which the log grew.
    grew_at: u64,
}

impl WrittenBytes {
    fn new(log_bytes: u64) -> Self {
        Self { steps: 0, log_start: log_bytes, log_end: log_bytes, grew_at: 0 }
    }

    /// Returns whether to pause.
    fn end_step(&mut self, log_bytes: u64) -> bool {
        self.steps += 1;
        if log_bytes > self.log_end {
            (self.log_end, self.grew_at) = (log_bytes, self.steps);
        }
        let allowed = self.steps * STEP_GROWTH_MAX + EXTRA_GROWTH_MAX;
        self.steps - self.grew_at < IDLE_STEPS && self.log_end - self.log_start <= allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_checkpoint_pauses_for_a_busy_log_but_does_not_fall_behind_it() {
        // The growth of the log in each step, and the pauses in 100 steps.
        for (growth, pauses) in [(0, 7), (100, 100), (512 << 10, 100), (1 << 20, 8)] {
            let mut progress = WrittenBytes::new(5000);
            let paused = (1..=100).filter(|step| progress.end_step(5000 + step * growth));
            assert_eq!(paused.count(), pauses, "{growth}");
        }
    }
}
