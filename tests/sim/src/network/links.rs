//! What happens to a packet between two slots.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rand::RngExt;
use rand_chacha::ChaCha8Rng;
use tokio::time::Instant;

/// Maximum delay on a healthy network, in milliseconds.
pub(super) const DELAY_MAX_MS: u64 = 2;

/// The direction from one slot to another.
pub(super) type Link = (usize, usize);

/// The conditions of all links.
pub(super) struct Links {
    pub(super) rng: ChaCha8Rng,
    pub(super) cut: BTreeSet<Link>,
    pub(super) thin: BTreeMap<Link, Thin>,
    /// Slots that refuse all connections, until then.
    pub(super) refusing: BTreeMap<usize, Instant>,
    /// Slots whose connections arrive at another slot.
    pub(super) redirected: BTreeMap<usize, usize>,
    /// The probability that the sender of a lost packet gets an error.
    pub(super) reset: f64,
    pub(super) loss: f64,
    pub(super) delay_max_ms: u64,
}

/// A link with little bandwidth, which its connections share.
pub(super) struct Thin {
    pub(super) bytes_per_second: u32,
    /// When it has carried all that is queued.
    pub(super) free_at: Instant,
}

/// The outcome of sending a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Arrives,
    Vanishes,
    /// It is lost, and the sender gets an error.
    Rejected,
}

impl Links {
    pub(super) fn new(rng: ChaCha8Rng) -> Self {
        let (cut, thin, refusing, redirected) = Default::default();
        let delay_max_ms = DELAY_MAX_MS;
        Self { rng, cut, thin, refusing, redirected, reset: 0.2, loss: 0.0, delay_max_ms }
    }

    /// Returns the slot that receives what is sent to this one.
    pub(super) fn destination(&self, slot: usize) -> usize {
        self.redirected.get(&slot).copied().unwrap_or(slot)
    }

    pub(super) fn fate(&mut self, link @ (from, to): Link) -> Fate {
        let refuses = |slot| self.refusing.get(&slot).is_some_and(|end| Instant::now() < *end);
        if refuses(from) || refuses(to) {
            return Fate::Rejected;
        }
        let is_lost =
            self.cut.contains(&link) || (self.loss > 0.0 && self.rng.random_bool(self.loss));
        if !is_lost {
            Fate::Arrives
        } else if self.rng.random_bool(self.reset) {
            Fate::Rejected
        } else {
            Fate::Vanishes
        }
    }

    pub(super) fn delay(&mut self) -> Duration {
        Duration::from_millis(self.rng.random_range(0..=self.delay_max_ms))
    }

    /// Queues so many bytes on a link, and returns when they reach its other end.
    pub(super) fn carry(&mut self, link: Link, bytes: usize) -> Instant {
        let mut sent = Instant::now();
        if let Some(Thin { bytes_per_second, free_at }) = self.thin.get_mut(&link) {
            let takes = Duration::from_secs_f64(bytes as f64 / f64::from(*bytes_per_second));
            sent = sent.max(*free_at) + takes;
            *free_at = sent;
        }
        sent + self.delay()
    }
}
