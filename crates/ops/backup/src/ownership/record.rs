//! Owner records: JSON documents that say which cluster owns a store, and by which rules it is kept.
//!
//! Each record has the whole state, so only the newest is read. None is overwritten or removed.
//! `docs/internals/snapshot-status.md` describes the format for other programs.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use model::Index;
use model::history::TimelineEnd;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use crate::history::Timelines;
use crate::note::{VERSION, read_id, write_id};
use crate::{Rules, earlier};

/// The most timelines that a record names in one field, since its size is limited.
const TIMELINES_MAX: usize = 400;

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
    pub(super) version: u32,
    /// The id of the newest snapshot when it was written.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(crate) snapshot: u64,
    /// The highest index that the store had seen by then.
    pub(crate) highest_index: Index,
    /// The settings of each cluster that has saved here. The first one that has not ended has the store's rules and keys.
    pub(crate) branches: Vec<Entry>,
    /// It is only carried over, until `settled` has its edges.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) choice: Option<earlier::Choice>,
    /// The heads at that time, whose notes every reader needs; `None` in a record from before 0.7.0.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) heads: Option<Vec<Uuid>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) settled: Option<Settled>,
}

/// The timeline that last was the only head, or that an operator has chosen.
///
/// Its edges to all others stay when rotation removes the notes that have linked them.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Settled {
    pub(crate) timeline: Uuid,
    /// The last index of each other timeline.
    pub(crate) follows: BTreeMap<Uuid, Index>,
}

impl Settled {
    pub(crate) fn ends(&self) -> impl Iterator<Item = TimelineEnd> {
        self.follows.iter().map(|(&timeline, &index)| TimelineEnd { timeline, index })
    }
}

/// What is recorded of one cluster.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct Entry {
    pub(crate) generation: Branch,
    /// The timeline of its newest snapshot.
    pub(crate) timeline: Option<Uuid>,
    pub(crate) rules: Option<Rules>,
    /// The longer rules of the last single run beside a daemon. They apply only to other single runs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) single_run_rules: Option<Rules>,
    /// Whether the servers rotate the store by `rules`, so that no snapshot agent shortens them.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub(crate) rotated_by_servers: bool,
    /// Whether it uploads no changes, although `rules` still say for how long earlier ones are kept.
    #[serde(default, skip_serializing_if = "model::is_default")]
    pub(crate) has_stopped_changes: bool,
    pub(crate) recipients: Vec<String>,
    pub(crate) end: Option<End>,
}

/// How far a cluster had come when another took its place.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct End {
    /// The id of the store's newest snapshot.
    #[serde(serialize_with = "write_id", deserialize_with = "read_id")]
    pub(crate) snapshot: u64,
    /// The last index of its timeline.
    pub(crate) index: Index,
}

impl Default for OwnerRecord {
    fn default() -> Self {
        let (branches, choice, heads, settled) = (Vec::new(), None, None, None);
        Self { version: VERSION, snapshot: 0, highest_index: 0, branches, choice, heads, settled }
    }
}

impl OwnerRecord {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text =
            serde_json::to_vec_pretty(self).expect("numbers, texts and lists are always JSON");
        text.push(b'\n');
        text
    }

    pub(crate) fn decode(text: &[u8]) -> Result<Self, serde_json::Error> {
        let mut json: Value = serde_json::from_slice(text)?;
        earlier::remove_fence(&mut json);
        serde_json::from_value(json)
    }

    pub(crate) fn entry(&self, branch: Branch) -> Option<&Entry> {
        self.branches.iter().find(|entry| entry.generation == branch)
    }

    pub(crate) fn entry_mut(&mut self, branch: Branch) -> Option<&mut Entry> {
        self.branches.iter_mut().find(|entry| entry.generation == branch)
    }

    pub(crate) fn owner(&self) -> Option<&Entry> {
        self.branches.iter().find(|entry| entry.end.is_none())
    }

    /// Returns the heads.
    pub(crate) fn heads(&self) -> Vec<Uuid> {
        self.heads.clone().unwrap_or_else(|| earlier::heads(self))
    }

    pub(super) fn set_heads(&mut self, heads: &[Uuid]) {
        self.heads = Some(heads.iter().copied().take(TIMELINES_MAX).collect());
    }

    /// Lets a timeline follow all others, because it is the only head or an operator has chosen it.
    ///
    /// Of too many others it keeps the heads and the oldest, since notes name the newest.
    pub(crate) fn settle(&mut self, timeline: Uuid, timelines: &Timelines) {
        let mut last_indexes = BTreeMap::new();
        // The listing may lack timelines that the previous edges name.
        let is_incomplete = timelines.is_partial || !timelines.unreadable.is_empty();
        if is_incomplete && let Some(previous) = &self.settled {
            last_indexes.clone_from(&previous.follows);
        }
        last_indexes.extend(timelines.ends().map(|end| (end.timeline, end.index)));
        last_indexes.remove(&timeline);

        let mut follows = Vec::from_iter(last_indexes);
        follows.sort_by_key(|(id, index)| (!timelines.heads.contains(id), *index));
        follows.truncate(TIMELINES_MAX);
        self.settled = Some(Settled { timeline, follows: follows.into_iter().collect() });
        self.choice = None;
    }

    /// Returns the keys to which the owner encrypts.
    pub fn recipients(&self) -> &[String] {
        self.owner().map_or(&[], |it| &it.recipients)
    }

    /// Returns the timelines that were replaced, each with its last index.
    pub(crate) fn ends(&self) -> impl Iterator<Item = (Uuid, Index)> {
        let ended = self.branches.iter().filter_map(|it| Some((it.timeline?, it.end?.index)));
        ended.chain(self.settled.iter().flat_map(|it| it.follows.clone()))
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
    }

    #[test]
    fn the_entry_that_stopped_0_5_0_is_skipped() {
        let record = OwnerRecord::decode(manual::example(MANUAL, "json owner").as_bytes()).unwrap();
        let mut fenced = serde_json::json!(record);
        let fence = serde_json::json!({
            "Generation": UNNAMED,
            "Rules": {"Interval": earlier::FENCE},
            "End": {"Snapshot": "0", "Index": 0},
        });
        fenced["Branches"].as_array_mut().unwrap().push(fence);
        assert_eq!(OwnerRecord::decode(fenced.to_string().as_bytes()).unwrap(), record);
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
