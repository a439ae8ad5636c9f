//! Detects system suspends. The monotonic clock doesn't advance during a suspend, so a lease could outlive its time.

use std::time::Duration;

use locks::Mutex;
use tokio::time::Instant;

/// Differences up to this come from reading the two clocks one after the other.
const CLOCK_TOLERANCE: Duration = Duration::from_millis(5);

/// Detects at each call whether the machine was suspended since the last one.
#[derive(Debug)]
pub(crate) struct Suspension {
    observed: Mutex<Observed>,
}

#[derive(Clone, Copy, Debug)]
struct Observed {
    /// Total time in suspend since boot.
    suspended: Duration,
    /// When the last suspend was detected, if any.
    detected: Option<Instant>,
}

impl Default for Suspension {
    fn default() -> Self {
        Self { observed: Mutex::new(Observed { suspended: suspended(), detected: None }) }
    }
}

impl Suspension {
    /// Returns the time since the last suspend was detected.
    pub(crate) fn awake_for(&self) -> Duration {
        let suspended = suspended();
        let mut seen = self.observed.lock();
        if suspended > seen.suspended + CLOCK_TOLERANCE {
            *seen = Observed { suspended, detected: Some(Instant::now()) };
        }
        seen.detected.map_or(Duration::MAX, |detected| detected.elapsed())
    }
}

/// Returns the total time in suspend since boot.
fn suspended() -> Duration {
    // In this order the difference is never overestimated.
    let with_sleep = platform::uptime();
    let without = platform::time_awake();
    with_sleep.saturating_sub(without)
}
