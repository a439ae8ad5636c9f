//! Owner records: JSON documents that say which cluster owns a store, and by which rules it is kept.
//!
//! Each record has the whole state, so only the newest is read. None is overwritten or removed.
//! `docs/internals/snapshot-status.md` describes the format for other programs.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use model::Index;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use uuid::Uuid;

use crate::note::{VERSION, read_id, write_id};
use crate::{Rules, earlier};

/// The name of an owner record: `owner-<number>-<random>.json`. It sorts behind the snapshots, so their listing has it too.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct RecordName {
    /// One more than that of the record which its writer has read.
    pub number: u64,
    /// Keeps two writers with the same number apart.
    pub random: u64,
}

impl fmt::Display for RecordName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "owner-{:010}-{:016x}.json", self.number, self.random)
    }
}

impl RecordName {
    /// Parses the name of an object; `None` unless it is that of an owner record.
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let (number, random) =
            text.strip_prefix("owner-")?.strip_suffix(".json")?.split_once('-')?;
        let name =
            Self { number: number.parse().ok()?, random: u64::from_str_radix(random, 16).ok()? };
        (name.to_string() == text).then_some(name)
    }
}

/// The cluster that has written a part of a store, named by its generation, which no restore copies.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub enum Branch {
    /// An agent is of a release without generations, or the token may not read the local one.
    Unnamed,
    /// The id of the generation.
    Generation(u32),
}

const UNNAMED: &str = "unnamed";

impl fmt::Display for Branch {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unnamed => f.write_str(UNNAMED),
            Self::Generation(id) => write!(f, "{id:08x}"),
        }
    }
}

/// The text doesn't name a branch.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("expected the eight hexadecimal digits of a generation, or {UNNAMED}")]
pub struct ParseBranchError;

impl FromStr for Branch {
    type Err = ParseBranchError;

    fn from_str(text: &str) -> Result<Self, ParseBranchError> {
        if text == UNNAMED {
            return Ok(Self::Unnamed);
        }
        let is_valid = text.len() == 8 && text.bytes().all(|digit| digit.is_ascii_hexdigit());
        let id = u32::from_str_radix(text, 16).ok().filter(|_| is_valid);
        id.map(Self::Generation).ok_or(ParseBranchError)
    }
}

impl From<Branch> for String {
    fn from(branch: Branch) -> Self {
        branch.to_string()
    }
}

impl TryFrom<String> for Branch {
    type Error = ParseBranchError;

    fn try_from(text: String) -> Result<Self, ParseBranchError> {
        text.parse()
    }
}

/// The contents of an owner record.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct OwnerRecord {
    version: u32,
    /// The id of the newest snapshot when it was written.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(super) snapshot: u64,
    /// The highest index that the store had seen by then.
    pub(crate) highest_index: Index,
    /// The first one that has not ended is the owner, and later ones that have not are its rivals.
    pub(super) branches: Vec<Entry>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) choice: Option<Choice>,
    /// Whether the store may have names with marks. It is written as a last entry with [`earlier::FENCE`].
    #[serde(skip)]
    pub(super) has_marks: bool,
}

/// What is recorded of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Entry {
    pub(super) generation: Branch,
    /// The [id](crate::ClusterId) that it shares with the clusters from which it was restored.
    pub(super) lineage: Option<String>,
    /// The timeline of its newest snapshot.
    pub(super) timeline: Option<Uuid>,
    pub(super) rules: Option<Rules>,
    /// The longer rules of the last single run beside a daemon. They apply only to other single runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) single_run_rules: Option<Rules>,
    pub(super) recipients: Vec<String>,
    pub(super) end: Option<End>,
}

/// How far a cluster had come when another took its place. Anything beyond shows that it still runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct End {
    /// The id of the store's newest snapshot.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(super) snapshot: u64,
    /// The last index of its timeline.
    pub(super) index: Index,
}

/// An operator's last choice of an owner.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Choice {
    /// The id of the store's newest snapshot.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(super) snapshot: u64,
    /// The owner's timeline.
    pub(super) timeline: Option<Uuid>,
    /// The last index of each timeline that has writes which the owner lacks.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(super) gives_up: BTreeMap<Uuid, Index>,
}

impl Default for OwnerRecord {
    fn default() -> Self {
        let (branches, choice) = (Vec::new(), None);
        Self { version: VERSION, snapshot: 0, highest_index: 0, branches, choice, has_marks: false }
    }
}

impl OwnerRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text = if self.has_marks {
            let mut json = json!(self);
            earlier::add_fence(&mut json, UNNAMED);
            serde_json::to_vec_pretty(&json)
        } else {
            serde_json::to_vec_pretty(self)
        }
        .expect("numbers, texts and lists are always JSON");
        text.push(b'\n');
        text
    }

    pub(crate) fn decode(text: &[u8]) -> Result<Self, serde_json::Error> {
        let mut json: Value = serde_json::from_slice(text)?;
        let has_marks = earlier::take_fence(&mut json);
        Ok(Self { has_marks, ..serde_json::from_value(json)? })
    }

    /// Returns whether this was the newest timeline of a cluster that had not ended.
    pub(crate) fn runs(&self, timeline: Uuid) -> bool {
        self.branches.iter().any(|it| it.end.is_none() && it.timeline == Some(timeline))
    }

    /// Returns the keys to which the owner encrypts.
    pub fn recipients(&self) -> &[String] {
        self.branches.iter().find(|it| it.end.is_none()).map_or(&[], |it| &it.recipients)
    }

    /// Returns the timelines of the clusters that have ended, each with its last index.
    pub(crate) fn ends(&self) -> impl Iterator<Item = (Uuid, Index)> {
        self.branches.iter().filter_map(|entry| Some((entry.timeline?, entry.end?.index)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: &str = include_str!("../../../../../docs/internals/snapshot-status.md");

    #[test]
    fn the_manual_shows_a_record() {
        let shown = format!("{}\n", manual::example(MANUAL, "json owner"));
        let record = OwnerRecord::decode(shown.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(record.encode()).unwrap(), shown);
        let fenced = OwnerRecord { has_marks: true, ..record };
        assert_eq!(OwnerRecord::decode(&fenced.encode()).unwrap(), fenced);
        // As a reader without marks sees it.
        let error = serde_json::from_slice::<OwnerRecord>(&fenced.encode()).unwrap_err();
        assert!(error.to_string().contains(earlier::FENCE), "{error}");
    }

    #[test]
    fn one_record_has_one_name() {
        let name = RecordName { number: 7, random: 0xab };
        let text = name.to_string();
        assert_eq!(text, "owner-0000000007-00000000000000ab.json");
        assert_eq!(RecordName::parse(&text), Some(name));
        for (from, to) in [("07-", "7-"), ("ab", "AB"), (".json", ""), ("owner", "x/owner")] {
            assert_eq!(RecordName::parse(&text.replace(from, to)), None, "{from}");
        }
    }
}
