//! Decides which keys a sync writes and deletes.

use std::collections::BTreeMap;
use std::ops::Bound;

use anyhow::{Result, bail};
use bytes::Bytes;
use client::{KvCas, KvPair, SEMAPHORE_FLAGS};
use serde::Serialize;

use super::folder::Folder;

/// The differences between a folder and the stored keys.
#[derive(Debug)]
pub(super) struct Plan {
    /// Writes come before deletions, so that a sync that stops never loses the value of a renamed file.
    pub(super) changes: Vec<Change>,
    /// The number of files whose keys have their content.
    pub(super) unchanged: usize,
    pub(super) skipped: Vec<Skipped>,
}

/// The change of one key.
#[derive(Debug)]
pub(super) struct Change {
    pub(super) write: KvCas,
    /// The stored value; `None` if the key doesn't exist.
    pub(super) before: Option<Bytes>,
}

/// A key that a sync leaves as it is, although it may differ.
#[derive(Debug, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Skipped {
    pub(super) key: String,
    pub(super) reason: &'static str,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Action {
    Create,
    Update,
    Delete,
}

impl Plan {
    /// Compares the files with all keys below their prefix.
    ///
    /// # Errors
    /// If a file differs from a key that belongs to a session.
    pub(super) fn new(folder: Folder, stored: Vec<KvPair>, prunes: bool) -> Result<Self> {
        let mut stored: BTreeMap<_, _> =
            stored.into_iter().map(|it| (it.key.clone(), it)).collect();
        let (mut changes, mut unchanged, mut skipped) = (Vec::new(), 0, Vec::new());
        for (key, value) in &folder.files {
            match stored.remove(key) {
                Some(pair) if pair.value == *value => unchanged += 1,
                Some(pair) if belongs_to_session(&pair) => {
                    bail!("Error! Nothing was written: {key:?} differs, and belongs to a lock")
                }
                pair => changes.push(Change::new(key.clone(), pair, Some(value.clone()))),
            }
        }
        for (key, pair) in stored {
            if !prunes || is_unread(&folder, &key) || marks_folder(&folder, &pair) {
                continue;
            }
            if belongs_to_session(&pair) {
                skipped.push(Skipped { key, reason: "it belongs to a lock" });
            } else if key.contains(char::REPLACEMENT_CHARACTER) {
                // JSON has replaced bytes of the name, so a deletion would miss the key and still succeed.
                skipped.push(Skipped { key, reason: "its name may not be UTF-8" });
            } else {
                changes.push(Change::new(key, Some(pair), None));
            }
        }
        skipped.extend(folder.skipped.into_iter().map(|(key, reason)| Skipped { key, reason }));
        Ok(Self { changes, unchanged, skipped })
    }
}

fn belongs_to_session(pair: &KvPair) -> bool {
    !pair.session.is_empty() || pair.flags == SEMAPHORE_FLAGS
}

/// Returns whether the key is at or below an entry that was skipped, so that its file may exist.
fn is_unread(folder: &Folder, key: &str) -> bool {
    let parents = key.match_indices('/').map(|(at, _)| &key[..at]);
    parents.chain([key]).any(|name| folder.skipped.contains_key(name))
}

/// Returns whether the key stands for a folder that has files, like the empty keys that the console creates.
fn marks_folder(folder: &Folder, KvPair { key, value, .. }: &KvPair) -> bool {
    let mut later = folder.files.range::<str, _>((Bound::Excluded(key.as_str()), Bound::Unbounded));
    key.ends_with('/')
        && value.is_empty()
        && later.next().is_some_and(|(it, _)| it.starts_with(key))
}

impl Change {
    /// Creates the change that replaces `stored`, and keeps its flags.
    fn new(key: String, stored: Option<KvPair>, value: Option<Bytes>) -> Self {
        let (index, flags) = stored.as_ref().map_or((0, 0), |it| (it.modify_index, it.flags));
        Self { write: KvCas { key, index, flags, value }, before: stored.map(|it| it.value) }
    }

    pub(super) fn action(&self) -> Action {
        match (&self.before, &self.write.value) {
            (_, None) => Action::Delete,
            (None, Some(_)) => Action::Create,
            (Some(_), Some(_)) => Action::Update,
        }
    }

    /// Returns the bytes that it takes in a transaction.
    pub(super) fn size(&self) -> usize {
        self.write.key.len() + self.write.value.as_ref().map_or(0, Bytes::len)
    }
}

impl Action {
    /// Returns the word that history has for it.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Create => "create",
            Self::Update => "update",
            Self::Delete => "delete",
        }
    }
}
