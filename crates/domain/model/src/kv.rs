//! The key/value store: entries and the operations on them.

pub(crate) mod listing;
pub(crate) mod page;
pub(crate) mod path;
pub(crate) mod replication;
pub(crate) mod txn;
pub(crate) mod usage;

use std::fmt;

use serde::{Deserialize, Deserializer, Serialize, Serializer};
use triomphe::ThinArc;
use uuid::Uuid;

use crate::{Index, Text};

/// The maximum size of a value over HTTP, and of all values of a transaction together, in bytes.
pub const VALUE_MAX: usize = 512 * 1024;

/// A key with its value and metadata, in one reference-counted allocation.
///
/// A million entries must fit into 400 MB. So the fields that are rarely set (flags, lock index, session) take no space
/// unless they are.
#[derive(Clone)]
pub struct KvEntry(ThinArc<Header, u8>);

/// The fixed-size header of an entry.
///
/// It is followed by [`EXTRA_LEN`] bytes of flags, lock index and session if `has_extra`, and then the key.
enum Header {
    /// The value follows the key.
    Whole { create_index: Index, modify_index: Index, key_len: u32, has_extra: bool },
    /// The value is that of `owner`. The create index follows the key.
    Sharing { owner: KvEntry, modify_index: Index, key_len: u32, has_extra: bool },
}

const _: () = assert!(size_of::<Header>() <= 24);

const EXTRA_LEN: usize = 8 + 8 + 16;

/// The length from which versions of an entry share their value. Sharing keeps a second header and key.
const SHARED_VALUE_MIN: usize = 1024;

/// The fields of a [`KvEntry`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct KvParts<'a> {
    /// The key; any bytes, but not empty.
    pub key: &'a [u8],
    /// The value; any bytes. An empty one is `null` in JSON.
    pub value: &'a [u8],
    /// A number for the application's own use.
    pub flags: u64,
    /// The number of times that the key was locked.
    pub lock_index: u64,
    /// The session that holds the lock.
    pub session: Option<Uuid>,
    /// The index at which it was created.
    pub create_index: Index,
    /// The index at which it was last modified.
    pub modify_index: Index,
}

impl KvEntry {
    /// The flags by which all clients mark the keys of a semaphore, including its list of holders.
    pub const SEMAPHORE_FLAGS: u64 = 0xe0f6_9a2b_aa41_4de0;

    /// Creates an entry.
    ///
    /// # Panics
    /// If the key is longer than 4 GiB, which all decoders reject.
    pub fn new(parts: &KvParts<'_>) -> Self {
        Self::assemble(parts, None)
    }

    /// Like [`Self::new`], but a long value that `parts` has from this entry is shared, and not copied.
    ///
    /// One log entry may rewrite all keys while readers hold their old versions, as the end of a session does.
    #[must_use]
    pub fn next_version(&self, parts: &KvParts<'_>) -> Self {
        let is_long = parts.value.len() >= SHARED_VALUE_MIN.max(8 * parts.key.len());
        if !is_long || !std::ptr::eq(parts.value, self.value()) {
            return Self::new(parts);
        }
        match self.header() {
            Header::Whole { .. } => Self::assemble(parts, Some(self)),
            Header::Sharing { owner, .. } => Self::assemble(parts, Some(owner)),
        }
    }

    fn assemble(parts: &KvParts<'_>, owner: Option<&Self>) -> Self {
        let KvParts { create_index, modify_index, .. } = *parts;
        let has_extra = parts.flags != 0 || parts.lock_index != 0 || parts.session.is_some();
        let key_len = u32::try_from(parts.key.len()).expect("keys are bounded by the decoders");
        let created = create_index.to_le_bytes();
        let (head, rest) = match owner.cloned() {
            None => (Header::Whole { create_index, modify_index, key_len, has_extra }, parts.value),
            Some(owner) => {
                (Header::Sharing { owner, modify_index, key_len, has_extra }, &created[..])
            }
        };
        let mut tail = Vec::with_capacity(EXTRA_LEN + parts.key.len() + rest.len());
        if has_extra {
            tail.extend_from_slice(&parts.flags.to_le_bytes());
            tail.extend_from_slice(&parts.lock_index.to_le_bytes());
            tail.extend_from_slice(parts.session.unwrap_or_default().as_bytes());
        }
        tail.extend_from_slice(parts.key);
        tail.extend_from_slice(rest);
        Self(ThinArc::from_header_and_slice(head, &tail))
    }

