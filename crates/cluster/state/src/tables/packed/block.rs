//! Sorted keys with a number each, in one allocation. Each key omits what it shares with the one before it.
//!
//! This is the layout of a block in LevelDB, without restart points.

use std::cmp::Ordering;
use std::ops::Range;
use std::sync::Arc;

use model::Text;

/// The most keys in a block. A change copies all of them.
const KEYS_MAX: usize = 64;

/// The most bytes in a block beside its first key.
const BYTES_MAX: usize = 64 << 10;

/// Each key is three numbers in LEB128 and its suffix: the omitted length, the suffix's length, and the key's number.
#[derive(Debug, Clone, Default)]
pub(super) struct Block {
    bytes: Arc<[u8]>,
    count: usize,
    /// The highest number of its keys.
    pub(super) highest: u64,
}

/// A key as a block has it.
struct Stored<'a> {
    range: Range<usize>,
    shared: usize,
    suffix: &'a [u8],
    number: u64,
}

/// The place of a key in a block.
struct Place<'a> {
    /// The length that it shares with the greatest smaller key.
    before: Option<usize>,
    /// The smallest key that is not smaller, and the length that the two share.
    next: Option<(Stored<'a>, usize)>,
}

impl Place<'_> {
    fn found(&self, key: &[u8]) -> Option<&Stored<'_>> {
        let (next, common) = self.next.as_ref()?;
        (*common == key.len() && next.shared + next.suffix.len() == key.len()).then_some(next)
    }
}

/// The lengths that a key shares with its neighbors in a block; `None` where the block ends.
#[derive(Debug, Clone, Copy)]
pub(super) struct Neighbors {
    pub(super) before: Option<usize>,
    pub(super) after: Option<usize>,
}

impl Block {
    fn of(sorted: &[(Text, u64)]) -> Self {
        let mut bytes = Vec::new();
        let mut previous: &[u8] = &[];
        for (key, number) in sorted {
            let shared = common_len(previous, key);
            write_key(&mut bytes, shared, &key[shared..], *number);
            previous = key;
        }
        let highest = sorted.iter().map(|(_, number)| *number).max().unwrap_or(0);
        Self { bytes: bytes.into(), count: sorted.len(), highest }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.count == 0
    }

