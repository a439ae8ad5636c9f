//! Computes when the next snapshot is due and which id it gets.

use std::time::Duration;

/// The time from the start of a failed attempt to that of the next, and the least pause between them.
const RETRY_DELAY: Duration = Duration::from_secs(30);
pub(super) const PAUSE_MIN: Duration = Duration::from_secs(1);

/// The number of bytes a second that attempts which keep failing may transfer on average.
const RETRY_RATE: u64 = 2 << 20;

/// The clock difference to expect between well-maintained machines.
const CLOCK_SKEW_MAX: Duration = Duration::from_secs(60);

/// Returns how long a new leader waits before its first snapshot. `newest` is the start time of the newest known snapshot; like
/// `now`, it is in nanoseconds since 1970.
pub(super) fn initial_delay(newest: Option<u64>, now: u64, interval: Duration) -> Duration {
    let Some(newest) = newest else {
        return Duration::ZERO;
    };
    if is_far_ahead(newest, now, interval) {
        // With such a clock difference the id says nothing about the time.
        return Duration::ZERO;
    }
    // An id slightly in the future counts as just started.
    interval.saturating_sub(Duration::from_nanos(now.saturating_sub(newest)))
}

/// Returns whether the newest snapshot is further in the future than small clock differences explain.
pub(super) fn is_far_ahead(newest: u64, now: u64, interval: Duration) -> bool {
    Duration::from_nanos(newest.saturating_sub(now)) > interval.max(CLOCK_SKEW_MAX)
}

/// The maximum random increment of an id if the clock is behind the newest one.
pub(super) const ID_STEP_MAX: u64 = 1_000_000_000;

/// Returns the id for a snapshot that starts now: the current time, or, if the newest id isn't older, that id plus `step`. `None` if
/// there is no greater id.
///
/// Another instance may be publishing a snapshot with the id after the newest one. A random step avoids overwriting it.
pub(super) fn next_id(newest: Option<u64>, now: u64, step: u64) -> Option<u64> {
    match newest {
        Some(newest) if newest >= now => newest.checked_add(step).or(newest.checked_add(1)),
        _ => Some(now),
    }
}

/// Returns the time from the start of an attempt that has failed after this many bytes to the start of the next.
pub(super) fn retry_delay(bytes: u64, interval: Duration) -> Duration {
    RETRY_DELAY.max(Duration::from_secs(bytes / RETRY_RATE)).min(interval)
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOUR: Duration = Duration::from_secs(3600);
    const NOW: u64 = 1_479_474_972_000_000_000;

    fn ns(seconds: u64) -> u64 {
        seconds * 1_000_000_000
    }

    #[test]
    fn initial_delay_of_a_new_leader() {
        for (newest, seconds) in [
            (None, 0),
            // Another instance started one ten minutes ago.
            (Some(NOW - ns(600)), 3000),
            (Some(NOW - ns(3599)), 1),
            (Some(NOW - ns(3600)), 0),
            (Some(NOW - ns(90_000)), 0),
            (Some(0), 0),
            // The other instance's clock is ahead.
            (Some(NOW), 3600),
            (Some(NOW + ns(5)), 3600),
            (Some(NOW + ns(3600)), 3600),
            // One of the clocks is wrong.
            (Some(NOW + ns(3601)), 0),
            (Some(u64::MAX), 0),
        ] {
            let expected = Duration::from_secs(seconds);
            assert_eq!(initial_delay(newest, NOW, HOUR), expected, "{newest:?}");
        }
        // With a short interval, differences up to a minute are still tolerated.
        let short = Duration::from_secs(2);
        assert_eq!(initial_delay(Some(NOW + ns(60)), NOW, short), short);
        assert_eq!(initial_delay(Some(NOW + ns(61)), NOW, short), Duration::ZERO);
    }

    #[test]
    fn ids_only_grow() {
        for (newest, now, expected) in [
            (None, 5, Some(5)),
            (Some(4), 5, Some(5)),
            (Some(5), 5, Some(8)),
            (Some(9), 5, Some(12)),
            (Some(u64::MAX - 3), 5, Some(u64::MAX)),
            (Some(u64::MAX - 1), 5, Some(u64::MAX)),
            (Some(u64::MAX), 5, None),
        ] {
            assert_eq!(next_id(newest, now, 3), expected);
        }
    }

    #[test]
    fn retry_delays_are_capped_at_the_interval() {
        let pauses = |interval| [0, 1 << 30, u64::MAX].map(|n| retry_delay(n, interval).as_secs());
        assert_eq!(pauses(HOUR), [30, 512, 3600]);
        assert_eq!(pauses(Duration::from_secs(45)), [30, 45, 45]);
    }
}
