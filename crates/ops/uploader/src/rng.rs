//! Random ids and jitter, from a seed.

use std::time::Duration;

use locks::Mutex;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::schedule::ID_STEP_MAX;

/// The delay after the first failure; each consecutive failure doubles it, up to the maximum.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(1);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(30);

/// Returns the delay after this many consecutive failures.
pub(super) fn backoff(failures: u32) -> Duration {
    let times = 2_u32.saturating_pow(failures.saturating_sub(1));
    RETRY_DELAY_MIN.saturating_mul(times).min(RETRY_DELAY_MAX)
}

/// A random number generator that is deterministic for a seed.
pub(super) struct SeededRng(Mutex<StdRng>);

impl SeededRng {
    pub(super) fn new(seed: u64) -> Self {
        Self(Mutex::new(StdRng::seed_from_u64(seed)))
    }

    /// Returns a unique id for this instance.
    pub(super) fn instance_id(&self) -> u64 {
        self.with(RngExt::random)
    }

    /// Returns a unique id for a cluster.
    pub(super) fn cluster_id(&self) -> u128 {
        self.with(RngExt::random)
    }

    /// Returns a random increment for an id, so that two instances don't choose the same one.
    pub(super) fn id_step(&self) -> u64 {
        self.with(|rng| rng.random_range(1..=ID_STEP_MAX))
    }

    /// Varies a duration by up to 10 %.
    pub(super) fn jitter(&self, time: Duration) -> Duration {
        time.mul_f64(self.with(|rng| rng.random_range(0.9..1.1)))
    }

    fn with<T>(&self, draw: impl FnOnce(&mut StdRng) -> T) -> T {
        draw(&mut self.0.lock())
    }
}
