//! What a store has. An uploader reports it, and the verdict shows it.
//!
//! Each body has a form for each of the two. An unknown time is empty in the verdict, which an agent of release 0.7.0
//! would refuse in a report.

use model::backup::{Contents, Coverage, Reread, Span};
use model::history::RecordId;
use serde::{Deserialize, Serialize};

use crate::InvalidField;
use crate::values::{is_default, known_time, parse_id, parse_time, time};

/// What a snapshot has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "SnapshotContents", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupContents {
    /// The size of its file, in bytes.
    pub size: u64,
    /// Its index.
    pub index: u64,
    /// The number of objects of each kind.
    pub counts: std::collections::BTreeMap<String, u64>,
}

impl From<&Contents> for BackupContents {
    fn from(contents: &Contents) -> Self {
        Self { size: contents.size, index: contents.index, counts: contents.counts.clone() }
    }
}

impl From<BackupContents> for Contents {
    fn from(BackupContents { size, index, counts }: BackupContents) -> Self {
        Self { size, index, counts }
    }
}

/// What a store can restore, as its uploader has last listed it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupCoverage {
    /// The names of the snapshots, oldest first.
    pub snapshots: Vec<String>,
    /// The spans, in the order of their timelines and indexes.
    pub spans: Vec<BackupSpan>,
    /// Whether older snapshots or spans may be left out.
    pub partial: bool,
    /// Only a report has it. The verdict shows it with the destination.
    #[serde(skip_serializing_if = "is_default")]
    loss: String,
    /// Like `loss`.
    #[serde(skip_serializing_if = "is_default")]
    reread: Option<BackupReread>,
}

impl BackupCoverage {
    pub(super) fn shown(coverage: &Coverage) -> Self {
        Self::new(coverage, known_time)
    }

    pub(super) fn reported(coverage: &Coverage) -> Self {
        Self {
            loss: coverage.loss.clone(),
            reread: coverage.reread.map(|reread| BackupReread::new(reread, time)),
            ..Self::new(coverage, time)
        }
    }

    fn new(coverage: &Coverage, format_time: fn(u64) -> String) -> Self {
        Self {
            snapshots: coverage.snapshots.clone(),
            spans: coverage.spans.iter().map(|span| BackupSpan::new(span, format_time)).collect(),
            partial: coverage.is_partial,
            loss: String::new(),
            reread: None,
        }
    }
}

impl TryFrom<BackupCoverage> for Coverage {
    type Error = InvalidField;

    fn try_from(body: BackupCoverage) -> Result<Self, InvalidField> {
        Ok(Self {
            snapshots: body.snapshots,
            spans: body.spans.into_iter().map(Span::try_from).collect::<Result<_, _>>()?,
            is_partial: body.partial,
            loss: body.loss,
            reread: body.reread.map(Reread::try_from).transpose()?,
        })
    }
}

/// A part of a timeline in which each point can be restored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupSpan {
    /// The id of the timeline.
    pub timeline: String,
    /// The index of its first point.
    pub first_index: u64,
    /// The time of that point.
    pub first_time: String,
    /// The index of its last point.
    pub index: u64,
    /// The time of that point, or of its upload.
    pub time: String,
    /// Whether the timeline is one of several that compete for the latest point.
    pub contested: bool,
}

impl BackupSpan {
    fn new(span: &Span, format_time: fn(u64) -> String) -> Self {
        Self {
            timeline: span.timeline.to_string(),
            first_index: span.first.index,
            first_time: format_time(span.first.time_ms),
            index: span.last.index,
            time: format_time(span.last.time_ms),
            contested: span.is_contested,
        }
    }
}

impl TryFrom<BackupSpan> for Span {
    type Error = InvalidField;

    fn try_from(body: BackupSpan) -> Result<Self, InvalidField> {
        let first_ms = parse_time("FirstTime", &body.first_time)?;
        Ok(Self {
            timeline: parse_id("Timeline", &body.timeline)?,
            first: RecordId { index: body.first_index, time_ms: first_ms },
            last: RecordId { index: body.index, time_ms: parse_time("Time", &body.time)? },
            is_contested: body.contested,
        })
    }
}

/// The state of a store's objects, each as of its last reading.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct BackupReread {
    /// When the last share was read.
    pub time: String,
    /// The number of objects that the store kept then.
    pub objects: u64,
    /// Those that have no checksum, or that the store has not given.
    pub unverified: u64,
    /// Those that differ from their checksum, and were not repaired.
    pub damaged: u64,
}

impl BackupReread {
    pub(super) fn shown(reread: Reread) -> Self {
        Self::new(reread, known_time)
    }

    fn new(reread: Reread, format_time: fn(u64) -> String) -> Self {
        let Reread { time_ms, objects, unverified, damaged } = reread;
        Self { time: format_time(time_ms), objects, unverified, damaged }
    }
}

impl TryFrom<BackupReread> for Reread {
    type Error = InvalidField;

    fn try_from(body: BackupReread) -> Result<Self, InvalidField> {
        let BackupReread { time, objects, unverified, damaged } = body;
        Ok(Self { time_ms: parse_time("Time", &time)?, objects, unverified, damaged })
    }
}
