//! The copies in memory, and the tokens that have read them since the start. Both are bounded.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use model::subscription::Rows;
use model::{Index, KvEntry, LastPurges, ReadResponse, Text};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use super::errands::Completion;
use super::samples::Samples;
use super::subject::{Key, Subject};
use super::{age, lacks_leader, millis, size};
use crate::{List, Meta, TokenHash};

/// The most copies.
const ENTRIES_MAX: usize = 32_768;

/// The most tokens whose rules are kept fresh.
const READERS_MAX: usize = 1024;

/// The memory of a copy beside its rows and its name.
const ENTRY_BYTES: usize = 320;

/// How long a copy counts as in use after it was last confirmed.
pub(super) const RECENT: Duration = Duration::from_secs(10 * 60);

/// The rows of a copy.
#[derive(Clone)]
pub(super) enum Content {
    /// Those that a subscription has too.
    List(Arc<List>),
    Response(Arc<ReadResponse>),
    Samples(Samples),
}

impl Content {
    /// Returns the response with copies of the pointers to the rows; `None` for samples.
    pub(super) fn response(&self) -> Option<ReadResponse> {
        match self {
            Self::List(list) => Some(list.response()),
            Self::Response(response) => duplicate(response),
            Self::Samples(_) => None,
        }
    }

    /// Returns the keys of a folder.
    pub(super) fn entries(&self) -> Option<&[KvEntry]> {
        match self {
            Self::List(list) if let Rows::Entries(entries) = &list.rows => Some(entries),
            Self::Response(response) if let ReadResponse::KvList(entries) = &**response => {
                Some(entries)
            }
            Self::List(_) | Self::Response(_) | Self::Samples(_) => None,
        }
    }

    /// Estimates its memory by visiting the rows.
    pub(super) fn measure(&self) -> usize {
        match self {
            Self::List(list) => size::of_response(&list.response()),
            Self::Response(response) => size::of_response(response),
            Self::Samples(samples) => samples.size(),
        }
    }
}

/// Copies the pointers of a response; `None` if its kind never has a copy.
pub(super) fn duplicate(response: &ReadResponse) -> Option<ReadResponse> {
    macro_rules! any_of {
        ($($name:ident)*) => {
            match response {
                $(ReadResponse::$name(rows) => Some(ReadResponse::$name(Clone::clone(rows))),)*
                _ => None,
            }
        };
    }
    any_of! {
        NodeLookup CatalogNodes CatalogServices CatalogService CatalogNode MatchingServices
        HealthNode HealthChecks HealthState HealthService MatchingChecks KvList
    }
}

/// What is known about the rows of a copy. The tags are those of the file.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Stamp {
    /// The index that the server has named with them.
    #[serde(rename = "1")]
    pub(super) index: Index,
    /// When they were last known to be true, in milliseconds since 1970.
    #[serde(rename = "2")]
    pub(super) time: u64,
    /// Whether ACLs may have removed rows.
    #[serde(rename = "3")]
    pub(super) is_filtered: bool,
    /// The version of the reader's rights at that time; `None` until the agent knows one.
    #[serde(rename = "4")]
    pub(super) rights: Option<u64>,
}

impl Stamp {
    /// Returns the stamp of an answer that a server has given at this time.
    pub(super) fn of(meta: &Meta, time: u64, rights: Option<u64>) -> Self {
        let time = time.saturating_sub(millis(meta.last_contact));
        Self { index: meta.index, time, is_filtered: meta.is_filtered, rights }
    }
}

/// A copy.
#[derive(Clone)]
pub(super) struct Entry {
    pub(super) content: Content,
    pub(super) stamp: Stamp,
    pub(super) bytes: usize,
    /// Whether it was read more than once.
    is_repeated: bool,
    /// Whether a subscription brings its changes.
    pub(super) is_followed: bool,
}

impl Entry {
    /// Whether an answer would set it back. A cluster that was rebuilt may have lower indexes, but it has a leader.
    pub(super) fn is_newer_than(&self, stamp: Stamp, meta: &Meta) -> bool {
        stamp.index < self.stamp.index && (lacks_leader(meta) || stamp.time <= self.stamp.time)
    }
}

/// A token whose secret the agent has. It has no `Debug`.
pub(super) struct Reader {
    pub(super) hash: TokenHash,
    /// The version of its last known rights.
    pub(super) rights: Option<u64>,
    /// When those are refreshed.
    pub(super) due: Instant,
    /// Whether a server has answered a read of it.
    pub(super) has_read: bool,
    /// Whether its rights are kept fresh without a copy of its own, since it may ask for a folder in an outage.
    is_served: bool,
    /// When it has last read, in milliseconds since 1970.
    used: u64,
    /// The folders that the agent may follow with it.
    pub(super) folders: BTreeSet<Text>,
}

