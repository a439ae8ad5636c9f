//! Seeded random numbers.

use std::collections::hash_map::RandomState;
use std::hash::{BuildHasher, Hasher};

/// Reads a number from an environment variable.
///
/// # Panics
/// If the variable is set but is not a number.
pub fn env_number(name: &str) -> Option<u64> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name}={text} is not a number")))
}

/// A xorshift random number generator.
#[derive(Debug, Clone)]
pub struct Rng(u64);

impl Rng {
    /// Creates a generator from a seed.
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_add(1).wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    /// Seeds from `CLUSTER_SEED`, or randomly, and prints the seed so that a run can be repeated.
    #[allow(clippy::print_stdout, reason = "a failed test shows what it printed")]
    pub fn seeded() -> Self {
        let seed = env_number("CLUSTER_SEED").unwrap_or_else(|| random_u64() >> 32);
        println!("CLUSTER_SEED={seed}");
        Self::new(seed)
    }

    /// The next number.
    pub fn next_u64(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    /// A number in `start..end`.
    pub fn between(&mut self, start: u64, end: u64) -> u64 {
        start + self.next_u64() % end.saturating_sub(start).max(1)
    }

    /// An index in `0..length`.
    pub fn index(&mut self, length: usize) -> usize {
        let length = u64::try_from(length).unwrap_or(u64::MAX).max(1);
        usize::try_from(self.next_u64() % length).unwrap_or(0)
    }

    /// Returns true with the given probability, in percent.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.next_u64() % 100 < percent
    }
}

/// A random number that does not depend on the seed.
pub(crate) fn random_u64() -> u64 {
    RandomState::new().build_hasher().finish()
}
