//! The summaries below `/v1/internal/ui/` that only our console reads.

use doctor::Finding;
use serde::{Deserialize, Serialize};

use crate::health::{FailingCheck, StatusSince};
use crate::values::{is_default, present, text};

/// The checks that are not passing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Problems {
    /// The number of all nodes.
    pub node_count: usize,
    /// The checks.
    pub checks: Vec<FailingCheck>,
}

/// What `consul status` says.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct StatusReport {
    /// The label and the text of each line.
    pub summary: Vec<[String; 2]>,
    /// The problems, worst first.
    pub problems: Vec<Finding>,
    /// What is worth knowing, and no problem.
    pub notes: Vec<String>,
}

/// The result of a list or a search of keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct KeySummaries {
    /// The number of all results.
    pub total: usize,
    /// The first of them.
    pub keys: Vec<KeySummary>,
}

/// A key without its value, or a folder, which has only a name.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KeySummary {
    /// Its name.
    pub key: String,
    /// Whether it is a folder.
    #[serde(skip_serializing_if = "is_default")]
    pub folder: bool,
    /// The size of its value, in bytes.
    #[serde(skip_serializing_if = "is_default")]
    pub size: Option<usize>,
    /// Its flags.
    #[serde(skip_serializing_if = "is_default")]
    pub flags: Option<u64>,
    /// The session that holds it.
    #[serde(skip_serializing_if = "is_default")]
    pub session: Option<String>,
    /// The index of its last change.
    #[serde(skip_serializing_if = "is_default")]
    pub modify_index: Option<u64>,
    /// The time of that change, which is `null` if the server doesn't know it.
    #[serde(deserialize_with = "present", skip_serializing_if = "is_default")]
    #[cfg_attr(feature = "schema", schemars(extend("nullable" = true)))]
    pub modified: Option<Option<StatusSince>>,
}

impl From<&model::KeySummary> for KeySummary {
    fn from(summary: &model::KeySummary) -> Self {
        let key = text(&summary.key);
        let Some(metadata) = &summary.metadata else {
            return Self { key, folder: true, ..Self::default() };
        };
        Self {
            key,
            folder: false,
            size: Some(metadata.size),
            flags: Some(metadata.flags),
            session: metadata.session.map(|session| session.to_string()),
            modify_index: Some(metadata.modified.index),
            modified: Some(metadata.modified.time.map(StatusSince::from)),
        }
    }
}

/// The first error in a value that should be YAML.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct SyntaxError {
    /// What is wrong.
    pub message: String,
    /// Its line, from 1.
    pub line: usize,
    /// Its column, from 1.
    pub column: usize,
}
