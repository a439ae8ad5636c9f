//! How much a journal keeps.

use std::time::Duration;

/// Settings of history. Whether it is enabled is replicated state.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct HistoryConfig {
    /// Whether the first leader of a new cluster enables history. Default: false, though an agent's is true.
    pub bootstrap: bool,
    /// How much the journal keeps, until [`Journal::set_limits`](crate::Journal::set_limits) is called.
    pub limits: Limits,
}

/// The bounds beyond which the oldest segments are removed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The age of records, by the clock of the log.
    pub max_age: Duration,
    /// The size of all segments.
    pub max_bytes: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self { max_age: Duration::from_hours(168), max_bytes: 1 << 30 }
    }
}

/// A segment covers at most this fraction of the size and of the age, since only whole segments are removed.
const SEGMENTS_MIN: u64 = 8;

const SEGMENT_BYTES_MAX: u64 = 8 << 20;

impl Limits {
    /// The smallest `max_bytes` that the configuration allows.
    pub const BYTES_MIN: u64 = 1 << 20;

    /// The most that a journal in memory keeps.
    pub const MEMORY_BYTES_MAX: u64 = 16 << 20;

    pub(crate) fn segment_bytes(self) -> u64 {
        (self.max_bytes / SEGMENTS_MIN).min(SEGMENT_BYTES_MAX)
    }

    pub(crate) fn max_age_ms(self) -> u64 {
        u64::try_from(self.max_age.as_millis()).unwrap_or(u64::MAX)
    }

    pub(crate) fn segment_age_ms(self) -> u64 {
        self.max_age_ms() / SEGMENTS_MIN
    }
}
