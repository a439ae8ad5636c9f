//! Notes: JSON documents that the snapshot agent stores beside snapshots, with their contents and verification result.
//!
//! `docs/internals/snapshot-status.md` describes the format for other programs.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::Duration;

use data_encoding::{BASE64, Encoding, HEXLOWER};
use gocompat::GoDuration;
use jiff::Timestamp;
use model::history::{Cursor, Gap, Origin, RecordId, TimelineEnd};
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use uuid::Uuid;

use crate::stores::StoredSnapshot;
use crate::{Branch, Hold, HoldReason, Loss, Retention};
use snapshots::SnapshotDigest;

/// The metadata of a stored snapshot.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Note {
    /// The snapshot's id.
    pub id: u64,
    /// A summary of the snapshot as it was received from the servers; `None` if its content is unknown.
    pub summary: Option<Summary>,
    /// The identity of the cluster, if the snapshot contains one.
    pub cluster: Option<ClusterId>,
    /// The size of the stored file, in bytes.
    pub size: u64,
    /// When the stored snapshot was verified.
    pub checked_at: Timestamp,
    /// Why verification failed; `None` if the stored snapshot was loaded and matched what had been received.
    pub failure: Option<String>,
    /// The agent's interval and retention for this store, if known.
    pub rules: Option<Rules>,
    /// Whether the snapshot is held from rotation, or was released.
    pub hold: Option<Hold>,
    /// Its place in history, if that was enabled. It makes the snapshot a base for changes.
    pub history: Option<HistoryPlace>,
    /// The prefixes of the keys that its timeline doesn't record, as `GET /v1/history/status` names them.
    pub exclude_prefixes: Vec<String>,
    /// The generation of the cluster, if its servers have announced one.
    pub generation: Option<Branch>,
    /// The recipients that it is encrypted to, if they are known.
    pub recipients: Vec<String>,
    /// For how long the store had been backed up, by a clock that doesn't jump. Earlier releases don't record it.
    pub elapsed: Option<Duration>,
    /// The ends of the timelines that its own follows; `None` if the snapshot doesn't name them.
    pub follows: Option<Vec<TimelineEnd>>,
    /// The rank of the generation, which a rebuild must exceed.
    pub rank: Option<u64>,
    /// The end in `follows` of a recovered log that has other records than the store under the same indexes.
    pub forks: Option<TimelineEnd>,
    /// The indexes of its timeline at which the stored changes lack a purged version.
    pub purged: Vec<Gap>,
    /// The node that has saved it, if it has a timeline.
    pub host: Option<String>,
    /// The SHA-256 of the stored file, in hexadecimal digits, if its uploader has recorded that.
    pub sha256: Option<String>,
    /// A second record of that hash. Without the key, only it tells a wrong hash from a damaged file.
    pub sha256_copy: Option<String>,
}

/// The place of a snapshot in the history of its cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HistoryPlace {
    /// The timeline in which it was taken.
    pub timeline: Uuid,
    /// What started that timeline.
    pub origin: Origin,
    /// The newest record that it contains.
    pub record: RecordId,
}

impl HistoryPlace {
    /// Reads a cursor and the name of an origin, as a note and the headers of `GET /v1/snapshot` have them.
    pub fn parse(cursor: &str, origin: &str) -> Option<Self> {
        let Cursor { timeline, record, .. } = cursor.parse().ok()?;
        Some(Self { timeline, origin: Origin::from_name(origin)?, record })
    }

    /// Returns the cursor at which the changes after the snapshot begin.
    pub fn cursor(&self) -> Cursor {
        Cursor::after(self.timeline, self.record)
    }
}

/// The identity of a cluster, which its snapshot agent stores in a key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterId {
    /// A random id.
    #[serde(rename = "ID")]
    pub id: String,
    /// Snapshots with a lower id and without an identity are of another cluster.
    #[serde(rename = "Since", serialize_with = "write_id", deserialize_with = "read_id")]
    pub since: u64,
}

pub(crate) fn write_id<S: Serializer>(id: &impl Display, serializer: S) -> Result<S::Ok, S::Error> {
    serializer.collect_str(id)
}

pub(crate) fn read_id<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
}

