//! A persistent sorted map from keys to numbers, which stores common prefixes once.
//!
//! One log entry may leave a tombstone or a lock-delay for each key, while the old version of the state still has the keys.
//! Here a numbered key takes about 12 bytes; a row of its own takes about 100.

use std::ops::Bound::{Excluded, Included, Unbounded};

use imbl::OrdMap;
use model::Text;

use self::block::{Block, Neighbors};
use crate::budget::RowBudget;
use crate::tables::rows::KeyRange;

mod block;

pub(crate) use block::common_len;

/// The number of blocks whose highest numbers cost as much to read as one row.
const BLOCKS_PER_ROW: usize = 8;

/// The memory of a key without its own bytes: its three numbers, and its share of a block's place in the map.
const KEY_BYTES: usize = 9;

/// The number of keys for which one is stored whole, as the first of a block or as a separator.
const KEYS_PER_WHOLE_KEY: usize = 24;

/// Estimates the memory of a key, of whose bytes another key has the first `shared_len`.
pub(crate) fn key_bytes(key_len: usize, shared_len: usize) -> u64 {
    (KEY_BYTES + key_len / KEYS_PER_WHOLE_KEY + key_len - shared_len) as u64
}

/// The keys with their numbers.
#[derive(Debug, Clone, Default)]
pub(crate) struct PackedKeys {
    /// All keys of a block are at least its separator, and less than the next one. No block is empty.
    blocks: OrdMap<Text, Block>,
    len: usize,
    bytes: u64,
}

impl PackedKeys {
    pub(crate) fn len(&self) -> usize {
        self.len
    }

