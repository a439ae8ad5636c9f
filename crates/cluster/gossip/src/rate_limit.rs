//! Rate limits for replies and log lines that unknown members can cause.

use std::time::Duration;

use tokio::time::Instant;

/// A rate limit that allows bursts after idle time.
#[derive(Debug)]
pub(crate) struct RateLimit {
    interval: Duration,
    burst: Duration,
    /// The time at which the allowed actions would be complete at the steady rate.
    next_free: Instant,
}

impl RateLimit {
    pub(crate) const fn new(interval: Duration, burst: u32, now: Instant) -> Self {
        Self { interval, burst: interval.saturating_mul(burst), next_free: now }
    }

    pub(crate) fn allows(&mut self, now: Instant) -> bool {
        let next = self.next_free.max(now) + self.interval;
        let is_allowed = next <= now + self.burst;
        if is_allowed {
            self.next_free = next;
        }
        is_allowed
    }
}

/// Limits repeated log lines and counts the suppressed ones.
#[derive(Debug)]
pub(crate) struct LogThrottle {
    interval: Duration,
    last_logged: Option<Instant>,
    suppressed: u64,
}

impl LogThrottle {
    pub(crate) const fn new(interval: Duration) -> Self {
        Self { interval, last_logged: None, suppressed: 0 }
    }

    /// Counts an occurrence. If it should be logged now, returns the number of occurrences since the last log
    /// line.
    pub(crate) fn record(&mut self, now: Instant) -> Option<u64> {
        self.suppressed = self.suppressed.saturating_add(1);
        let is_recent = self
            .last_logged
            .is_some_and(|logged| now.saturating_duration_since(logged) < self.interval);
        if is_recent {
            return None;
        }
        self.last_logged = Some(now);
        Some(std::mem::take(&mut self.suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_burst_then_one_at_a_time() {
        let mut now = Instant::now();
        let mut limit = RateLimit::new(Duration::from_millis(100), 5, now);
        let count = |limit: &mut RateLimit, now| (0..100).filter(|_| limit.allows(now)).count();
        assert_eq!(count(&mut limit, now), 5);
        now += Duration::from_millis(250);
        assert_eq!(count(&mut limit, now), 2);
        now += Duration::from_secs(60);
        assert_eq!(count(&mut limit, now), 5);
    }

    #[tokio::test(start_paused = true)]
    async fn logs_immediately_and_then_throttles() {
        let now = Instant::now();
        let mut throttle = LogThrottle::new(Duration::from_secs(60));
        assert_eq!(throttle.record(now), Some(1));
        assert_eq!(throttle.record(now + Duration::from_secs(1)), None);
        assert_eq!(throttle.record(now + Duration::from_secs(59)), None);
        assert_eq!(throttle.record(now + Duration::from_secs(60)), Some(3));
    }
}
