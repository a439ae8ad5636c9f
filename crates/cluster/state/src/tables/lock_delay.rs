//! Lock-delays: keys that can't be locked for a while, because the session that held them was destroyed.
//!
//! Consul 0.7.1 keeps lock-delays in each server's memory, by its own clock. Here they are rows with deadlines by the log's clock, so all servers and a new leader agree on them.
//!
//! A delay doesn't start at the entry that destroys the session: that entry has the time of its proposal, and may be committed seconds later, while the lock's holder could still read that it holds the lock.
//! Instead the leader proposes [`model::Command::LockDelaysBegin`] after it has applied that entry, and the delay starts there. Until then the key can't be locked.

use model::Text;

use crate::digest::{RowSum, hash_row};
use crate::tables::packed::PackedKeys;

/// The lock-delay of a key.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Delay {
    /// A session lost the key at this log index. The delay has this duration, in milliseconds, but hasn't started yet.
    Pending { log_index: u64, duration_ms: u64 },
    /// The delay ends at this time of the log's clock, in milliseconds.
    Until(u64),
}

impl Delay {
    /// Returns the hash of its row, for the digest.
    pub(crate) fn hash(self, key: &Text) -> u64 {
        match self {
            Self::Pending { log_index, duration_ms } => hash_row(&(key, log_index, duration_ms)),
            Self::Until(until_ms) => hash_row(&(key, until_ms)),
        }
    }
}

/// The keys with a lock-delay.
#[derive(Debug, Clone, Default)]
pub(crate) struct LockDelays {
    /// Each key with its position in one of the queues.
    rows: PackedKeys,
    /// The delays that have started, by their end.
    by_deadline: PackedKeys,
    /// The delays that haven't started, by log index, each with its duration.
    pending: PackedKeys,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
}

/// Returns the key of a queue, which sorts by position.
fn queued(position: u64, key: &[u8]) -> Vec<u8> {
    [&position.to_be_bytes()[..], key].concat()
}

/// Returns the first key of a queue, if its position is at most `upto`.
fn first_due(queue: &PackedKeys, upto: u64) -> Option<Text> {
    let (position, key) = queue.first()?.0.split_first_chunk()?;
    (u64::from_be_bytes(*position) <= upto).then(|| key.into())
}

impl LockDelays {
    /// Inserts a delay, and replaces the key's previous one.
    pub(crate) fn insert(&mut self, key: &Text, delay: Delay) {
        let (Delay::Until(position) | Delay::Pending { log_index: position, .. }) = delay;
        if let Some(old) = self.rows.insert(key, position) {
            self.dequeue(key, old);
        }
        self.sum.add(delay.hash(key));
        match delay {
            Delay::Until(_) => self.by_deadline.insert(&queued(position, key), 0),
            Delay::Pending { duration_ms, .. } => {
                self.pending.insert(&queued(position, key), duration_ms)
            }
        };
    }

    /// Removes a delay from its queue and from the digest.
    fn dequeue(&mut self, key: &Text, position: u64) {
        let delay = self.delay_at(key, position);
        self.sum.subtract(delay.hash(key));
        match delay {
            Delay::Until(_) => self.by_deadline.remove(&queued(position, key)),
            Delay::Pending { .. } => self.pending.remove(&queued(position, key)),
        };
    }

    fn delay_at(&self, key: &[u8], position: u64) -> Delay {
        match self.pending.get(&queued(position, key)) {
            Some(duration_ms) => Delay::Pending { log_index: position, duration_ms },
            None => Delay::Until(position),
        }
    }

    /// Returns whether the key has a lock-delay. Expired ones must have been removed.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.rows.get(key).is_some()
    }

    /// Starts the delays of keys that were lost up to this log index.
    pub(crate) fn start(&mut self, upto: u64, now_ms: u64) {
        while let Some(key) = first_due(&self.pending, upto)
            && let Some((_, duration_ms)) = self.pending.first()
        {
            self.insert(&key, Delay::Until(now_ms.saturating_add(duration_ms)));
        }
    }

    /// Returns the newest log index at which a key was lost whose delay hasn't started.
    pub(crate) fn newest_pending(&self) -> Option<u64> {
        let (newest, _) = self.pending.last()?;
        newest.first_chunk().copied().map(u64::from_be_bytes)
    }

    /// Removes the delays that have ended.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        while let Some(key) = first_due(&self.by_deadline, now_ms)
            && let Some(until_ms) = self.rows.remove(&key)
        {
            self.dequeue(&key, until_ms);
        }
    }

    /// Returns the memory of the rows and their queues.
    pub(crate) fn bytes(&self) -> u64 {
        self.rows.bytes() + self.by_deadline.bytes() + self.pending.bytes()
    }

    /// Returns all lock-delays, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Text, Delay)> {
        self.rows.iter().map(|(key, position)| {
            let delay = self.delay_at(&key, position);
            (key, delay)
        })
    }
}
