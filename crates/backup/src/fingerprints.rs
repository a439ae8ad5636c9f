//! Fingerprints of the objects in an archive: compact enough to hold those of two archives with a million objects each in memory.

use std::cmp::Reverse;

use sha2::{Digest as _, Sha256};
use store::archive::{Item, ItemKind};

use crate::digest::Digest;

/// The fingerprint of an object.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fingerprint {
    /// The hash of its kind and identity.
    pub(crate) key: u128,
    /// The hash of its kind, identity and contents.
    pub(crate) content: u128,
    /// Its position among the archive's objects.
    pub(crate) ordinal: u64,
    pub(crate) subject: ItemKind,
}

/// The names of objects in the archive's order, as long as all of them fit.
#[derive(Debug)]
pub(crate) struct NameBuffer {
    bytes: Vec<u8>,
    /// The end offset of each name.
    ends: Vec<usize>,
    capacity: usize,
}

impl NameBuffer {
    pub(crate) fn new(capacity: usize) -> Self {
        Self { bytes: Vec::new(), ends: Vec::new(), capacity }
    }

    pub(crate) fn add(&mut self, name: &[u8]) {
        let size = name.len() + size_of::<usize>();
        match self.capacity.checked_sub(size) {
            Some(room) => {
                self.capacity = room;
                self.bytes.extend_from_slice(name);
                self.ends.push(self.bytes.len());
            }
            // Names are found by position, so an incomplete list is useless.
            None => *self = Self::new(0),
        }
    }

    /// Returns the name of the object at this position; `None` if the names didn't fit.
    pub(crate) fn get(&self, ordinal: u64) -> Option<&[u8]> {
        let at = usize::try_from(ordinal).ok()?;
        let end = *self.ends.get(at)?;
        let start = match at {
            0 => 0,
            _ => self.ends[at - 1],
        };
        Some(&self.bytes[start..end])
    }
}

/// Collects the fingerprints of an archive while it is read.
#[derive(Debug, Default)]
pub(crate) struct Fingerprints(Vec<Fingerprint>);

impl Fingerprints {
    pub(crate) fn add(&mut self, item: Item<'_>) {
        let of_key = hash_of_key(item);
        self.0.push(Fingerprint {
            key: truncated(of_key.clone()),
            content: truncated(hash_of_content(of_key, item)),
            ordinal: self.0.len() as u64,
            subject: item.kind,
        });
    }

    /// Returns one fingerprint per object, sorted by key.
    ///
    /// A node is repeated with each of its services. The last occurrence wins, as in a restore.
    pub(crate) fn into_unique(self) -> Vec<Fingerprint> {
        let Self(mut prints) = self;
        prints.sort_unstable_by_key(|print| (print.key, Reverse(print.ordinal)));
        prints.dedup_by_key(|print| print.key);
        prints
    }

    /// Returns the digest of all objects.
    pub(crate) fn digest(self) -> Digest {
        let mut sum = DigestBuilder::default();
        for print in self.into_unique() {
            sum.add_print(print.subject, print.content);
        }
        sum.finish()
    }
}

/// Computes a digest from objects that occur once each.
#[derive(Debug, Default)]
pub(crate) struct DigestBuilder {
    counts: [u64; ItemKind::ALL.len()],
    sum: u128,
}

impl DigestBuilder {
    pub(crate) fn add(&mut self, item: Item<'_>) {
        self.add_print(item.kind, truncated(hash_of_content(hash_of_key(item), item)));
    }

    fn add_print(&mut self, subject: ItemKind, content: u128) {
        self.counts[subject as usize] += 1;
        self.sum = self.sum.wrapping_add(content);
    }

    pub(crate) fn finish(self) -> Digest {
        let counts = ItemKind::ALL
            .into_iter()
            .map(|subject| (subject.plural(), self.counts[subject as usize]))
            .filter(|(_, count)| *count > 0)
            .collect();
        Digest { counts, sum: self.sum.to_be_bytes() }
    }
}

fn hash_of_key(item: Item<'_>) -> Sha256 {
    Sha256::new().chain_update(item.kind.plural()).chain_update([0]).chain_update(item.identity)
}

fn hash_of_content(of_key: Sha256, item: Item<'_>) -> Sha256 {
    of_key.chain_update((item.identity.len() as u64).to_be_bytes()).chain_update(item.content)
}

fn truncated(hash: Sha256) -> u128 {
    let whole: [u8; 32] = hash.finalize().into();
    let mut first = [0; 16];
    first.copy_from_slice(&whole[..16]);
    u128::from_be_bytes(first)
}
