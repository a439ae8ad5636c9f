//! The JSON of the responses below `/v1/history/`.

use std::sync::Arc;

use model::{Text, Uuid};
use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

use super::{
    Archive, ArchivePosition, Cursor, Gap, Kind, Missing, MissingReason, Origin, RecordId, Refusal,
    Timeline,
};
use crate::Error;

/// The change of one object. It is serialized with the fields of the response.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Change {
    /// The index of its record, which has all changes of one write.
    pub index: u64,
    /// The leader's time, in RFC 3339.
    pub time: String,
    /// The id of its timeline.
    pub timeline: String,
    /// The cause, such as `kv.set`, `txn` or `undo`.
    pub operation: String,
    /// The author; `None` for a token that may not read ACLs.
    pub author: Option<Author>,
    /// The [name of the object's kind](Kind::name).
    pub kind: String,
    /// The object's name.
    pub name: String,
    /// `create`, `update` or `delete`.
    pub action: String,
    /// The object before, in the JSON of its own route: that of a key is a [`KvPair`](crate::KvPair).
    pub before: Option<Value>,
    /// The object afterwards.
    pub after: Option<Value>,
    /// Why an image that existed is not shown: `acl` or `purged`; otherwise empty.
    pub withheld: String,
}

impl Change {
    /// Returns whether it stands for the restore of a whole snapshot, which has replaced all objects.
    pub fn is_full_restore(&self) -> bool {
        self.operation == "restore" && self.kind == Kind::History.name()
    }
}

/// The author of a change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Author {
    /// The accessor of the token; empty if there was none.
    pub accessor: String,
    /// The token's description.
    pub description: String,
    /// The client's address, or `leader` for the leader's duties.
    pub address: String,
}

/// A page of changes.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Changes {
    /// The changes.
    pub changes: Vec<Change>,
    /// Where the next request continues: as `after`, or as `before` if the newest change comes first.
    #[serde(deserialize_with = "cursor")]
    pub cursor: Cursor,
    /// Whether a limit has ended the page, which may be empty then.
    pub more: bool,
    /// The holes in the range that was read.
    #[serde(deserialize_with = "gaps")]
    pub gaps: Vec<Gap>,
    /// The restores of whole snapshots in that range, whatever the filter.
    #[serde(default)]
    pub restores: Vec<Change>,
}

/// The keys that one record has changed, as far as a list would show them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct KeyCount {
    /// The number of created keys.
    pub created: u64,
    /// The number of overwritten keys.
    pub changed: u64,
    /// The number of deleted keys.
    pub deleted: u64,
    /// The key that sorts first; empty if there is none.
    pub first: String,
}

/// What an undo or a revert has changed, or would change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct Reverted {
    /// The index of its record; 0 for a dry run, and if nothing had to change.
    pub index: u64,
    /// The number of objects that it creates.
    pub created: u64,
    /// The number of objects that it overwrites.
    pub changed: u64,
    /// The number of objects that it deletes.
    pub deleted: u64,
    /// The number of objects that don't return to their earlier version.
    #[serde(default)]
    pub skipped: u64,
    /// For a dry run, the first 100 objects.
    #[serde(default)]
    pub objects: Vec<RevertedObject>,
    /// The skipped objects, up to 1 MiB of them.
    #[serde(default)]
    pub left: Vec<LeftObject>,
    /// Set if a whole restore is undone.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<super::RestoreUndone>,
    /// For a dry run, the hexadecimal form of the number for [`UndoRequest::fingerprint`](super::UndoRequest::fingerprint).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub fingerprint: Option<String>,
}

/// An object that an undo or a revert has skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct LeftObject {
    /// `changed`, `session`, `dependency`, `agent` or `unsupported`.
    pub reason: String,
    /// The [name of its kind](Kind::name).
    pub kind: String,
    /// Its name.
    pub name: String,
}

/// An object that an undo or a revert would write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RevertedObject {
    /// `create`, `update` or `delete`.
    pub action: String,
    /// The [name of its kind](Kind::name).
    pub kind: String,
    /// Its name.
    pub name: String,
}

