//! Remembers the notes of a bucket for as long as its listing shows them unchanged.
//!
//! Every rotation and audit needs the notes, and reading them again would be most of an idle cluster's requests.
//! A directory's listing has no versions, so its notes are never cached.

use std::collections::BTreeMap;

use bytes::Bytes;
use storage::Entry;

/// The most bytes that are kept.
const BYTES_MAX: usize = 16 << 20;

/// A note that the last listing has shown.
#[derive(Debug, Clone)]
pub(super) struct CachedNote {
    /// Its entry in that listing, with its version.
    pub(super) entry: Entry,
    /// Its content, once that was read.
    pub(super) content: Option<Bytes>,
}

/// The notes of the last listing, by their keys.
#[derive(Debug, Default)]
pub(super) struct NoteCache {
    notes: BTreeMap<String, CachedNote>,
    bytes: usize,
}

impl NoteCache {
    /// Takes a new listing. A note keeps its content only if its entry is unchanged.
    pub(super) fn update(&mut self, listing: impl Iterator<Item = Entry>) {
        let mut earlier = std::mem::take(self).notes;
        for entry in listing.filter(|entry| entry.version.is_some()) {
            let content = match earlier.remove(&entry.key) {
                Some(note) if note.entry == entry => note.content,
                Some(_) | None => None,
            };
            self.bytes += content.as_ref().map_or(0, Bytes::len);
            self.notes.insert(entry.key.clone(), CachedNote { entry, content });
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<CachedNote> {
        self.notes.get(key).cloned()
    }

    /// Keeps the content that was read for an entry, unless another version was listed or written during the read.
    pub(super) fn insert(&mut self, entry: &Entry, content: &[u8]) {
        let Some(note) = self.notes.get_mut(&entry.key) else { return };
        let has_room = self.bytes + content.len() <= BYTES_MAX;
        if note.entry == *entry && note.content.is_none() && has_room {
            self.bytes += content.len();
            note.content = Some(Bytes::copy_from_slice(content));
        }
    }

    /// Drops a note that this process has replaced or removed.
    pub(super) fn forget(&mut self, key: &str) {
        self.notes.remove(key);
    }
}
