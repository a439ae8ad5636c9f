//! The result of an undo or a revert.

use model::Text;
use model::history::{self, Action, Kind};
use serde::{Deserialize, Serialize};

use crate::values::{is_default, list, text};

/// What an undo or a revert has changed, or would change.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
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
    #[serde(default, skip_serializing_if = "is_default")]
    pub restore: Option<RestoreUndone>,
    /// The first of the deleted tokens that would be valid again.
    #[serde(default, skip_serializing_if = "is_default")]
    pub returning_tokens: Vec<String>,
    /// Their number.
    #[serde(default, skip_serializing_if = "is_default")]
    pub returning_token_count: u64,
    /// For a dry run, the hexadecimal form of the number for [`UndoRequest::fingerprint`](history::UndoRequest::fingerprint).
    #[serde(default, skip_serializing_if = "is_default")]
    pub fingerprint: Option<String>,
}

impl From<&history::Reverted> for Reverted {
    fn from(reverted: &history::Reverted) -> Self {
        Self {
            index: reverted.index,
            created: reverted.created,
            changed: reverted.changed,
            deleted: reverted.deleted,
            skipped: reverted.skipped,
            objects: list(&reverted.objects),
            left: list(&reverted.left),
            restore: reverted.restore.as_ref().map(RestoreUndone::from),
            returning_tokens: reverted.returning_tokens.names.clone(),
            returning_token_count: reverted.returning_tokens.count,
            fingerprint: reverted.fingerprint.map(|fingerprint| format!("{fingerprint:016x}")),
        }
    }
}

/// An object that an undo or a revert would write.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryAction", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RevertedObject {
    /// `create`, `update` or `delete`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["create", "update", "delete"])))]
    pub action: String,
    /// The [name of its kind](Kind::name).
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Kind::ALL.map(Kind::name))))]
    pub kind: String,
    /// Its name.
    pub name: String,
}

impl From<&(Action, Kind, Text)> for RevertedObject {
    fn from((action, kind, name): &(Action, Kind, Text)) -> Self {
        Self { action: action.name().to_owned(), kind: kind.name().to_owned(), name: text(name) }
    }
}

/// An object that an undo or a revert has skipped.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "HistoryLeft", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct LeftObject {
    /// `changed`, `session`, `dependency`, `agent` or `unsupported`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["changed", "session", "dependency", "agent", "unsupported"])))]
    pub reason: String,
    /// The [name of its kind](Kind::name).
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Kind::ALL.map(Kind::name))))]
    pub kind: String,
    /// Its name.
    pub name: String,
}

impl From<&history::Left> for LeftObject {
    fn from(history::Left { reason, kind, name }: &history::Left) -> Self {
        Self { reason: reason.name().to_owned(), kind: kind.name().to_owned(), name: text(name) }
    }
}

/// The part of the response to an undo that only that of a whole restore has.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RestoreUndone {
    /// The number of writes since the restore, which are discarded.
    pub later_writes: u64,
    /// What doesn't return, such as deleted tokens and purged versions.
    pub warnings: Vec<String>,
    /// Whether the undo can be undone.
    pub can_undo: bool,
    /// The number of keys that stay as they are, because living sessions hold them.
    #[serde(skip_serializing_if = "is_default")]
    pub held_keys: u64,
    /// The number of keys that are left out, because they were to be deleted with their sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_keys: u64,
}

impl From<&history::RestoreUndone> for RestoreUndone {
    fn from(undone: &history::RestoreUndone) -> Self {
        Self {
            later_writes: undone.later_writes,
            warnings: undone.warnings.clone(),
            can_undo: undone.can_undo,
            held_keys: undone.session_keys.held,
            ended_keys: undone.session_keys.ended,
        }
    }
}
