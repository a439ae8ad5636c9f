//! Remembers the notes and the owner record of a bucket for as long as its listing shows them unchanged.
//!
//! Every rotation and audit needs the notes, and reading them again would be most of an idle cluster's requests.

use std::collections::BTreeMap;
use std::time::SystemTime;

use bytes::Bytes;
use object_store::ObjectMeta;

/// The most bytes that are kept.
const BYTES_MAX: usize = 16 << 20;

/// What a listing says about the content of an object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Version(Option<String>, u64, SystemTime);

impl Version {
    pub(super) fn of(object: &ObjectMeta) -> Self {
        Self(object.e_tag.clone(), object.size, object.last_modified.into())
    }
}

/// The documents of the last listing by their keys, with their content once it was read.
#[derive(Debug, Default)]
pub(super) struct Cache {
    documents: BTreeMap<String, (Version, Option<Bytes>)>,
    bytes: usize,
}

impl Cache {
    /// Forgets what a new listing doesn't have in the same version.
    pub(super) fn update(&mut self, listed: BTreeMap<String, Version>) {
        let mut known = std::mem::take(self).documents;
        for (key, version) in listed {
            let content = known.remove(&key).filter(|it| it.0 == version).and_then(|it| it.1);
            self.bytes += content.as_ref().map_or(0, Bytes::len);
            self.documents.insert(key, (version, content));
        }
    }

    pub(super) fn get(&self, key: &str) -> Option<(Version, Option<Bytes>)> {
        self.documents.get(key).cloned()
    }

    /// Keeps what was read, unless another version was listed or written in the meantime.
    pub(super) fn insert(&mut self, key: &str, version: &Version, content: &[u8]) {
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