/// The settings of history, and what the answering server has of it.
// Not the type of `model`, which gets new fields: programs may construct this one, or take it apart.
#[derive(Debug, Clone, PartialEq, Eq, Default, serde::Serialize, Deserialize)]
pub struct Status {
    /// The current timeline; `None` while history is disabled.
    pub timeline: Option<Arc<Timeline>>,
    /// The oldest retained record.
    pub first: RecordId,
    /// The newest record.
    pub last: RecordId,
    /// The size of the journal.
    pub bytes: u64,
    /// The holes.
    pub gaps: Vec<Gap>,
    /// The destinations that agents have reported.
    pub archives: Vec<Archive>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct StatusBody {
    enabled: bool,
    timeline: String,
    origin: String,
    timeline_index: u64,
    exclude_prefixes: Vec<String>,
    first_index: u64,
    #[serde(deserialize_with = "milliseconds")]
    first_time: u64,
    last_index: u64,
    #[serde(deserialize_with = "milliseconds")]
    last_time: u64,
    bytes: u64,
    #[serde(deserialize_with = "gaps")]
    gaps: Vec<Gap>,
    archives: Vec<ArchiveBody>,
    pub(super) warning: Option<String>,
    pub(super) remedy: Option<String>,
    #[serde(default)]
    pub(super) restores: Vec<super::KeptRestore>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct ArchiveBody {
    destination: String,
    timeline: Uuid,
    index: u64,
    #[serde(deserialize_with = "milliseconds")]
    time: u64,
    first_index: u64,
    #[serde(deserialize_with = "milliseconds")]
    first_time: u64,
    lag_seconds: u64,
}

impl StatusBody {
    pub(super) fn into_status(self) -> Result<Status, Error> {
        Ok(Status {
            timeline: self.enabled.then(|| self.timeline().map(Arc::new)).transpose()?,
            first: RecordId { index: self.first_index, time_ms: self.first_time },
            last: RecordId { index: self.last_index, time_ms: self.last_time },
            bytes: self.bytes,
            gaps: self.gaps,
            archives: self.archives.iter().map(ArchiveBody::to_archive).collect(),
        })
    }

    fn timeline(&self) -> Result<Timeline, Error> {
        let invalid = |what, text| Error::Decode(format!("unknown {what} {text:?}"));
        Ok(Timeline {
            id: self.timeline.parse().map_err(|_| invalid("timeline", &self.timeline))?,
            origin: Origin::from_name(&self.origin)
                .ok_or_else(|| invalid("origin", &self.origin))?,
            first_index: self.timeline_index,
            exclude_prefixes: self.exclude_prefixes.iter().map(|it| it.as_str().into()).collect(),
        })
    }
}

impl ArchiveBody {
    fn to_archive(&self) -> Archive {
        let position = ArchivePosition {
            destination: model::backup::earlier::location(&self.destination),
            timeline: self.timeline,
            first: RecordId { index: self.first_index, time_ms: self.first_time },
            last: RecordId { index: self.index, time_ms: self.time },
        };
        Archive { position, lag_ms: self.lag_seconds.saturating_mul(1000) }
    }
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct RefusalBody {
    reason: String,
    from: u64,
    to: u64,
    cursor: String,
    index: u64,
    objects: Vec<RevertedObject>,
    count: u64,
    candidates: Vec<u64>,
}

/// Decodes the body of a 404, 409 or 410; `None` if it is no refusal that this release knows.
pub(super) fn refusal(body: &[u8]) -> Option<Refusal> {
    let body: RefusalBody = serde_json::from_slice(body).ok()?;
    let names = body.objects.iter().map(|object| Text::from(object.name.as_str()));
    Some(match body.reason.as_str() {
        "disabled" => Refusal::Disabled,
        "ambiguous" => Refusal::AmbiguousTime(*body.candidates.first()?, *body.candidates.get(1)?),
        "no-record" => Refusal::NoRecord(body.index),
        "changed" => {
            let kinds = body.objects.iter().map(|object| Kind::from_name(&object.kind));
            let objects = kinds.zip(names).filter_map(|(kind, name)| Some((kind?, name)));
            Refusal::Changed(objects.collect(), body.count)
        }
        "revives-token" => Refusal::RevivesTokens(names.collect()),
        other => Refusal::Missing(Missing {
            reason: MissingReason::ALL.into_iter().find(|reason| reason.name() == other)?,
            range: Gap { from: body.from, to: body.to },
            cursor: body.cursor.parse().ok()?,
        }),
    })
}

fn cursor<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Cursor, D::Error> {
    String::deserialize(deserializer)?.parse().map_err(D::Error::custom)
}

fn gaps<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<Gap>, D::Error> {
    #[derive(Deserialize)]
    #[serde(rename_all = "PascalCase")]
    struct Body {
        from: u64,
        to: u64,
    }
    let all = Vec::<Body>::deserialize(deserializer)?;
    Ok(all.into_iter().map(|Body { from, to }| Gap { from, to }).collect())
}

/// Decodes a time in RFC 3339 as milliseconds since 1970, and an empty text as 0.
fn milliseconds<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u64, D::Error> {
    let text = String::deserialize(deserializer)?;
    if text.is_empty() {
        return Ok(0);
    }
    let time: jiff::Timestamp = text.parse().map_err(D::Error::custom)?;
    u64::try_from(time.as_millisecond()).map_err(D::Error::custom)
}
