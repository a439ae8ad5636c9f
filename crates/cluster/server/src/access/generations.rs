//! A bounded cache with two generations.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// How long a generation takes new entries. Without this limit, deleted tokens would stay until the cache is full.
const GENERATION_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The memory of an entry in the tree, with the allocation of a row that a weak pointer keeps.
const ENTRY_OVERHEAD: usize = 384;

/// Recently used values with their sizes.
///
/// When the young generation is full or has reached its age, it replaces the old one. A hit in the old generation moves
/// the entry to the young one. This approximates LRU without reordering on each request.
pub(super) struct Generations<K, V> {
    pub(super) young: BTreeMap<K, (V, usize)>,
    pub(super) old: BTreeMap<K, (V, usize)>,
    /// The size of the young generation, in bytes.
    pub(super) size: usize,
    /// The most that it may grow to. A larger entry is a generation of its own.
    size_max: usize,
    young_since: Instant,
}

impl<K: Ord, V> Generations<K, V> {
    /// Creates a cache whose generations take so many bytes together.
    pub(super) fn new(bytes_max: usize) -> Self {
        let (young, old) = (BTreeMap::new(), BTreeMap::new());
        Self { young, old, size: 0, size_max: bytes_max / 2, young_since: Instant::now() }
    }

    /// Returns what `read` takes from a value. It returns `None` for an outdated one.
    pub(super) fn find<T>(&mut self, key: &K, read: impl FnOnce(&V) -> Option<T>) -> Option<T> {
        if let Some((value, _)) = self.young.get(key) {
            return read(value);
        }
        let (key, (value, size)) = self.old.remove_entry(key)?;
        let found = read(&value)?;
        self.insert(key, value, size);
        Some(found)
    }

    /// Adds a value that keeps `size` bytes of memory alive.
    pub(super) fn insert(&mut self, key: K, value: V, size: usize) {
        if self.size + size + ENTRY_OVERHEAD > self.size_max
            || self.young_since.elapsed() > GENERATION_AGE_MAX
        {
            self.old = std::mem::take(&mut self.young);
            (self.size, self.young_since) = (0, Instant::now());
        }
        self.size += size + ENTRY_OVERHEAD;
        self.young.insert(key, (value, size));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn under_churn_only_used_and_recent_entries_stay() {
        let mut cache = Generations::new(1 << 20);
        cache.insert(0, (), 0);
        for minute in 1..=60 {
            tokio::time::advance(Duration::from_secs(60)).await;
            cache.insert(minute, (), 0);
            assert_eq!(cache.find(&0, |()| Some(())), Some(()), "minute {minute}");
            assert!(cache.young.len() + cache.old.len() <= 14, "minute {minute}");
        }
    }
}
