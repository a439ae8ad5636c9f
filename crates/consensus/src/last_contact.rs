//! Time of the last message from the leader. It is read for every stale read, so it costs one atomic load.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use tokio::time::Instant;

/// Time at which this server last accepted a message of its leader.
#[derive(Debug)]
pub(crate) struct LastContact {
    started: Instant,
    /// Nanoseconds from `started` to the last message, plus one; 0 if there was none.
    last: AtomicU64,
}

impl Default for LastContact {
    fn default() -> Self {
        Self { started: Instant::now(), last: AtomicU64::new(0) }
    }
}

impl LastContact {
    /// Records a message by the time of its arrival, not of its completion.
    pub(crate) fn record(&self, arrived: Instant) {
        let nanoseconds = arrived.saturating_duration_since(self.started).as_nanos();
        let nanoseconds = u64::try_from(nanoseconds).unwrap_or(u64::MAX - 1);
        // Messages may be completed in another order than they arrived.
        self.last.fetch_max(nanoseconds + 1, Ordering::Relaxed);
    }

    /// Returns the time since the last message; `None` if there was none.
    pub(crate) fn age(&self) -> Option<Duration> {
        let last = self.last.load(Ordering::Relaxed).checked_sub(1)?;
        Some(self.started.elapsed().saturating_sub(Duration::from_nanos(last)))
    }
}
