//! How long a follower waits for a silent leader: longer after slow round trips and stalls.

use std::time::Duration;

use tokio::time::Instant;

use crate::config::FastFailover;

/// A delay of some length makes a silence of this many times that length plausible.
const DELAY_FACTOR: u32 = 6;

/// The time after which an observed delay counts half.
const HALF_LIFE: Duration = Duration::from_secs(10);

/// The longest recent delay.
#[derive(Debug)]
pub(super) struct Patience {
    timing: FastFailover,
    peak: Duration,
    observed: Instant,
}

impl Patience {
    pub(super) fn new(timing: FastFailover, now: Instant) -> Self {
        Self { timing, peak: Duration::ZERO, observed: now }
    }

    /// Records a round trip, a timer of this server that was late, or a message that came after the end of the lease.
    pub(super) fn observe(&mut self, delay: Duration, now: Instant) {
        (self.peak, self.observed) = (self.delay(now).max(delay).min(self.timing.silence), now);
    }

    fn delay(&self, now: Instant) -> Duration {
        let age = now.saturating_duration_since(self.observed);
        self.peak.mul_f64(0.5_f64.powf(age.div_duration_f64(HALF_LIFE)))
    }

    /// Returns how long after the end of its lease a silent leader is suspected.
    pub(super) fn timeout(&self, now: Instant) -> Duration {
        self.timing.silence.max(self.delay(now) * DELAY_FACTOR)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn delays_lengthen_the_timeout_for_a_while() {
        let (ms, start) = (Duration::from_millis, Instant::now());
        let mut patience = Patience::new(FastFailover { lease: ms(600), silence: ms(1600) }, start);
        patience.observe(ms(200), start);
        assert_eq!(patience.timeout(start), ms(1600));
        patience.observe(ms(1000), start);
        patience.observe(ms(10), start);
        let timeouts = [0, 10_000, 20_000].map(|after| patience.timeout(start + ms(after)));
        assert_eq!(timeouts, [6000, 3000, 1600].map(ms));
    }
}
