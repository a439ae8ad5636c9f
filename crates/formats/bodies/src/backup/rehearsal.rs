//! `/v1/operator/backup/rehearsal`: a rebuild from a store as a test.

use model::backup::{Rehearsal, earlier};
use serde::{Deserialize, Serialize};

use crate::values::{duration, known_time, parse_time, time};
use crate::{InvalidField, Period};

/// A [`Rehearsal`] in a request.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Store", "PointIndex", "PointTime", "Duration"])))]
pub struct RehearsalInput {
    store: String,
    #[cfg_attr(feature = "schema", schemars(extend("nullable" = true)))]
    failure: Option<String>,
    wrong_key: bool,
    point_index: u64,
    point_time: String,
    duration: Period,
}

impl From<&Rehearsal> for RehearsalInput {
    fn from(rehearsal: &Rehearsal) -> Self {
        Self {
            store: rehearsal.store.name(),
            failure: rehearsal.failure.clone(),
            wrong_key: rehearsal.has_wrong_key,
            point_index: rehearsal.point_index,
            point_time: time(rehearsal.point_time_ms),
            duration: Period(rehearsal.duration),
        }
    }
}

impl TryFrom<RehearsalInput> for Rehearsal {
    type Error = InvalidField;

    fn try_from(body: RehearsalInput) -> Result<Self, InvalidField> {
        if body.store.is_empty() {
            return Err(InvalidField { field: "Store", expected: "the name of a store" });
        }
        Ok(Self {
            store: earlier::location(&body.store),
            point_index: body.point_index,
            point_time_ms: parse_time("PointTime", &body.point_time)?,
            duration: body.duration.0,
            failure: body.failure,
            has_wrong_key: body.wrong_key,
            ..Self::default()
        })
    }
}

/// A rehearsal as the servers remember it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Rehearsal", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct LastRehearsal {
    /// The store's [name](super::BackupDestination::name).
    pub store: String,
    /// Its path or URL; empty from an agent of release 0.7.0.
    pub location: String,
    /// The index of the point that was rebuilt.
    pub point_index: u64,
    /// The time of that point.
    pub point_time: String,
    /// How long the rebuild took.
    pub duration: String,
    /// When it was reported.
    pub time: String,
    /// Why it has failed, if it has.
    pub failure: Option<String>,
}

impl From<&Rehearsal> for LastRehearsal {
    fn from(rehearsal: &Rehearsal) -> Self {
        Self {
            store: rehearsal.store.name(),
            location: rehearsal.store.to_string(),
            point_index: rehearsal.point_index,
            point_time: known_time(rehearsal.point_time_ms),
            duration: duration(rehearsal.duration),
            time: known_time(rehearsal.time_ms),
            failure: rehearsal.failure.clone(),
        }
    }
}
