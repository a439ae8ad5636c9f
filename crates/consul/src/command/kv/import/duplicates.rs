//! Finds the keys that an import has twice with different content, with 8 bytes of memory for each other key.
//!
//! It compares hashes. Among two million keys, two have the same one in one of ten million imports, and get a false warning.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use anyhow::Result;

use crate::command::kv::spool::Entries;

/// The hashes of all keys of an import.
#[derive(Debug, Default)]
pub(super) struct Duplicates {
    hasher: RandomState,
    key_hashes: Vec<u64>,
}

impl Duplicates {
    pub(super) fn note(&mut self, key: &str) {
        self.key_hashes.push(self.hasher.hash_one(key));
    }

    /// Calls `report` with a key and the numbers of two of its entries that differ, counted from 1, the earlier first.
    pub(super) fn for_each_conflict(
        self,
        entries: &Entries,
        mut report: impl FnMut(&str, usize, usize),
    ) -> Result<()> {
        let Self { hasher, mut key_hashes } = self;
        key_hashes.sort_unstable();
        let repeated =
            key_hashes.chunk_by(|one, other| one == other).filter(|equal| equal.len() > 1);
        // For each repeated key, the number and the hash of the content of its last entry so far.
        let mut last_entries: HashMap<u64, Option<(usize, u64)>> =
            repeated.map(|equal| (equal[0], None)).collect();
        if last_entries.is_empty() {
            return Ok(());
        }
        for (entry, number) in entries.iter().zip(1..) {
            let entry = entry?;
            let key = entry.key.as_str();
            let Some(last) = last_entries.get_mut(&hasher.hash_one(key)) else { continue };
            let content = hasher.hash_one((&entry.value[..], entry.flags));
            if let Some((earlier, earlier_content)) = last.replace((number, content))
                && earlier_content != content
            {
                report(key, earlier, number);
            }
        }
        Ok(())
    }
}
