//! Remembers the notes of a bucket for as long as its listing shows them unchanged.
//!
//! Every rotation and audit needs the notes, and reading them again would be most of an idle cluster's requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use storage::Entry;

/// The most bytes that are kept.
const BYTES_MAX: usize = 16 << 20;

/// The documents of the last listing by their keys, with their content once it was read.
#[derive(Debug, Default)]
pub(super) struct Cache {
    documents: BTreeMap<String, (Entry, Option<Bytes>)>,
    bytes: usize,
}

impl Cache {
    /// Forgets what a new listing doesn't have in the same version.
    pub(super) fn update(&mut self, listed: impl Iterator<Item = Entry>) {
        let mut known = std::mem::take(self).documents;
        for version in listed.filter(|it| it.version.is_some()) {
            let key = version.key.clone();
            let content = known.remove(&key).filter(|it| it.0 == version).and_then(|it| it.1);
            self.bytes += content.as_ref().map_or(0, Bytes::len);
            self.documents.insert(key, (version, content));
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<(Entry, Option<Bytes>)> {
        self.documents.get(key).cloned()
    }

    /// Keeps what was read, unless another version was listed or written in the meantime.
    pub(super) fn insert(&mut self, key: &str, version: &Entry, content: &[u8]) {
        if let Some((listed, kept @ None)) = self.documents.get_mut(key)
            && listed == version
            && self.bytes + content.len() <= BYTES_MAX
        {
            self.bytes += content.len();
            *kept = Some(Bytes::copy_from_slice(content));
        }
    }

    pub(super) fn forget(&mut self, key: &str) {
        self.documents.remove(key);
    }
}
