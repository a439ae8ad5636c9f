//! Decides which keys a sync writes and deletes.

use anyhow::{Result, bail};
use bytes::Bytes;
use client::{KvCas, KvPair, SEMAPHORE_FLAGS};
use serde::Serialize;

use super::exclude::Excluded;
use super::folder::Folder;
use crate::command::kv::listing::Listing;
use crate::command::kv::spool::{Entries, Entry, Position};

/// The differences between a folder and the stored keys. Only the names of the files are in memory.
#[derive(Debug)]
pub(super) struct Plan {
    folder: Folder,
    /// What the key of each file has, in the order of the files.
    stored: Vec<Stored>,
    /// The stored keys that differ from their files.
    replaced: Entries,
    /// The stored keys that are deleted.
    deleted: Entries,
    pub(super) skipped: Vec<Skipped>,
}

/// What the key of a file has.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Stored {
    Nothing,
    Same,
    /// The value at this position of [`Plan::replaced`].
    Other(Position),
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
    /// Compares the files with all keys below their prefix that aren't excluded.
    ///
    /// # Errors
    /// If a file differs from a key that belongs to a session.
    pub(super) fn new(
        folder: Folder,
        listing: &Listing,
        excluded: &Excluded,
        prunes: bool,
    ) -> Result<Self> {
        let stored = vec![Stored::Nothing; folder.files.len()];
        let (replaced, deleted) = (Entries::default(), Entries::default());
        let mut plan = Self { folder, stored, replaced, deleted, skipped: Vec::new() };
        listing.for_each(|pair| {
            if excluded.has(&pair.key) {
                return Ok(());
            }
            match plan.folder.find(&pair.key) {
                Ok(file) => plan.compare(file, pair)?,
                Err(_) if prunes => plan.prune(pair),
                Err(_) => {}
            }
            Ok(())
        })?;
        let unread = std::mem::take(&mut plan.folder.skipped);
        plan.skipped.extend(unread.into_iter().map(|(key, reason)| Skipped { key, reason }));
        Ok(plan)
    }

    /// Compares a key with the file that has this number.
    fn compare(&mut self, file: usize, pair: KvPair) -> Result<()> {
        let (key, content) = &self.folder.files[file];
        if self.folder.contents.get(*content)?.value == pair.value {
            self.stored[file] = Stored::Same;
        } else if belongs_to_session(&pair) {
            bail!("Error! Nothing was written: {key:?} differs, and belongs to a lock");
        } else {
            self.stored[file] = Stored::Other(self.replaced.push(&to_entry(pair)));
        }
        Ok(())
    }

    /// Decides about a key that has no file.
    fn prune(&mut self, pair: KvPair) {
        if is_unread(&self.folder, &pair.key) || marks_folder(&self.folder, &pair) {
            return;
        }
        if belongs_to_session(&pair) {
            self.skipped.push(Skipped { key: pair.key, reason: "it belongs to a lock" });
        } else if pair.key.contains(char::REPLACEMENT_CHARACTER) {
            // JSON has replaced bytes of the name, so a deletion would miss the key and still succeed.
            self.skipped.push(Skipped { key: pair.key, reason: "its name may not be UTF-8" });
        } else {
            self.deleted.push(&to_entry(pair));
        }
    }

    /// Returns the number of files whose keys have their content.
    pub(super) fn unchanged(&self) -> usize {
        self.stored.iter().filter(|stored| **stored == Stored::Same).count()
    }

    /// Returns the actions of [`Self::changes`], without reading them.
    pub(super) fn actions(&self) -> impl Iterator<Item = Action> {
        let writes = self.stored.iter().filter_map(|stored| match stored {
            Stored::Nothing => Some(Action::Create),
            Stored::Same => None,
            Stored::Other(_) => Some(Action::Update),
        });
        writes.chain(std::iter::repeat_n(Action::Delete, self.deleted.len()))
    }

    /// Returns the changes. Writes come before deletions, so that a sync that stops never loses the value of a renamed file.
    pub(super) fn changes(&self) -> impl Iterator<Item = Result<Change>> {
        let writes = (0..self.stored.len()).filter_map(|file| self.write_of(file).transpose());
        let deletion = |entry: Entry| Change::new(entry.key.clone(), Some(entry), None);
        writes.chain(self.deleted.iter().map(move |entry| entry.map(deletion)))
    }

    /// Returns the change for the file that has this number, if it needs one.
    fn write_of(&self, file: usize) -> Result<Option<Change>> {
        let stored = match self.stored[file] {
            Stored::Nothing => None,
            Stored::Same => return Ok(None),
            Stored::Other(position) => Some(self.replaced.get(position)?),
        };
        let (key, content) = &self.folder.files[file];
        let value = self.folder.contents.get(*content)?.value;
        Ok(Some(Change::new(String::from(&**key), stored, Some(value))))
    }
}

fn to_entry(KvPair { key, value, flags, modify_index, .. }: KvPair) -> Entry {
    Entry { key, value, flags, index: modify_index }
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
    let (Ok(next) | Err(next)) = folder.find(key);
    key.ends_with('/')
        && value.is_empty()
        && folder.files.get(next).is_some_and(|(file, _)| file.starts_with(key.as_str()))
}

impl Change {
    /// Creates the change that replaces `stored`, and keeps its flags.
    fn new(key: String, stored: Option<Entry>, value: Option<Bytes>) -> Self {
        let (index, flags) = stored.as_ref().map_or((0, 0), |it| (it.index, it.flags));
        Self { write: KvCas { key, index, flags, value }, before: stored.map(|it| it.value) }
    }

    pub(super) fn action(&self) -> Action {
        match (&self.before, &self.write.value) {
            (_, None) => Action::Delete,
            (None, Some(_)) => Action::Create,
            (Some(_), Some(_)) => Action::Update,
        }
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
