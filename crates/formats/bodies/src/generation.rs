//! `/v1/operator/generation/keep`.

use serde::{Deserialize, Serialize};

/// The result of an operator's choice between clusters with different histories.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct GenerationChoice {
    /// The names of the servers that give up their history.
    pub fenced: Vec<String>,
}