/// How often an agent saves to a store, and which snapshots it keeps there.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(into = "RulesJson", try_from = "RulesJson")]
pub struct Rules {
    /// The retention rules.
    pub retention: Retention,
    /// The time between snapshots; zero if only one was saved.
    pub interval: Duration,
    /// For how long every point stays restorable, if the store is known to get changes.
    pub continuous_retain: Option<Duration>,
}

/// A summary of a snapshot's contents.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Summary {
    /// The Raft index of the snapshot.
    pub index: u64,
    /// The Raft term of that index.
    pub term: u64,
    /// The size of the state, in bytes.
    pub state_size: u64,
    /// The [digest](snapshots::Digest) of the state, as 32 hexadecimal digits.
    pub digest: String,
    /// The number of objects of each kind.
    pub counts: BTreeMap<String, u64>,
}

/// A note that can't be parsed.
#[derive(Debug, thiserror::Error)]
#[error("invalid snapshot note: {0}")]
pub struct ParseNoteError(String);

#[derive(Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct NoteJson {
    version: u32,
    /// A string, since many JSON parsers can't represent such large numbers.
    #[serde(rename = "ID")]
    id: String,
    /// Empty if the content is unknown, since 0.7.0 requires the fields.
    #[serde(flatten)]
    summary: Summary,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster: Option<ClusterId>,
    size: u64,
    checked_at: String,
    verified: bool,
    #[serde(default)]
    failure: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rules: Option<RulesJson>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    held: Option<HoldReason>,
    /// Makes the hold one that can end.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    loss: Option<Loss>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    released: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    timeline: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    origin: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cursor: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    exclude_prefixes: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    generation: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    recipients: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    elapsed_millis: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    follows: Option<Vec<String>>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    rank: Option<u64>,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    marks: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    forks: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    purged: Vec<(u64, u64)>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    host: Option<String>,
    #[serde(default, rename = "SHA256", skip_serializing_if = "Option::is_none")]
    sha256: Option<String>,
    /// In Base64, so that it has no text in common with the first.
    #[serde(default, rename = "SHA256Copy", skip_serializing_if = "Option::is_none")]
    sha256_copy: Option<String>,
}

/// Writes the bytes of a text in another encoding; `None` if it is invalid.
fn transcode(text: Option<&str>, from: &Encoding, to: &Encoding) -> Option<String> {
    Some(to.encode(&from.decode(text?.as_bytes()).ok()?))
}

/// The rules, named like the agent's settings.
#[derive(Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RulesJson {
    interval: String,
    retain: usize,
    retain_hourly: usize,
    retain_daily: usize,
    retain_weekly: usize,
    retain_monthly: usize,
    #[serde(skip_serializing_if = "Option::is_none")]
    continuous_retain: Option<String>,
}

impl From<Rules> for RulesJson {
    fn from(Rules { retention, interval, continuous_retain }: Rules) -> Self {
        Self {
            interval: GoDuration::from(interval).to_string(),
            retain: retention.newest,
            retain_hourly: retention.hourly,
            retain_daily: retention.daily,
            retain_weekly: retention.weekly,
            retain_monthly: retention.monthly,
            continuous_retain: continuous_retain.map(|time| GoDuration::from(time).to_string()),
        }
    }
}

impl TryFrom<RulesJson> for Rules {
    type Error = ParseNoteError;

    fn try_from(written: RulesJson) -> Result<Self, ParseNoteError> {
        let duration = |name: &str, text: &str| {
            let time = GoDuration::parse(text).ok().filter(|time| time.0 >= 0);
            time.map(|time| time.to_std())
                .ok_or_else(|| ParseNoteError(format!("invalid {name} {text:?}")))
        };
        let continuous_retain = written.continuous_retain.map(|text| duration("retention", &text));
        Ok(Self {
            retention: Retention {
                newest: written.retain,
                hourly: written.retain_hourly,
                daily: written.retain_daily,
                weekly: written.retain_weekly,
                monthly: written.retain_monthly,
            },
            interval: duration("interval", &written.interval)?,
            continuous_retain: continuous_retain.transpose()?,
        })
    }
}

/// The format version. Later versions may add fields; existing ones keep their meaning.
pub const VERSION: u32 = 1;

