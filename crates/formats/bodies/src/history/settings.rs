//! `/v1/history/purge` and `/v1/history/config`.
//!
//! An unknown field is an error, because a misspelled one would do something else than the client asks for.

use serde::{Deserialize, Serialize};

use crate::values::is_default;

/// The objects whose earlier versions are to be removed. It has either a name or a prefix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct Purge {
    /// The [name of their kind](model::history::Kind::name); `None` for keys.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = model::history::Kind::ALL.map(model::history::Kind::name))))]
    pub kind: Option<String>,
    /// The name of one object.
    #[serde(skip_serializing_if = "is_default")]
    pub name: Option<String>,
    /// The beginning of the names of all.
    #[serde(skip_serializing_if = "is_default")]
    pub prefix: Option<String>,
}

/// A change of the settings of history. What is `None` stays as it is.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct HistoryConfig {
    /// Whether changes are recorded.
    pub enabled: Option<bool>,
    /// The prefixes of the keys that are not recorded.
    pub exclude_prefixes: Option<Vec<String>>,
    /// Whether a new timeline begins.
    pub new_timeline: bool,
}
