//! Lock-delays: keys that can't be locked for a while, because the session that held them was destroyed.
//!
//! Consul 0.7.1 keeps lock-delays in each server's memory, by its own clock. Here they are rows with deadlines by the log's clock, so all servers and a new leader agree on them.
//!
//! A delay doesn't start at the entry that destroys the session: that entry has the time of its proposal, and may be committed seconds later, while the lock's holder could still read that it holds the lock.
//! Instead the leader proposes [`model::Command::LockDelaysBegin`] after it has applied that entry, and the delay starts there. Until then the key can't be locked.

use imbl::{OrdMap, OrdSet};
use model::Text;

use crate::digest::{RowSum, hash_row};
use crate::size::rows::lock_delay_bytes;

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
    rows: OrdMap<Text, Delay>,
    by_deadline: OrdSet<(u64, Text)>,
    /// The delays that haven't started, as (log index, key).
    pending: OrdSet<(u64, Text)>,
    /// The digest of the rows.
    pub(crate) sum: RowSum,
    /// The memory of the rows and their indexes.
    pub(crate) bytes: u64,
}

impl LockDelays {
    /// Inserts a delay, and replaces the key's previous one.
    pub(crate) fn insert(&mut self, key: Text, delay: Delay) {
        let old = self.rows.insert(key.clone(), delay);
        self.sum.add(delay.hash(&key));
        self.sum.subtract(old.map(|old| old.hash(&key)));
        match old {
            Some(Delay::Until(until_ms)) => {
                self.by_deadline.remove(&(until_ms, key.clone()));
            }
            Some(Delay::Pending { log_index: since, .. }) => {
                self.pending.remove(&(since, key.clone()));
            }
            None => self.bytes += lock_delay_bytes(&key),
        }
        match delay {
            Delay::Until(until_ms) => self.by_deadline.insert((until_ms, key)),
            Delay::Pending { log_index: since, .. } => self.pending.insert((since, key)),
        };
    }

    /// Returns whether the key has a lock-delay. Expired ones must have been removed.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        self.rows.contains_key(key)
    }

    /// Starts the delays of keys that were lost up to this log index.
    pub(crate) fn start(&mut self, upto: u64, now_ms: u64) {
        while let Some((since, key)) = self.pending.get_min().cloned()
            && since <= upto
        {
            let Some(Delay::Pending { duration_ms: span_ms, .. }) = self.rows.get(&key).copied()
            else {
                // Every pending delay has a row, so this is unreachable.
                self.pending.remove(&(since, key));
                continue;
            };
            self.insert(key, Delay::Until(now_ms.saturating_add(span_ms)));
        }
    }

    /// Returns the newest log index at which a key was lost whose delay hasn't started.
    pub(crate) fn newest_pending(&self) -> Option<u64> {
        self.pending.get_max().map(|(since, _)| *since)
    }

    /// Removes the delays that have ended.
    pub(crate) fn expire(&mut self, now_ms: u64) {
        while let Some((until, key)) = self.by_deadline.get_min().cloned()
            && until <= now_ms
        {
            self.sum.subtract(self.rows.remove(&key).map(|old| old.hash(&key)));
            self.bytes -= lock_delay_bytes(&key);
            self.by_deadline.remove(&(until, key));
        }
    }

    /// Returns all lock-delays, sorted by key.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Text, Delay)> {
        self.rows.iter().map(|(key, delay)| (key, *delay))
    }
}
