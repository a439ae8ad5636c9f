//! `/v1/operator/backup/sync` and `syncs`: the wait for the stores.

use model::backup::{Synced, Wanted};
use serde::{Deserialize, Serialize};

use crate::values::is_default;

/// The result of a sync.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct BackupSynced {
    /// The index up to which every continuous destination has the changes.
    pub index: u64,
    /// What may still keep a write from being restored.
    #[serde(default)]
    pub warnings: Vec<String>,
    /// Whether every continuous destination has a new snapshot too.
    #[serde(default, skip_serializing_if = "is_default")]
    pub saved: bool,
}

impl From<&Synced> for BackupSynced {
    fn from(synced: &Synced) -> Self {
        Self { index: synced.index, warnings: synced.warnings.clone(), saved: synced.has_saved }
    }
}

/// A [`Wanted`] in a response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct BackupWanted {
    number: u64,
    index: u64,
    #[serde(default, skip_serializing_if = "is_default")]
    snapshot: u64,
}

impl From<Wanted> for BackupWanted {
    fn from(Wanted { number, index, snapshot }: Wanted) -> Self {
        Self { number, index, snapshot }
    }
}

impl From<BackupWanted> for Wanted {
    fn from(BackupWanted { number, index, snapshot }: BackupWanted) -> Self {
        Self { number, index, snapshot }
    }
}