    /// Estimates its memory. The result depends on the keys alone, so all servers have the same.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    pub(crate) fn get(&self, key: &[u8]) -> Option<u64> {
        self.blocks.get_prev(key)?.1.get(key)
    }

    /// Sets the number of a key, and returns the old one.
    pub(crate) fn insert(&mut self, key: &[u8], number: u64) -> Option<u64> {
        if self.blocks.get_min().is_none_or(|(separator, _)| key < separator.as_bytes()) {
            self.blocks.insert(Text::default(), Block::default());
        }
        let (separator, block) = self.blocks.get_prev_mut(key)?;
        let neighbors = match block.insert(key, number) {
            Ok(old) => return Some(old),
            Err(neighbors) => neighbors,
        };
        let separator = separator.clone();
        let later = block.split_if_large(neighbors.after.is_none());
        self.len += 1;
        self.bytes += self.bytes_of(key, &separator, neighbors);
        self.blocks.extend(later);
        None
    }

    /// Removes a key, and returns its number.
    pub(crate) fn remove(&mut self, key: &[u8]) -> Option<u64> {
        let (separator, block) = self.blocks.get_prev_mut(key)?;
        let (number, neighbors) = block.remove(key)?;
        let separator = separator.clone();
        if block.is_empty() {
            self.blocks.remove(&separator);
        }
        self.len -= 1;
        self.bytes -= self.bytes_of(key, &separator, neighbors);
        Some(number)
    }

    /// Returns what a key of the block at `separator` adds to the estimate.
    fn bytes_of(&self, key: &[u8], separator: &[u8], neighbors: Neighbors) -> u64 {
        let in_block = |(_, block): (&Text, &Block)| block.shared_len(key);
        let before = neighbors.before.or_else(|| {
            self.blocks.range::<_, [u8]>((Unbounded, Excluded(separator))).next_back().map(in_block)
        });
        let after = neighbors.after.or_else(|| {
            self.blocks.range::<_, [u8]>((Excluded(separator), Unbounded)).next().map(in_block)
        });
        key_bytes(key.len(), before.max(after).unwrap_or(0))
    }

    /// Returns what the insertion of a key would add to [`Self::bytes`].
    pub(crate) fn growth(&self, key: &[u8]) -> u64 {
        if self.get(key).is_some() {
            return 0;
        }
        let earlier = self.blocks.range::<_, [u8]>((Unbounded, Included(key))).rev().take(2);
        let later = self.blocks.range::<_, [u8]>((Excluded(key), Unbounded)).take(1);
        let shared_len = earlier.chain(later).map(|(_, block)| block.shared_len(key)).max();
        key_bytes(key.len(), shared_len.unwrap_or(0))
    }

    /// Returns the smallest key.
    pub(crate) fn first(&self) -> Option<(&[u8], u64)> {
        self.blocks.get_min()?.1.first()
    }

    /// Returns the greatest key.
    pub(crate) fn last(&self) -> Option<(Text, u64)> {
        self.blocks.get_max()?.1.starting_at(&[]).last()
    }

    /// Returns all keys, sorted.
    pub(crate) fn iter(&self) -> impl Iterator<Item = (Text, u64)> {
        self.blocks.values().flat_map(|block| block.starting_at(&[]))
    }

    /// Returns the keys from this one on, sorted.
    pub(crate) fn starting_at<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (Text, u64)> {
        self.blocks_from(key).flat_map(move |(_, block)| block.starting_at(key))
    }

    /// Returns the numbers of all keys, which is quicker than [`Self::iter`].
    pub(crate) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.blocks.values().flat_map(Block::numbers)
    }

    /// Returns the keys whose numbers are wanted, sorted.
    pub(crate) fn numbered(
        &self,
        is_wanted: impl Fn(u64) -> bool + Copy,
    ) -> impl Iterator<Item = (Text, u64)> {
        let blocks = self.blocks.values().filter(move |block| block.numbers().any(is_wanted));
        let keys = blocks.flat_map(|block| block.starting_at(&[]));
        keys.filter(move |(_, number)| is_wanted(*number))
    }

    fn blocks_from<'a>(&'a self, key: &'a [u8]) -> impl Iterator<Item = (&'a Text, &'a Block)> {
        let first = self.blocks.get_prev(key).map_or(key, |(separator, _)| separator.as_bytes());
        self.blocks.range::<_, [u8]>((Included(first), Unbounded))
    }

    /// Returns the highest number in a range; `None` if it has no key.
    pub(crate) fn highest_in(&self, range: &KeyRange, budget: &RowBudget) -> Option<u64> {
        let blocks = self.blocks_from(&range.from);
        let mut blocks = blocks.take_while(|(separator, _)| range.reaches(separator)).peekable();
        let mut highest = None;
        let mut passed: usize = 0;
        while let Some((_, block)) = blocks.next() {
            if passed == 0 || blocks.peek().is_none() {
                let numbers = block.numbers_between(&range.from, range.until.as_deref());
                highest = highest.max(budget.take(numbers).max());
            } else {
                highest = highest.max(Some(block.highest));
            }
            passed += 1;
            if !budget.spend(usize::from(passed.is_multiple_of(BLOCKS_PER_ROW))) {
                break;
            }
        }
        highest
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Keys that often repeat and begin with each other, a few of them so long that they fill a block.
    fn key() -> impl Strategy<Value = Vec<u8>> {
        (proptest::collection::vec(0u8..4, 0..6), 0..60).prop_map(|(mut key, kind)| {
            key.resize(key.len() + [20_000, 200].get(kind as usize).unwrap_or(&0), 1);
            key
        })
    }

    #[test]
    fn numbered_keys_take_a_few_bytes_in_any_order() {
        for step in [1, 4999, 2621] {
            let mut packed = PackedKeys::default();
            for position in 0..5000 {
                let number = position * step % 5000;
                packed.insert(format!("app/{number:036}").as_bytes(), 1 << 20);
            }
            assert!(packed.blocks.len() <= 5000 / 30, "{step}: {}", packed.blocks.len());
            assert!(packed.bytes() <= 5000 * 13, "{step}: {}", packed.bytes());
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(12))]
        #[test]
        fn behaves_like_btree_map(
            steps in proptest::collection::vec((0..4, key(), any::<u64>(), 0..64), 0..900),
            probes in proptest::collection::vec(proptest::collection::vec(0u8..4, 0..4), 8),
        ) {
            let mut packed = PackedKeys::default();
            let mut plain = BTreeMap::new();
            let mut versions = Vec::new();
            for (position, (kind, key, number, shift)) in steps.into_iter().enumerate() {
                let (key, number) = (Text::from(key), number >> shift);
                if kind > 0 {
                    let expected_bytes = packed.bytes() + packed.growth(&key);
                    prop_assert_eq!(packed.insert(&key, number), plain.insert(key, number));
                    prop_assert_eq!(packed.bytes(), expected_bytes);
                } else {
                    prop_assert_eq!(packed.remove(&key), plain.remove(&key));
                }
                if position % 400 == 399 {
                    versions.push((packed.clone(), plain.clone()));
                    for (key, number) in plain.extract_if(.., |key, _| key.first() < Some(&2)) {
                        prop_assert_eq!(packed.remove(&key), Some(number));
                    }
                }
            }
            versions.push((packed, plain));
            for (packed, plain) in versions {
                let mut loaded = PackedKeys::default();
                for (key, number) in &plain {
                    prop_assert_eq!(packed.get(key), Some(*number));
                    loaded.insert(key, *number);
                }
                prop_assert_eq!((packed.len(), packed.bytes()), (plain.len(), loaded.bytes()));
                let all = || plain.clone().into_iter();
                prop_assert!(packed.iter().eq(all()));
                prop_assert_eq!(packed.last(), all().next_back());
                prop_assert_eq!(packed.first().map(|(key, number)| (key.into(), number)), all().next());
                prop_assert!(packed.numbered(|number| number <= 9).eq(all().filter(|(_, number)| *number <= 9)));
                for probe in &probes {
                    prop_assert!(packed.starting_at(probe).eq(all().filter(|(key, _)| key[..] >= probe[..])));
                    let within = all().filter(|(key, _)| key.starts_with(probe));
                    let highest = packed.highest_in(&KeyRange::of_prefix(probe), &RowBudget::unlimited());
                    prop_assert_eq!(highest, within.map(|(_, number)| number).max());
                }
            }
        }
    }
}
