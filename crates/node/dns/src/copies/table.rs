//! The copies in memory: by name, bounded, and for one token and one cluster.

use std::collections::HashMap;
use std::time::Duration;

use model::{Buffer, MemoryShares, Text};
use serde::{Deserialize, Serialize};

use super::answers::{Answer, Answers, RECENT};
use crate::lookup::Lookup;

/// The most names.
pub(super) const NAMES_MAX: usize = 32_768;

/// The most memory of all answers on any machine, and the largest file, in bytes.
pub(super) const BYTES_MAX: usize = 64 << 20;

/// A name, in one form for all of its spellings.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub(crate) struct Key {
    #[serde(rename = "1")]
    kind: Kind,
    #[serde(rename = "2")]
    name: Text,
    #[serde(rename = "3")]
    pub(crate) tag: Option<Text>,
    #[serde(rename = "4")]
    port: Option<Text>,
    /// `None` for the agent's own.
    #[serde(rename = "5")]
    pub(crate) datacenter: Option<Text>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
enum Kind {
    #[serde(rename = "Node")]
    Node,
    #[serde(rename = "Service")]
    Service,
    #[serde(rename = "Query")]
    Query,
}

impl Key {
    /// Returns the key of a node, a service or a prepared query. `local` is the agent's datacenter.
    pub(crate) fn of(lookup: &Lookup, local: &Text) -> Option<Self> {
        let (kind, name, tag, port, datacenter) = match lookup {
            Lookup::Node { name, datacenter } => (Kind::Node, name, None, None, datacenter),
            Lookup::Service { name, tag, port, datacenter } => {
                (Kind::Service, name, tag.clone(), port.clone(), datacenter)
            }
            Lookup::PreparedQuery { name, datacenter } => {
                (Kind::Query, name, None, None, datacenter)
            }
            Lookup::Apex
            | Lookup::Address(_)
            | Lookup::Reverse(_)
            | Lookup::ReverseNetwork(_)
            | Lookup::EmptyNonTerminal { .. }
            | Lookup::NoSuchName
            | Lookup::External => return None,
        };
        let datacenter = datacenter.clone().filter(|it| !it.eq_ignore_ascii_case(local));
        Some(Self { kind, name: name.clone(), tag, port, datacenter })
    }

    /// Whether the servers judge its lookup by the agent's token alone. A prepared query may have a token of its own, and
    /// another datacenter doesn't know a local one.
    pub(crate) fn proves_token(&self) -> bool {
        self.kind != Kind::Query && self.datacenter.is_none()
    }
}

/// How the table differs from its file.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Default)]
pub(super) enum Unsaved {
    #[default]
    Nothing,
    Answers,
    /// The file has copies that must never be served.
    Purge,
}

#[derive(Debug, Default)]
struct Entry {
    answers: Answers,
    /// Whether the name was looked up more than once.
    is_repeated: bool,
}

/// The copies. It has no `Debug`, since it holds a token.
#[derive(Default)]
pub(super) struct Table {
    entries: HashMap<Key, Entry>,
    bytes: usize,
    /// Limits `bytes`.
    pub(super) memory: MemoryShares,
    /// The token to which the servers have given the answers.
    pub(super) token: Text,
    /// The cluster that has given them, if that is known.
    pub(super) origin: Option<String>,
    pub(super) unsaved: Unsaved,
}

impl Table {
    pub(super) fn get(&self, key: &Key) -> Option<&Answers> {
        self.entries.get(key).map(|it| &it.answers)
    }

    /// Returns all answers, the oldest of a name first.
    pub(super) fn all(&self) -> Vec<(Key, Answer)> {
        let all = self.entries.iter();
        all.flat_map(|(key, it)| it.answers.iter().map(|answer| (key.clone(), answer.clone())))
            .collect()
    }

    pub(super) fn insert(&mut self, key: &Key, answer: Answer) {
        let now = answer.time;
        let entry = if let Some(entry) = self.entries.get_mut(key) {
            entry.is_repeated = true;
            entry
        } else {
            self.entries.entry(key.clone()).or_default()
        };
        self.bytes -= entry.answers.size();
        entry.answers.add(answer);
        self.bytes += entry.answers.size();
        self.note(Unsaved::Answers);
        if self.entries.len() > NAMES_MAX || self.bytes > self.memory.bytes(Buffer::DnsCopies) {
            self.evict(now);
        }
    }

    /// Frees an eighth of the room, so that the order is rarely computed.
    ///
    /// Names that are no longer in use go first, and then those that were looked up once. So a scan of many names, which the
    /// template of a prepared query may all match, doesn't displace those that applications need.
    #[cold]
    fn evict(&mut self, now: u64) {
        let rank = |entry: &Entry| {
            let time = entry.answers.time().unwrap_or(0);
            (time.abs_diff(now) <= RECENT, entry.is_repeated, time)
        };
        let mut ranked = Vec::from_iter(self.entries.iter().map(|(key, it)| (rank(it), key, it)));
        ranked.sort_unstable_by_key(|(rank, key, _)| (*rank, *key));
        let (mut names, mut bytes) = (self.entries.len(), self.bytes);
        let bytes_max = self.memory.bytes(Buffer::DnsCopies);
        let evicted = ranked.into_iter().take_while(|(_, _, entry)| {
            let is_full = names > NAMES_MAX / 8 * 7 || bytes > bytes_max / 8 * 7;
            (names, bytes) = (names - 1, bytes - entry.answers.size());
            is_full
        });
        for key in Vec::from_iter(evicted.map(|(_, key, _)| key.clone())) {
            self.remove(&key);
        }
    }

    pub(super) fn remove(&mut self, key: &Key) {
        if let Some(entry) = self.entries.remove(key) {
            self.bytes -= entry.answers.size();
            self.note(Unsaved::Answers);
        }
    }

    pub(super) fn clear(&mut self) {
        // The file may still have names that the table has lost.
        if !self.entries.is_empty() || self.unsaved == Unsaved::Answers {
            (self.entries, self.bytes) = Default::default();
            self.note(Unsaved::Purge);
        }
    }

    /// Removes the answers that are older than `age_max`.
    pub(super) fn expire(&mut self, now: u64, age_max: Duration) {
        let before = self.bytes;
        self.entries.retain(|_, entry| {
            self.bytes -= entry.answers.size();
            entry.answers.retain(|it| age(it.time, now) <= age_max);
            self.bytes += entry.answers.size();
            entry.answers.time().is_some()
        });
        if self.bytes != before {
            self.note(Unsaved::Answers);
        }
    }

    /// Drops all copies if they are those of another token.
    pub(super) fn bind_token(&mut self, token: &Text) {
        if self.token != *token {
            self.clear();
            self.token = token.clone();
        }
    }

    /// Drops the copies of another cluster. The agent has come to this one within the last `since`.
    pub(super) fn bind_origin(&mut self, origin: String, now: u64, since: Duration) {
        if self.origin.as_ref() == Some(&origin) {
            return;
        }
        if self.origin.replace(origin).is_some() {
            self.expire(now, since);
            self.note(Unsaved::Purge);
        } else if !self.entries.is_empty() {
            self.note(Unsaved::Answers);
        }
    }

    pub(super) fn note(&mut self, change: Unsaved) {
        self.unsaved = self.unsaved.max(change);
    }
}

/// Returns the age of an answer. One from the future ages too, so that a clock that was wrong can't keep it forever.
pub(super) fn age(time: u64, now: u64) -> Duration {
    Duration::from_millis(time.abs_diff(now))
}