/// How the table differs from its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Unsaved {
    #[default]
    Nothing,
    /// Only by the times at which rows were confirmed.
    Times,
    Rows,
    /// By a name, or by keys.
    Urgent,
    /// The file may have a version that was purged.
    Purge,
}

/// The copies. It has no `Debug`, since it holds tokens.
#[derive(Default)]
pub(super) struct Table {
    entries: HashMap<Key, Entry>,
    bytes: usize,
    /// The part of `bytes` that folders take.
    folder_bytes: usize,
    bytes_max: usize,
    /// By their secrets, which never reach the file.
    pub(super) readers: HashMap<Text, Reader>,
    /// The lookups that are to be sent in the background.
    pub(super) completions: Vec<Completion>,
    /// The cluster that has given the rows, if that is known.
    pub(super) origin: Option<String>,
    /// The last purges that have reached the table.
    pub(super) purges: Option<LastPurges>,
    pub(super) unsaved: Unsaved,
}

impl Table {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes_max, ..Self::default() }
    }

    pub(super) fn get(&self, key: &Key) -> Option<&Entry> {
        self.entries.get(key)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (&Key, &Entry)> {
        self.entries.iter()
    }

    pub(super) fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Returns the most memory of all folders together. The rest is that of the catalog, which folders never displace.
    pub(super) fn folder_bytes_max(&self) -> usize {
        self.bytes_max / 2
    }

    /// Returns the reader with this secret, and adds it if it is new.
    pub(super) fn reader(&mut self, token: &Text, now: u64) -> &mut Reader {
        if !self.readers.contains_key(token) {
            if self.readers.len() >= READERS_MAX
                && let Some((idlest, _)) = self.readers.iter().min_by_key(|(_, it)| it.used)
            {
                self.readers.remove(&idlest.clone());
            }
            let (hash, due, folders) = (TokenHash::of(token), Instant::now(), BTreeSet::new());
            let reader = Reader {
                hash,
                rights: None,
                due,
                has_read: false,
                is_served: false,
                used: 0,
                folders,
            };
            self.readers.insert(token.clone(), reader);
        }
        let reader = self.readers.get_mut(token).expect("it was just added");
        reader.used = now;
        reader
    }

    /// Makes a reader of a token that the servers have accepted, and returns whether it is a new one.
    ///
    /// Such tokens get only half of the room, so that they displace no reader of a copy.
    pub(super) fn note_served(&mut self, token: &Text, now: u64) -> bool {
        if let Some(reader) = self.readers.get_mut(token) {
            (reader.is_served, reader.used) = (true, now);
            return false;
        }
        let has_room = self.readers.len() < READERS_MAX / 2;
        if has_room {
            self.reader(token, now).is_served = true;
        }
        has_room
    }

    /// Records the version of a reader's rights. The copies that have come before the first one were made under it.
    pub(super) fn set_rights(&mut self, token: &Text, version: u64) {
        let Some(reader) = self.readers.get_mut(token) else { return };
        if reader.rights.replace(version).is_some() {
            return;
        }
        for (key, entry) in &mut self.entries {
            if key.reader == Some(reader.hash) && entry.stamp.rights.is_none() {
                entry.stamp.rights = Some(version);
                self.unsaved = Unsaved::Urgent;
            }
        }
    }

    /// Replaces a copy by rows of this size. If they don't fit, there is no copy any more.
    pub(super) fn insert(&mut self, key: &Key, content: Content, bytes: usize, mut stamp: Stamp) {
        let bytes = bytes + key_bytes(key);
        let is_folder = key.subject.is_folder();
        let before = self.entries.get(key).map_or(0, |entry| entry.bytes);
        let fits = if is_folder {
            self.folder_bytes - before + bytes <= self.folder_bytes_max()
        } else {
            bytes <= self.bytes_max / 3
        };
        if !fits {
            return self.remove(key);
        }
        self.bytes = self.bytes - before + bytes;
        if is_folder {
            self.folder_bytes = self.folder_bytes - before + bytes;
        }
        let change = if let Some(entry) = self.entries.get_mut(key) {
            let is_same = (entry.stamp.index, entry.bytes, entry.stamp.rights)
                == (stamp.index, bytes, stamp.rights);
            stamp.time = stamp.time.max(entry.stamp.time.min(super::unix_millis()));
            let former = std::mem::replace(&mut entry.content, content);
            (entry.stamp, entry.bytes, entry.is_repeated) = (stamp, bytes, true);
            free(former, before);
            match (is_same, is_folder) {
                (true, _) => Unsaved::Times,
                (false, false) => Unsaved::Rows,
                (false, true) => Unsaved::Urgent,
            }
        } else {
            let entry = Entry { content, stamp, bytes, is_repeated: false, is_followed: false };
            self.entries.insert(key.clone(), entry);
            Unsaved::Urgent
        };
        self.note(change);
        if self.entries.len() > ENTRIES_MAX || self.bytes > self.bytes_max {
            self.evict(stamp.time);
        }
    }

    /// Records whether subscriptions bring the changes of these copies.
    pub(super) fn set_followed(&mut self, keys: &[Key], is_followed: bool) {
        for key in keys {
            if let Some(entry) = self.entries.get_mut(key) {
                entry.is_followed = is_followed;
            }
        }
    }

    /// Frees an eighth of the room, so that the order is rarely computed.
    ///
    /// Copies that are no longer in use go first, and then those that were read once. So a scan of many names, which the
    /// template of a prepared query may all match, doesn't displace those that applications need.
    #[cold]
    fn evict(&mut self, now: u64) {
        let rank = |entry: &Entry| {
            let time = entry.stamp.time;
            (age(time, now) <= RECENT, entry.is_repeated, time)
        };
        let candidates = self.entries.iter().filter(|(key, _)| !key.subject.is_folder());
        let mut ranked = Vec::from_iter(candidates.map(|(key, it)| (rank(it), key, it.bytes)));
        ranked.sort_unstable();
        let (mut count, mut bytes) = (self.entries.len(), self.bytes);
        let mut evicted = Vec::new();
        for (_, key, freed) in ranked {
            if count <= ENTRIES_MAX / 8 * 7 && bytes <= self.bytes_max / 8 * 7 {
                break;
            }
            (count, bytes) = (count - 1, bytes - freed);
            evicted.push(key.clone());
        }
        evicted.iter().for_each(|key| self.remove(key));
    }

    pub(super) fn remove(&mut self, key: &Key) {
        let Some(entry) = self.entries.remove(key) else { return };
        self.bytes -= entry.bytes;
        if key.subject.is_folder() {
            self.folder_bytes -= entry.bytes;
        }
        free(entry.content, entry.bytes);
        self.note(Unsaved::Urgent);
    }

    pub(super) fn remove_all(&mut self, is_removed: impl Fn(&Key, &Entry) -> bool) {
        let removed = self.entries.iter().filter(|(key, entry)| is_removed(key, entry));
        for key in Vec::from_iter(removed.map(|(key, _)| key.clone())) {
            self.remove(&key);
        }
    }

    /// Removes the copies that are older than `age_max`, and the readers that need no fresh rules any more.
    pub(super) fn expire(&mut self, now: u64, age_max: Duration) {
        self.remove_all(|_, entry| age(entry.stamp.time, now) > age_max);
        let owners = BTreeSet::from_iter(self.entries.keys().filter_map(|key| key.reader));
        self.readers.retain(|_, reader| {
            let may_use_folder = reader.is_served || !reader.folders.is_empty();
            (may_use_folder && age(reader.used, now) <= super::AGE_MAX)
                || owners.contains(&reader.hash)
        });
        for entry in self.entries.values_mut() {
            // The responses that were rendered for a subscription that has ended.
            if let Content::List(list) = &mut entry.content
                && let Some(list) = Arc::get_mut(list)
            {
                list.derived.take();
            }
        }
    }

    /// Drops the copies of another cluster. The agent has come to this one within the last `since`.
    pub(super) fn bind_origin(&mut self, origin: String, now: u64, since: Duration) {
        if self.origin.as_ref() == Some(&origin) {
            return;
        }
        if self.origin.replace(origin).is_some() {
            self.remove_all(|_, entry| age(entry.stamp.time, now) > since);
        }
        if !self.is_empty() {
            self.note(Unsaved::Urgent);
        }
    }

    /// Drops the copies that may have a version that was purged since the last call. One that is followed has none.
    pub(super) fn purge(&mut self, purges: LastPurges) {
        let Some(before) = self.purges.replace(purges).filter(|before| *before != purges) else {
            return;
        };
        self.remove_all(|key, entry| {
            let is_concerned = if key.subject.is_folder() {
                purges.keys != before.keys
            } else {
                purges.catalog != before.catalog
            };
            is_concerned && !entry.is_followed
        });
        if !self.is_empty() || self.unsaved != Unsaved::Nothing {
            self.note(Unsaved::Purge);
        }
    }

    pub(super) fn note(&mut self, change: Unsaved) {
        self.unsaved = self.unsaved.max(change);
    }
}

fn key_bytes(key: &Key) -> usize {
    let name = match &key.subject {
        Subject::Node(name)
        | Subject::Service { name, .. }
        | Subject::Query(name)
        | Subject::Read(name)
        | Subject::Folder(name) => name,
    };
    ENTRY_BYTES + key.datacenter.len() + name.len()
}

/// Frees rows, many of them off the event loop.
fn free(content: Content, bytes: usize) {
    const INLINE_BYTES_MAX: usize = 1 << 20;
    let is_last = match &content {
        Content::List(list) => Arc::strong_count(list) == 1,
        Content::Response(_) | Content::Samples(_) => true,
    };
    if is_last && bytes > INLINE_BYTES_MAX {
        scheduler::drop_in_background(content);
    }
}
