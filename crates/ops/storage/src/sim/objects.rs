//! What a bucket in memory holds, and the damage that it can suffer.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::ops::Bound;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::{Entry, Query};

/// The objects of a bucket, by their keys. A clone shares their bytes.
#[derive(Debug, Clone, Default)]
pub struct Objects(BTreeMap<String, Object>);

/// A stored object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Object {
    /// Its bytes.
    pub content: Bytes,
    /// When it was stored, in whole seconds as in S3.
    pub modified_at: SystemTime,
    /// The hash of the bytes that were uploaded. Like an ETag, it doesn't show later damage.
    version: u64,
}

impl Objects {
    /// Returns an object.
    pub fn get(&self, key: &str) -> Option<&Object> {
        self.0.get(key)
    }

    /// Returns all objects, in the order of their keys.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &Object)> {
        self.0.iter().map(|(key, object)| (key.as_str(), object))
    }

    /// Removes an object, and returns it.
    pub fn remove(&mut self, key: &str) -> Option<Object> {
        self.0.remove(key)
    }

    /// Flips the lowest bit of a byte, which no listing shows. `position` gets the size of the object.
    ///
    /// # Panics
    /// If there is no such object or byte.
    pub fn flip_bit(&mut self, key: &str, position: impl FnOnce(usize) -> usize) {
        let object = self.0.get_mut(key).expect("the object exists");
        object.content = with_flipped_bit(&object.content, position(object.content.len()));
    }

    pub(super) fn insert(&mut self, key: &str, content: Bytes, now: SystemTime) {
        let mut hasher = DefaultHasher::new();
        content.hash(&mut hasher);
        let seconds = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_secs();
        let modified_at = SystemTime::UNIX_EPOCH + Duration::from_secs(seconds);
        self.0.insert(key.to_owned(), Object { content, modified_at, version: hasher.finish() });
    }

    pub(super) fn list(&self, query: &Query) -> Vec<Entry> {
        let start = if query.after.as_str() < query.folder {
            Bound::Included(query.folder)
        } else {
            Bound::Excluded(query.after.as_str())
        };
        let mut entries = Vec::new();
        for (key, object) in self.0.range::<str, _>((start, Bound::Unbounded)) {
            if entries.len() == query.limit || !key.starts_with(query.folder) {
                break;
            }
            let is_in_other_folder = query.folder.is_empty() && key.contains('/');
            if !is_in_other_folder && (query.select)(key) {
                entries.push(Entry {
                    key: key.clone(),
                    size: object.content.len() as u64,
                    modified_at: object.modified_at,
                    version: Some(format!("{:016x}", object.version)),
                    is_regular: true,
                });
            }
        }
        entries
    }
}

pub(super) fn with_flipped_bit(content: &[u8], position: usize) -> Bytes {
    let mut damaged = content.to_vec();
    damaged[position] ^= 1;
    damaged.into()
}
