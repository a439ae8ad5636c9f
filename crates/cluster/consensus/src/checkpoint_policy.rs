//! Decides when a checkpoint is due.
//!
//! A checkpoint writes the whole state, so at fixed intervals its cost per entry would grow with the state. A large
//! checkpoint is therefore replaced only when the log after it has reached its size (§5.1.2 of the Raft thesis).

use crate::config::Config;
use crate::disk::Disk;

/// Minimum average size for which entries count. Replaying an entry takes time however small it is, so this bounds the
/// duration of a start, and the memory of the log's index. It is as high as the target of 3 kB written for a put of 1 kB allows.
const ENTRY_COST_BYTES: u64 = 1792;

/// Size up to which a checkpoint is cheap enough to follow the configured limits alone.
const SMALL_CHECKPOINT_BYTES: u64 = 8 << 20;

/// Number and size of applied entries.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LogSize {
    pub(crate) entries: u64,
    pub(crate) bytes: u64,
}

/// The rule for the next checkpoint.
#[derive(Clone, Copy, Debug)]
pub(crate) struct CheckpointPolicy {
    /// No checkpoint is due before the log has reached one of these limits.
    limits: LogSize,
    /// A log in memory doesn't grow with the state, since that would cost memory and save no I/O.
    is_volatile: bool,
}

impl CheckpointPolicy {
    pub(crate) fn new(config: &Config, disk: &dyn Disk) -> Self {
        let limits = LogSize { entries: config.checkpoint_entries, bytes: config.checkpoint_bytes };
        Self { limits, is_volatile: disk.is_volatile() }
    }

    /// Returns whether a checkpoint is due, given the size of the last one and the log after it.
    pub(crate) fn is_due(&self, checkpoint_bytes: u64, log: LogSize) -> bool {
        let is_at_limit = log.entries >= self.limits.entries || log.bytes >= self.limits.bytes;
        let is_cheap = self.is_volatile || checkpoint_bytes <= SMALL_CHECKPOINT_BYTES;
        let replay_cost = log.bytes.max(log.entries.saturating_mul(ENTRY_COST_BYTES));
        is_at_limit && (is_cheap || replay_cost >= checkpoint_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    #[test]
    fn a_checkpoint_is_due_in_proportion_to_the_last_one() {
        // Configured entries, in memory, size of the checkpoint, size of an entry, entries until the next checkpoint.
        let cases = [
            (8192, false, 0, 100, 8192),
            (8192, false, 0, MIB, 128),
            (32, false, 8 * MIB, 100, 32),
            (8192, false, 16 * MIB, MIB, 128),
            (8192, false, 256 * MIB, 10, 149_797),
            (8192, false, 256 * MIB, 4096, 65_536),
            (8192, false, 256 * MIB, MIB, 256),
            (8192, true, 256 * MIB, 10, 8192),
        ];
        for case @ (entries, is_volatile, checkpoint, entry, expected) in cases {
            let limits = LogSize { entries, bytes: 128 * MIB };
            let policy = CheckpointPolicy { limits, is_volatile };
            let is_due = |entries: u64| {
                policy.is_due(checkpoint, LogSize { entries, bytes: entries * entry })
            };
            assert!(!is_due(expected - 1) && is_due(expected), "{case:?}");
        }
    }
}
