//! A clock that also counts the time in which the machine was suspended: a lock holder that counts less believes too long
//!  that it still holds the lock.

use std::time::Duration;

use tokio::time::{Instant, sleep};

/// The longest single sleep. Timers stop while the machine is suspended, so a suspension is noticed after this time at the latest.
const SLEEP_MAX: Duration = Duration::from_secs(1);

/// Differences of the two clocks up to this size are ignored, because they can't be read at the same instant.
const READ_SKEW_MAX: Duration = Duration::from_millis(100);

/// An instant whose elapsed time includes suspension and is not affected by changes of the wall clock.
///
/// Running time is measured with tokio's clock, so that simulations control it.
#[derive(Debug, Clone, Copy)]
pub(crate) struct BootInstant {
    running: Instant,
    /// How long the machine had been suspended since boot; `None` if the system doesn't say.
    suspended: Option<Duration>,
}

impl BootInstant {
    pub(crate) fn now() -> Self {
        Self { running: Instant::now(), suspended: suspended() }
    }

    /// Returns the time since this instant, including suspension.
    pub(crate) fn elapsed(&self) -> Duration {
        self.elapsed_with(suspended())
    }

    fn elapsed_with(&self, suspended: Option<Duration>) -> Duration {
        let suspended = suspended.zip(self.suspended);
        let suspended = suspended.map_or(Duration::ZERO, |(now, then)| now.saturating_sub(then));
        let suspended = if suspended > READ_SKEW_MAX { suspended } else { Duration::ZERO };
        self.running.elapsed() + suspended
    }

    /// Waits until this much time has passed since this instant.
    pub(crate) async fn wait_until_elapsed(&self, age: Duration) {
        loop {
            let left = age.saturating_sub(self.elapsed());
            if left.is_zero() {
                return;
            }
            sleep(left.min(SLEEP_MAX)).await;
        }
    }
}

/// Returns how long the machine has been suspended since boot: the difference of the boot-time and the monotonic clock.
fn suspended() -> Option<Duration> {
    // A thread that is interrupted between the two reads sees too large a gap, so the smallest of three counts.
    let gap = || {
        let running = platform::time_awake();
        platform::uptime().checked_sub(running)
    };
    (0..3).filter_map(|_| gap()).min()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn time_passes_on_either_clock() {
        let instant = BootInstant::now();
        instant.wait_until_elapsed(Duration::from_secs(5)).await;
        // Tokio's timers have a resolution of a millisecond.
        let elapsed = instant.elapsed();
        assert!(elapsed >= Duration::from_secs(5));
        assert!(elapsed <= Duration::from_millis(5_001));

        // A suspension of a minute counts, a difference of 20 ms doesn't.
        for (pause, counts) in [(60_000, true), (20, false)] {
            let pause = Duration::from_millis(pause);
            let suspended = instant.suspended.map(|suspended| suspended + pause);
            let expected = if counts { elapsed + pause } else { elapsed };
            if suspended.is_some() {
                assert_eq!(instant.elapsed_with(suspended), expected);
            }
        }
    }
}
