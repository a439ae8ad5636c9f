//! `/v1/history/status`: the settings of history, and what the answering server has of it.

use model::backup::earlier;
use model::history::{
    self, Archive, ArchivePosition, Cursor, Gap, Loss, Origin, RecordId, Status, Timeline,
};
use serde::{Deserialize, Serialize};

use super::gaps;
use crate::InvalidField;
use crate::values::{is_default, known_time, list, parse_id, parse_time, texts};

/// The status of history. Times are in RFC 3339. The texts are empty while history is disabled.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct HistoryStatus {
    /// Whether changes are recorded.
    pub enabled: bool,
    /// The id of the current timeline.
    pub timeline: String,
    /// The index at which that has begun.
    pub timeline_index: u64,
    /// The [name of what has started it](Origin::name).
    pub origin: String,
    /// The prefixes of the keys that are not recorded.
    pub exclude_prefixes: Vec<String>,
    /// The cursor after the newest record.
    #[serde(default)]
    pub cursor: String,
    /// The index of the oldest retained record.
    pub first_index: u64,
    /// Its time.
    pub first_time: String,
    /// The index of the newest record.
    pub last_index: u64,
    /// Its time.
    pub last_time: String,
    /// The size of the journal.
    pub bytes: u64,
    /// The holes.
    #[serde(with = "gaps")]
    #[cfg_attr(feature = "schema", schemars(with = "Vec<gaps::HistoryGap>"))]
    pub gaps: Vec<Gap>,
    /// The destinations that uploaders have reported.
    pub archives: Vec<HistoryArchive>,
    /// Says that size, and not age, ends the history.
    #[serde(default, skip_serializing_if = "is_default")]
    pub warning: Option<String>,
    /// What to do about the warning.
    #[serde(default, skip_serializing_if = "is_default")]
    pub remedy: Option<String>,
    /// The whole restores that can be undone, oldest first.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restores: Vec<KeptRestore>,
    /// The large losses that no operator has acknowledged.
    #[serde(default, skip_serializing_if = "is_default")]
    pub losses: Vec<RestoreLoss>,
}

impl From<&Status> for HistoryStatus {
    fn from(status: &Status) -> Self {
        let mut body = Self {
            first_index: status.first.index,
            first_time: known_time(status.first.time_ms),
            last_index: status.last.index,
            last_time: known_time(status.last.time_ms),
            bytes: status.bytes,
            gaps: status.gaps.clone(),
            archives: list(&status.archives),
            restores: list(&status.restores),
            losses: list(&status.losses),
            ..Self::default()
        };
        if let Some(timeline) = &status.timeline {
            body.enabled = true;
            body.timeline = timeline.id.to_string();
            body.timeline_index = timeline.first_index;
            body.origin = timeline.origin.name().to_owned();
            body.exclude_prefixes = texts(&timeline.exclude_prefixes);
            body.cursor = Cursor::after(timeline.id, status.last).to_string();
        }
        if let Some(cut) = &status.cut_short {
            body.warning = Some(cut.message.clone());
            body.remedy = Some(cut.remedy.clone());
        }
        body
    }
}

impl HistoryStatus {
    /// Returns the current timeline; `None` while history is disabled.
    ///
    /// # Errors
    /// If its id is invalid, or its origin unknown.
    pub fn parse_timeline(&self) -> Result<Option<Timeline>, InvalidField> {
        if !self.enabled {
            return Ok(None);
        }
        let unknown =
            InvalidField { field: "Origin", expected: "an origin that this release knows" };
        Ok(Some(Timeline {
            id: parse_id("Timeline", &self.timeline)?,
            origin: Origin::from_name(&self.origin).ok_or(unknown)?,
            first_index: self.timeline_index,
            exclude_prefixes: self
                .exclude_prefixes
                .iter()
                .map(|prefix| prefix.as_str().into())
                .collect(),
        }))
    }

    /// Returns the oldest and the newest record.
    ///
    /// # Errors
    /// If a time is invalid.
    pub fn parse_range(&self) -> Result<(RecordId, RecordId), InvalidField> {
        let first = record(self.first_index, "FirstTime", &self.first_time)?;
        let last = record(self.last_index, "LastTime", &self.last_time)?;
        Ok((first, last))
    }
}

fn record(index: u64, time_field: &'static str, time: &str) -> Result<RecordId, InvalidField> {
    Ok(RecordId { index, time_ms: parse_time(time_field, time)? })
}

/// The records that a destination of the backup has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct HistoryArchive {
    /// The name of the destination.
    pub destination: String,
    /// The id of their timeline.
    pub timeline: String,
    /// The index of the newest record.
    pub index: u64,
    /// Its time.
    pub time: String,
    /// The index of the oldest record.
    pub first_index: u64,
    /// Its time.
    pub first_time: String,
    /// The age of the oldest record that the destination lacks.
    pub lag_seconds: u64,
}

impl From<&Archive> for HistoryArchive {
    fn from(Archive { position, lag_ms }: &Archive) -> Self {
        Self {
            destination: position.destination.name(),
            timeline: position.timeline.to_string(),
            index: position.last.index,
            time: known_time(position.last.time_ms),
            first_index: position.first.index,
            first_time: known_time(position.first.time_ms),
            lag_seconds: lag_ms / 1000,
        }
    }
}

impl TryFrom<&HistoryArchive> for Archive {
    type Error = InvalidField;

    fn try_from(body: &HistoryArchive) -> Result<Self, InvalidField> {
        let position = ArchivePosition {
            destination: earlier::location(&body.destination),
            timeline: parse_id("Timeline", &body.timeline)?,
            first: record(body.first_index, "FirstTime", &body.first_time)?,
            last: record(body.index, "Time", &body.time)?,
        };
        Ok(Self { position, lag_ms: body.lag_seconds.saturating_mul(1000) })
    }
}

/// A whole restore whose replaced state the servers keep.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KeptRestore {
    /// Its index, which an undo takes.
    pub index: u64,
    /// Its time, in RFC 3339.
    pub time: String,
    /// The estimated size of the kept state.
    pub bytes: u64,
    /// The number of clients' writes since, which an undo discards.
    pub later_writes: u64,
}

impl From<&history::KeptRestore> for KeptRestore {
    fn from(restore: &history::KeptRestore) -> Self {
        Self {
            index: restore.index,
            time: known_time(restore.time_ms),
            bytes: restore.bytes,
            later_writes: restore.later_writes,
        }
    }
}

/// A restore that has removed much of the cluster's data.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RestoreLoss {
    /// Its index.
    pub index: u64,
    /// Its time, in RFC 3339.
    pub time: String,
    /// What it has removed.
    pub message: String,
    /// Whether an undo takes it back.
    pub can_undo: bool,
}

impl From<&Loss> for RestoreLoss {
    fn from(loss: &Loss) -> Self {
        Self {
            index: loss.index,
            time: known_time(loss.time_ms),
            message: loss.message(),
            can_undo: loss.can_undo,
        }
    }
}
