//! Suspicion timeouts, which shrink with each confirmation by another member (Lifeguard).

use std::time::Duration;

use tokio::time::Instant;

use crate::config::Timing;
use crate::id::Id;

/// Factor of the probe rate in a pool smaller than [`Timing::small_pool`].
const SMALL_POOL_PROBE_RATE: u32 = 2;

/// The suspicion of a member.
#[derive(Debug, Clone)]
pub(crate) struct Suspicion {
    /// Start time on the run clock.
    started: Instant,
    timeout_min: Duration,
    timeout_max: Duration,
    /// Number of confirmations that reduce the timeout to the minimum.
    confirmations_expected: usize,
    /// Members that suspect it. The first one doesn't count as a confirmation.
    suspected_by: Vec<Id>,
}

impl Suspicion {
    /// Begins a suspicion. `size` is the number of members that are not down. The minimum timeout is multiplied
    /// by `stretch`, which is at least 1. `check` is the time for which a verdict is checked before it counts.
    ///
    /// The probe, the suspicion and that check together last as long as a probe and a suspicion among HashiCorp's agents.
    /// So a member survives the same pause, and a dead one is noticed no later.
    pub(crate) fn new(
        timing: &Timing,
        size: usize,
        stretch: u32,
        check: Duration,
        first: Id,
        run_time: Instant,
    ) -> Self {
        let expected = timing.suspicion_factor.saturating_sub(2) as usize;
        let wanted = if size < expected + 2 { 0 } else { expected };
        let (theirs, rate) = (memberlist_timeout(timing, size), probe_rate(timing, size));
        let quicker_probe = timing.probe_interval - timing.probe_interval / rate;
        let saved = check.saturating_sub(quicker_probe).min(theirs / 2);
        let shortest = theirs - saved;
        let longest = theirs * timing.suspicion_factor_max - saved;
        Self {
            started: run_time,
            timeout_min: (shortest * stretch / rate).max(shortest).min(longest),
            timeout_max: longest,
            confirmations_expected: wanted,
            suspected_by: vec![first],
        }
    }

    /// Returns its start on the run clock.
    pub(crate) const fn started(&self) -> Instant {
        self.started
    }

    /// Whether more than one member suspects it.
    pub(crate) fn is_confirmed(&self) -> bool {
        self.suspected_by.len() > 1
    }

    /// Adds a confirmation. Returns whether it is new and should be broadcast.
    pub(crate) fn confirm(&mut self, witness: Id) -> bool {
        let is_news = self.suspected_by.len() <= self.confirmations_expected
            && !self.suspected_by.contains(&witness);
        if is_news {
            self.suspected_by.push(witness);
        }
        is_news
    }

    /// Whether there are fewer confirmations than expected. The fault may then be this member's own.
    pub(crate) fn lacks_confirmations(&self) -> bool {
        self.suspected_by.len() <= self.confirmations_expected
    }

    /// Returns the end of the timeout on the run clock.
    #[expect(
        clippy::cast_precision_loss,
        reason = "the number of confirmations is small, and seconds are fractional"
    )]
    pub(crate) fn deadline(&self) -> Instant {
        let confirmations = self.suspected_by.len() - 1;
        if confirmations >= self.confirmations_expected {
            return self.started + self.timeout_min;
        }
        let part =
            ((confirmations + 1) as f64).ln() / ((self.confirmations_expected + 1) as f64).ln();
        self.started + self.timeout_max - (self.timeout_max - self.timeout_min).mul_f64(part)
    }
}

/// Returns the timeout of a confirmed suspicion, as `suspicionTimeout` in `memberlist/util.go` does.
fn memberlist_timeout(timing: &Timing, size: usize) -> Duration {
    let scale = f64::from(u32::try_from(size).unwrap_or(u32::MAX)).log10().max(1.0);
    (timing.probe_interval * timing.suspicion_factor).mul_f64(scale)
}

/// Returns the factor of the probe rate. A small pool probes at double speed, which costs next to nothing there.
pub(crate) const fn probe_rate(timing: &Timing, size: usize) -> u32 {
    if size < timing.small_pool { SMALL_POOL_PROBE_RATE } else { 1 }
}

/// Returns the decimal logarithm of `size + 1`, rounded up: 1 below ten members, 2 below a hundred.
pub(crate) fn log10_ceil(size: usize) -> u32 {
    let above = size + 1;
    let down = above.ilog10();
    down + u32::from(above > 10usize.pow(down))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_confirmation_shortens_the_timeout() {
        let cases = [
            // size, suspecting members, milliseconds
            (3, 1, 3500),
            (5, 1, 23_500),
            (5, 2, 10_881),
            (5, 3, 3500),
            (5, 9, 3500),
            (15, 3, 4204),
            (16, 3, 3816),
            (100, 1, 47_000),
            (100, 3, 7000),
            (10_000, 3, 15_000),
        ];
        let (now, check) = (Instant::now(), Duration::from_secs(1));
        for (size, witnesses, expected) in cases {
            let mut suspicion = Suspicion::new(&Timing::lan(), size, 1, check, Id(0), now);
            for witness in 1..witnesses {
                suspicion.confirm(Id(witness));
                assert!(!suspicion.confirm(Id(witness)), "a member counts once");
            }
            let lasts = suspicion.deadline() - now;
            assert_eq!(lasts.as_millis(), expected, "{size} members, {witnesses} witnesses");
        }
    }

    #[test]
    fn logarithms() {
        let cases = [(1, 1), (8, 1), (9, 1), (10, 2), (99, 2), (100, 3), (999, 3), (1000, 4)];
        for (size, expected) in cases {
            assert_eq!(log10_ceil(size), expected, "{size}");
        }
    }
}