impl Summary {
    /// Summarizes a received snapshot.
    pub fn from_digest(received: &SnapshotDigest) -> Self {
        let counts = received.digest.counts.iter();
        Self {
            index: received.meta.index,
            term: received.meta.term,
            state_size: received.state_size,
            digest: received.digest.to_string(),
            counts: counts.map(|(&kind, &count)| (kind.to_owned(), count)).collect(),
        }
    }
}

impl Note {
    /// Returns the note of a snapshot whose content is unknown.
    pub fn unverified(stored: &StoredSnapshot, now: Timestamp) -> Self {
        Self {
            id: stored.name.id,
            size: stored.size,
            checked_at: now,
            failure: Some("the snapshot was not verified".to_owned()),
            ..Self::default()
        }
    }

    /// Returns the hashes that it has of the stored file.
    pub fn hashes(&self) -> Vec<String> {
        self.sha256.iter().chain(&self.sha256_copy).cloned().collect()
    }

    /// Returns the ends in `follows` at which a recovered log ends. Its indexes don't say which records such a log has.
    pub fn recovered_ends(&self) -> Vec<TimelineEnd> {
        let (Some(place), Some(follows)) = (self.history, &self.follows) else { return Vec::new() };
        let is_recovered = |end: &TimelineEnd| {
            // The id of a timeline that release 0.7.0 has recovered says nothing, so only its own notes do.
            let is_previous = place.origin == Origin::Diverged && follows.last() == Some(end);
            let mut ids = follows.iter().map(|other| other.timeline).chain([place.timeline]);
            // An end that is unknown covers nothing.
            end.index > 0 && (is_previous || ids.any(|id| end.is_recovered_by(id)))
        };
        follows.iter().copied().filter(is_recovered).collect()
    }