    #[inline]
    fn header(&self) -> &Header {
        &self.0.header.header
    }

    #[inline]
    fn has_extra(&self) -> bool {
        let (Header::Whole { has_extra, .. } | Header::Sharing { has_extra, .. }) = self.header();
        *has_extra
    }

    #[inline]
    fn key_start(&self) -> usize {
        if self.has_extra() { EXTRA_LEN } else { 0 }
    }

    #[inline]
    fn key_end(&self) -> usize {
        let (Header::Whole { key_len, .. } | Header::Sharing { key_len, .. }) = self.header();
        self.key_start() + *key_len as usize
    }

    fn read_u64(&self, offset: usize) -> u64 {
        let bytes = self.0.slice[offset..offset + 8].try_into().expect("eight bytes were cut out");
        u64::from_le_bytes(bytes)
    }

    /// Returns the key.
    #[inline]
    pub fn key(&self) -> &[u8] {
        &self.0.slice[self.key_start()..self.key_end()]
    }

    /// Returns the value. An empty one is `null` in JSON.
    #[inline]
    pub fn value(&self) -> &[u8] {
        let owner = match self.header() {
            Header::Whole { .. } => self,
            Header::Sharing { owner, .. } => owner,
        };
        &owner.0.slice[owner.key_end()..]
    }

    /// Returns the number for the application's own use.
    pub fn flags(&self) -> u64 {
        if self.has_extra() { self.read_u64(0) } else { 0 }
    }

    /// Returns the number of times that the key was locked.
    pub fn lock_index(&self) -> u64 {
        if self.has_extra() { self.read_u64(8) } else { 0 }
    }

    /// Returns the session that holds the lock.
    pub fn session(&self) -> Option<Uuid> {
        if !self.has_extra() {
            return None;
        }
        let bytes = self.0.slice[16..EXTRA_LEN].try_into().expect("sixteen bytes were cut out");
        let id = Uuid::from_bytes(bytes);
        (!id.is_nil()).then_some(id)
    }

    /// Returns the index at which it was created.
    pub fn create_index(&self) -> Index {
        match self.header() {
            Header::Whole { create_index, .. } => *create_index,
            Header::Sharing { .. } => self.read_u64(self.key_end()),
        }
    }

    /// Returns the index at which it was last modified.
    pub fn modify_index(&self) -> Index {
        let (Header::Whole { modify_index, .. } | Header::Sharing { modify_index, .. }) =
            self.header();
        *modify_index
    }

    /// Returns all fields, borrowed.
    pub fn parts(&self) -> KvParts<'_> {
        KvParts {
            key: self.key(),
            value: self.value(),
            flags: self.flags(),
            lock_index: self.lock_index(),
            session: self.session(),
            create_index: self.create_index(),
            modify_index: self.modify_index(),
        }
    }
}

impl PartialEq for KvEntry {
    fn eq(&self, other: &Self) -> bool {
        self.parts() == other.parts()
    }
}

impl Eq for KvEntry {}

impl fmt::Debug for KvEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KvEntry")
            .field("key", &String::from_utf8_lossy(self.key()))
            .field("value_len", &self.value().len())
            .field("flags", &self.flags())
            .field("lock_index", &self.lock_index())
            .field("session", &self.session())
            .field("create_index", &self.create_index())
            .field("modify_index", &self.modify_index())
            .finish()
    }
}

/// The serialized form of an entry.
#[derive(Serialize, Deserialize)]
struct SerializedEntry<'a> {
    #[serde(rename = "1", with = "serde_bytes")]
    key: &'a [u8],
    #[serde(rename = "2", with = "serde_bytes")]
    value: &'a [u8],
    #[serde(rename = "3")]
    flags: u64,
    #[serde(rename = "4")]
    lock_index: u64,
    #[serde(rename = "5")]
    session: Option<Uuid>,
    #[serde(rename = "6")]
    create_index: Index,
    #[serde(rename = "7")]
    modify_index: Index,
}

impl Serialize for KvEntry {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let KvParts { key, value, flags, lock_index, session, create_index, modify_index } =
            self.parts();
        SerializedEntry { key, value, flags, lock_index, session, create_index, modify_index }
            .serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for KvEntry {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let SerializedEntry { key, value, flags, lock_index, session, create_index, modify_index } =
            SerializedEntry::deserialize(deserializer)?;
        let parts = KvParts { key, value, flags, lock_index, session, create_index, modify_index };
        Ok(Self::new(&parts))
    }
}

