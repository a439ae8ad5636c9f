//! Notices that earlier versions of the state fill the leader's memory.
//!
//! A checkpoint and each snapshot hold the version at which they began. A writer that replaces its data faster than they are
//! written doesn't grow the state, but leaves a copy of it to each of them.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed};

use model::capacity::PROCESS_BYTES;

use crate::local::LocalServer;

/// The bytes of log entries between two measurements.
const MEASURE_EVERY_BYTES: usize = 1 << 20;

/// Whether the leader's memory is nearly used up by something that passes.
#[derive(Default)]
pub(super) struct Pressure {
    unmeasured_bytes: AtomicUsize,
    is_high: AtomicBool,
}

impl Pressure {
    /// Counts an entry, and returns whether the pressure is high. While it is, each call measures.
    pub(super) fn is_high_with(&self, local: &LocalServer, entry_bytes: usize) -> bool {
        let unmeasured = self.unmeasured_bytes.fetch_add(entry_bytes, Relaxed) + entry_bytes;
        if unmeasured < MEASURE_EVERY_BYTES && !self.is_high.load(Relaxed) {
            return false;
        }
        self.unmeasured_bytes.store(0, Relaxed);
        let used = local.config.capacity.used_memory.as_ref().and_then(|probe| probe());
        let mut is_high = false;
        if let (Some(used), Some(memory)) = (used, local.capacity.rooms().own.memory_bytes) {
            let is_nearly_full = used + PROCESS_BYTES + memory / 8 > memory;
            // What the state itself takes doesn't pass, so slower writes would not help.
            let lasting = local.state.view().size().total() / 4 * 5 + PROCESS_BYTES;
            is_high = is_nearly_full && used > lasting;
        }
        self.is_high.store(is_high, Relaxed);
        is_high
    }
}
