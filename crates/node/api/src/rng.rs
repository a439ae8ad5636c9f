//! Random numbers that handlers on all threads draw from one seed.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// A seeded random number generator (SplitMix64) that all threads share. It isn't cryptographically secure.
#[derive(Debug)]
pub(crate) struct Rng(AtomicU64);

impl Rng {
    /// Creates a generator with this seed.
    pub(crate) fn new(seed: u64) -> Self {
        Self(AtomicU64::new(seed))
    }

    /// Returns the next random number.
    pub(crate) fn next_u64(&self) -> u64 {
        // The state changes by an addition only, so an atomic one is enough.
        const STEP: u64 = 0x9e37_79b9_7f4a_7c15;
        let mut mixed = self.0.fetch_add(STEP, Ordering::Relaxed).wrapping_add(STEP);
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    /// Returns a random duration less than `span`, or zero if `span` is zero.
    pub(crate) fn duration_below(&self, span: Duration) -> Duration {
        let mixed = self.next_u64();
        let nanos = u64::try_from(span.as_nanos()).unwrap_or(u64::MAX);
        Duration::from_nanos(mixed.checked_rem(nanos).unwrap_or(0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_durations_are_bounded_and_reproducible() {
        let (one, other) = (Rng::new(7), Rng::new(7));
        let span = Duration::from_secs(1);
        let drawn: Vec<_> = (0..1_000).map(|_| one.duration_below(span)).collect();
        assert!(drawn.iter().all(|wait| *wait < span));
        assert!(drawn.iter().any(|wait| *wait > span / 2));
        assert!(drawn.iter().all(|wait| *wait == other.duration_below(span)));
        assert_eq!(one.duration_below(Duration::ZERO), Duration::ZERO);
    }
}