    /// Encodes the note as JSON.
    pub fn encode(&self) -> Vec<u8> {
        let written = NoteJson {
            version: VERSION,
            id: self.id.to_string(),
            summary: self.summary.clone().unwrap_or_default(),
            cluster: self.cluster.clone(),
            size: self.size,
            checked_at: self.checked_at.to_string(),
            verified: self.failure.is_none(),
            failure: self.failure.clone().unwrap_or_default(),
            rules: self.rules.map(RulesJson::from),
            held: self.hold.and_then(Hold::reason),
            loss: match self.hold {
                Some(Hold::BeforeLoss(loss)) => Some(loss),
                Some(Hold::Held(_) | Hold::Released) | None => None,
            },
            released: self.hold == Some(Hold::Released),
            timeline: self.history.map(|place| place.timeline.to_string()),
            origin: self.history.map(|place| place.origin.name().to_owned()),
            cursor: self.history.map(|place| place.cursor().to_string()),
            exclude_prefixes: self.exclude_prefixes.clone(),
            generation: self.generation.map(String::from),
            recipients: self.recipients.clone(),
            elapsed_millis: self
                .elapsed
                .map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX)),
            follows: (self.follows.as_ref()).map(|it| it.iter().map(ToString::to_string).collect()),
            rank: self.rank,
            marks: self.history.is_some(),
            forks: self.forks.map(|it| it.to_string()),
            purged: self.purged.iter().map(|it| (it.from, it.to)).collect(),
            host: self.host.clone(),
            sha256: self.sha256.clone(),
            sha256_copy: transcode(self.sha256_copy.as_deref(), &HEXLOWER, &BASE64),
        };
        let mut text = serde_json::to_vec_pretty(&written)
            .expect("numbers, texts, and a map whose keys are texts are always JSON");
        text.push(b'\n');
        text
    }

    /// Parses a note.
    ///
    /// # Errors
    /// If it is invalid.
    pub fn decode(text: &[u8]) -> Result<Self, ParseNoteError> {
        let mut read: NoteJson =
            serde_json::from_slice(text).map_err(|error| ParseNoteError(error.to_string()))?;
        crate::earlier::lower_digest(&mut read.summary.digest);
        let no_number = |_| ParseNoteError(format!("invalid id {:?}", read.id));
        let no_time = |_| ParseNoteError(format!("invalid time {:?}", read.checked_at));
        Ok(Self {
            id: read.id.parse().map_err(no_number)?,
            summary: Some(read.summary).filter(|summary| *summary != Summary::default()),
            cluster: read.cluster,
            size: read.size,
            checked_at: read.checked_at.parse().map_err(no_time)?,
            failure: (!read.verified).then_some(read.failure),
            rules: read.rules.map(Rules::try_from).transpose()?,
            hold: if read.released {
                Some(Hold::Released)
            } else {
                read.loss.map(Hold::BeforeLoss).or(read.held.map(Hold::Held))
            },
            // What a later release writes here must not hide the rest of the note.
            history: (read.cursor.zip(read.origin))
                .and_then(|(cursor, origin)| HistoryPlace::parse(&cursor, &origin)),
            exclude_prefixes: read.exclude_prefixes,
            generation: read.generation.and_then(|text| text.parse().ok()),
            recipients: read.recipients,
            elapsed: read.elapsed_millis.map(Duration::from_millis),
            follows: (read.follows)
                .map(|it| it.iter().filter_map(|it| TimelineEnd::parse(it)).collect()),
            rank: read.rank,
            forks: read.forks.and_then(|it| TimelineEnd::parse(&it)),
            purged: read.purged.into_iter().map(|(from, to)| Gap { from, to }).collect(),
            host: read.host,
            sha256: read.sha256,
            sha256_copy: transcode(read.sha256_copy.as_deref(), &BASE64, &HEXLOWER),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The manual page with example notes.
    const MANUAL: &str = include_str!("../../../../docs/internals/snapshot-status.md");

    #[test]
    fn a_note_round_trips() {
        let note = Note {
            id: u64::MAX,
            summary: Some(Summary {
                index: 68,
                term: 2,
                state_size: 9,
                digest: "00".repeat(16),
                counts: [("keys".to_owned(), 3)].into(),
            }),
            cluster: Some(ClusterId { id: "a".to_owned(), since: u64::MAX }),
            hold: Some(Hold::Held(HoldReason::StateLoss)),
            size: 7,
            checked_at: Timestamp::from_second(1_479_474_972).unwrap(),
            failure: None,
            rules: None,
            generation: Some(Branch::Generation(42)),
            recipients: vec!["age1x".to_owned()],
            elapsed: Some(Duration::from_millis(1500)),
            follows: None,
            rank: None,
            forks: Some(TimelineEnd { timeline: Uuid::from_u128(6), index: 50 }),
            purged: vec![Gap { from: 3, to: 4 }],
            host: Some("s1".to_owned()),
            sha256: Some("ab".repeat(32)),
            sha256_copy: Some("cd".repeat(32)),
            exclude_prefixes: vec!["vault/".to_owned()],
            history: Some(HistoryPlace {
                timeline: Uuid::from_u128(7),
                origin: Origin::Restore,
                record: RecordId { index: 60, time_ms: 1 << 40 },
            }),
        };
        assert_eq!(Note::decode(&note.encode()).unwrap(), note);
        let bounded = Note { hold: Some(Hold::BeforeLoss(Loss::default())), ..note.clone() };
        assert_eq!(Note::decode(&bounded.encode()).unwrap(), bounded);
        let json: serde_json::Value = serde_json::from_slice(&bounded.encode()).unwrap();
        assert_eq!(json["Held"], "state-loss");
        let wrong = Note {
            failure: Some("it is \"another\"".to_owned()),
            rules: Some(Rules {
                retention: Retention { newest: 30, monthly: 12, ..Retention::default() },
                interval: Duration::from_secs(3600),
                continuous_retain: Some(Duration::from_secs(7200)),
            }),
            summary: None,
            hold: Some(Hold::Released),
            history: None,
            ..note
        };
        assert_eq!(Note::decode(&wrong.encode()).unwrap(), wrong);
        for text in ["", "{}", "[]", "null", "{\"Version\":1,\"ID\":\"x\"}"] {
            Note::decode(text.as_bytes()).unwrap_err();
        }
    }

    #[test]
    fn the_manual_shows_a_note() {
        let shown = format!("{}\n", manual::example(MANUAL, "json note"));
        let note = Note::decode(shown.as_bytes()).unwrap();
        assert_eq!(String::from_utf8(note.encode()).unwrap(), shown);
    }
}