    fn stored_from(&self, mut end: usize) -> impl Iterator<Item = Stored<'_>> {
        std::iter::from_fn(move || {
            let start = end;
            let shared = usize::try_from(read_number(&self.bytes, &mut end)?).ok()?;
            let len = usize::try_from(read_number(&self.bytes, &mut end)?).ok()?;
            let number = read_number(&self.bytes, &mut end)?;
            let suffix = &self.bytes[end..end + len];
            end += len;
            Some(Stored { range: start..end, shared, suffix, number })
        })
    }

    /// Returns its smallest key.
    pub(super) fn first(&self) -> Option<(&[u8], u64)> {
        self.stored_from(0).next().map(|first| (first.suffix, first.number))
    }

    /// Returns its keys from this one on.
    pub(super) fn starting_at(&self, from: &[u8]) -> impl Iterator<Item = (Text, u64)> + use<'_> {
        let (start, mut key) = match self.find(from).next {
            Some((next, _)) => (next.range.start, from[..next.shared].to_vec()),
            None => (self.bytes.len(), Vec::new()),
        };
        self.stored_from(start).map(move |stored| {
            key.truncate(stored.shared);
            key.extend_from_slice(stored.suffix);
            (Text::from(&key[..]), stored.number)
        })
    }

    /// Returns the numbers of its keys, in their order.
    pub(super) fn numbers(&self) -> impl Iterator<Item = u64> {
        self.stored_from(0).map(|stored| stored.number)
    }

    /// Returns the numbers of the keys from one on, and before another.
    pub(super) fn numbers_between(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
    ) -> impl Iterator<Item = u64> + use<'_> {
        let end = until.map_or(self.bytes.len(), |until| self.offset_of(until));
        let stored = self.stored_from(self.offset_of(from));
        stored.take_while(move |stored| stored.range.start < end).map(|stored| stored.number)
    }

    fn offset_of(&self, key: &[u8]) -> usize {
        self.find(key).next.map_or(self.bytes.len(), |(next, _)| next.range.start)
    }

    /// Searches without building a key. Only a key that omits as much as `key` shares with its predecessor is compared.
    fn find(&self, key: &[u8]) -> Place<'_> {
        let mut before = None;
        for stored in self.stored_from(0) {
            let matched = before.unwrap_or(0);
            let common = match stored.shared.cmp(&matched) {
                Ordering::Greater => continue,
                Ordering::Less => stored.shared,
                Ordering::Equal => {
                    let same = common_len(stored.suffix, &key[matched..]);
                    if stored.suffix.get(same) < key.get(matched + same) {
                        before = Some(matched + same);
                        continue;
                    }
                    matched + same
                }
            };
            return Place { before, next: Some((stored, common)) };
        }
        Place { before, next: None }
    }

    pub(super) fn get(&self, key: &[u8]) -> Option<u64> {
        self.find(key).found(key).map(|stored| stored.number)
    }

    /// Returns the longest beginning of `key` that one of its keys has.
    pub(super) fn shared_len(&self, key: &[u8]) -> usize {
        let Place { before, next } = self.find(key);
        before.max(next.map(|(_, common)| common)).unwrap_or(0)
    }

    /// Sets the number of a key. Returns the old one, or else the new key's neighbors.
    pub(super) fn insert(&mut self, key: &[u8], number: u64) -> Result<u64, Neighbors> {
        let place = self.find(key);
        let shared = place.before.unwrap_or(0);
        let mut written = Vec::with_capacity(64);
        write_key(&mut written, shared, &key[shared..], number);
        if let Some(old) = place.found(key) {
            let (range, old) = (old.range.clone(), old.number);
            self.replace(range, &written);
            self.highest = self.numbers().max().unwrap_or(0);
            return Ok(old);
        }
        let mut neighbors = Neighbors { before: place.before, after: None };
        let mut range = self.bytes.len()..self.bytes.len();
        if let Some((next, common)) = place.next {
            write_key(&mut written, common, &next.suffix[common - next.shared..], next.number);
            neighbors.after = Some(common);
            range = next.range;
        }
        self.replace(range, &written);
        self.count += 1;
        self.highest = self.highest.max(number);
        Err(neighbors)
    }

    /// Removes a key. Returns its number and its neighbors.
    pub(super) fn remove(&mut self, key: &[u8]) -> Option<(u64, Neighbors)> {
        let place = self.find(key);
        let old = place.found(key)?;
        let mut neighbors = Neighbors { before: place.before, after: None };
        let mut range = old.range.clone();
        let mut written = Vec::new();
        if let Some(next) = self.stored_from(range.end).next() {
            let shared = next.shared.min(old.shared);
            let suffix = [&key[shared..next.shared], next.suffix].concat();
            write_key(&mut written, shared, &suffix, next.number);
            neighbors.after = Some(next.shared);
            range.end = next.range.end;
        }
        let number = old.number;
        self.replace(range, &written);
        self.count -= 1;
        if number == self.highest {
            self.highest = self.numbers().max().unwrap_or(0);
        }
        Some((number, neighbors))
    }

    fn replace(&mut self, range: Range<usize>, new: &[u8]) {
        self.bytes = [&self.bytes[..range.start], new, &self.bytes[range.end..]].concat().into();
    }

    /// Splits a block that is too large, and returns the later part after a separator.
    ///
    /// After an insertion at the end it splits there, so that keys that come in order leave full blocks behind.
    pub(super) fn split_if_large(&mut self, was_appended: bool) -> Option<(Text, Self)> {
        let first_len = self.stored_from(0).next()?.range.end;
        if self.count <= KEYS_MAX && self.bytes.len() - first_len <= BYTES_MAX {
            return None;
        }
        let all = Vec::from_iter(self.starting_at(&[]));
        let (kept, moved) = all.split_at(if was_appended { all.len() - 1 } else { all.len() / 2 });
        // All greater keys belong to the later part, or descending ones would each get a block.
        let separator = [kept.last()?.0.as_bytes(), &[0]].concat();
        *self = Self::of(kept);
        Some((separator.into(), Self::of(moved)))
    }
}

/// Returns the length of the beginning that two keys share.
pub(crate) fn common_len(one: &[u8], other: &[u8]) -> usize {
    one.iter().zip(other).take_while(|(left, right)| left == right).count()
}

fn write_key(out: &mut Vec<u8>, shared: usize, suffix: &[u8], number: u64) {
    for mut rest in [shared as u64, suffix.len() as u64, number] {
        while rest >= 0x80 {
            out.push(rest.to_le_bytes()[0] | 0x80);
            rest >>= 7;
        }
        out.push(rest.to_le_bytes()[0]);
    }
    out.extend_from_slice(suffix);
}

#[inline]
fn read_number(bytes: &[u8], offset: &mut usize) -> Option<u64> {
    let mut number = 0;
    let mut shift = 0;
    loop {
        let byte = *bytes.get(*offset)?;
        *offset += 1;
        number |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Some(number);
        }
        shift += 7;
    }
}