/// An operation on a key, alone or in a transaction.
///
/// Session ids are unparsed, since errors about them are reported in the response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum KvVerb {
    /// Sets the value unconditionally.
    Set,
    /// Sets the value if the key's modify index is this one; with 0, if the key doesn't exist.
    Cas(Index),
    /// Sets the value and locks the key for this session.
    Lock(Text),
    /// Sets the value and releases the lock if this session holds it.
    Unlock(Text),
    /// Deletes the key.
    Delete,
    /// Deletes all keys with the prefix.
    DeleteTree,
    /// Deletes the key if its modify index is this one.
    DeleteCas(Index),
    /// Reads the key; transactions only.
    Get,
    /// Reads all keys with the prefix; transactions only.
    GetTree,
    /// Fails unless the key's modify index is this one; transactions only.
    CheckIndex(Index),
    /// Fails unless this session holds the key's lock; transactions only.
    CheckSession(Text),
    /// Reads the key, or an entry without a value if it doesn't exist; transactions only.
    GetOrEmpty,
    /// Fails if the key exists; transactions only.
    CheckNotExists,
}

impl KvVerb {
    /// Returns whether it can change the state.
    pub fn is_write(&self) -> bool {
        match self {
            Self::Set
            | Self::Cas(_)
            | Self::Lock(_)
            | Self::Unlock(_)
            | Self::Delete
            | Self::DeleteTree
            | Self::DeleteCas(_) => true,
            Self::Get
            | Self::GetTree
            | Self::CheckIndex(_)
            | Self::CheckSession(_)
            | Self::GetOrEmpty
            | Self::CheckNotExists => false,
        }
    }
}

/// An operation with its key and value.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvOp {
    /// The operation.
    pub verb: KvVerb,
    /// The key, or the prefix for operations on a tree.
    pub key: Text,
    /// The value to write, if the operation writes one.
    pub value: Text,
    /// The flags to write, if the operation writes a value.
    pub flags: u64,
}

/// Reads one entry.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvGet {
    /// The exact key.
    pub key: Text,
}

/// Lists the entries with a prefix, sorted by key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvList {
    /// The prefix; empty for all keys.
    pub prefix: Text,
}

/// Lists the keys with a prefix, grouped up to a separator.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KvKeys {
    /// The prefix; empty for all keys.
    pub prefix: Text,
    /// Truncates each key after the first separator that follows the prefix; empty for no truncation.
    pub separator: Text,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_share_a_long_value_with_the_first() {
        for (len, is_shared) in [(SHARED_VALUE_MIN - 1, false), (SHARED_VALUE_MIN, true)] {
            let value = vec![7; len];
            let parts = KvParts { key: b"k", value: &value, create_index: 1, ..KvParts::default() };
            let first = KvEntry::new(&KvParts { session: Some(Uuid::max()), ..parts });
            let mut entry = first.clone();
            for flags in [0, 5] {
                let wanted = KvParts { flags, create_index: flags + 2, modify_index: 9, ..parts };
                entry = entry.next_version(&KvParts { value: entry.value(), ..wanted });
                assert_eq!(entry.parts(), wanted);
                assert_eq!(std::ptr::eq(entry.value(), first.value()), is_shared);
            }
            assert_eq!(entry.next_version(&KvParts { value: &[8; 2000], ..parts }).value()[0], 8);
        }
    }

    #[test]
    fn entries_round_trip() {
        let id = Uuid::from_u128(7);
        for parts in [
            KvParts { key: b"k", ..Default::default() },
            KvParts {
                key: b"k",
                value: b"v",
                create_index: 3,
                modify_index: 9,
                ..Default::default()
            },
            KvParts {
                key: b"\xff",
                value: &[0; 300],
                flags: u64::MAX,
                lock_index: 2,
                session: Some(id),
                create_index: 1,
                modify_index: 2,
            },
        ] {
            let entry = KvEntry::new(&parts);
            assert_eq!(entry.parts(), parts);
            let encoded = rmp_serde::to_vec(&entry).unwrap();
            assert_eq!(rmp_serde::from_slice::<KvEntry>(&encoded).unwrap(), entry);
        }
    }
}
