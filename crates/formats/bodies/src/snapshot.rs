//! `/v1/snapshot`: what a restore has done, or would do. HashiCorp's agents respond to one without a body.

use std::collections::BTreeMap;

use model::history::{self, Restored, SessionKeys};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::values::{is_default, list};

/// The result of a restore.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct RestoreReport {
    /// The records that were left out.
    pub skipped: Vec<Skipped>,
    /// The first of the snapshot's tokens that the cluster had deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub deleted_tokens: Vec<DeletedToken>,
    /// The objects that were left out or behave differently, such as tokens that stay deleted.
    #[serde(default, skip_serializing_if = "is_default")]
    pub warnings: Vec<String>,
    /// Its index; 0 if the cluster had no data, or the servers don't report it.
    #[serde(default, skip_serializing_if = "is_default")]
    pub index: u64,
    /// The kinds of objects that it has changed, if it has an index.
    #[serde(default)]
    pub changes: Vec<KindChanges>,
    /// Whether an undo of its index takes it back.
    #[serde(default)]
    pub can_undo: bool,
    /// The number of keys that stay as they are, because living sessions hold them.
    #[serde(default, skip_serializing_if = "is_default")]
    pub held_keys: u64,
    /// The number of keys that are left out, because they were to be deleted with their sessions.
    #[serde(default, skip_serializing_if = "is_default")]
    pub ended_keys: u64,
}

impl From<&Restored> for RestoreReport {
    /// Describes what a restore has done to a cluster with data.
    fn from(restored: &Restored) -> Self {
        Self {
            index: restored.index,
            changes: list(&restored.changes),
            can_undo: restored.can_undo,
            held_keys: restored.session_keys.held,
            ended_keys: restored.session_keys.ended,
            ..Self::default()
        }
    }
}

/// The number of records of one type that a restore skipped, on request.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "SkippedRecords", rename_all = "PascalCase")]
pub struct Skipped {
    /// The type of the records.
    pub r#type: String,
    /// The number of records.
    pub count: u64,
}

/// The numbers of the objects of one kind that a restore has changed.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "RestoredKind", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct KindChanges {
    /// The [name of the kind](history::Kind::name).
    pub kind: String,
    /// The objects that exist only afterwards.
    pub added: u64,
    /// The objects whose contents differ.
    pub changed: u64,
    /// The objects that existed only before.
    pub removed: u64,
}

impl From<&history::KindChanges> for KindChanges {
    fn from(changes: &history::KindChanges) -> Self {
        Self {
            kind: changes.kind.name().to_owned(),
            added: changes.added,
            changed: changes.changed,
            removed: changes.removed,
        }
    }
}

/// A token of a snapshot that the cluster has deleted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[non_exhaustive]
pub struct DeletedToken {
    /// Its accessor.
    #[serde(rename = "AccessorID")]
    pub accessor: String,
    /// The beginning of its description.
    #[serde(rename = "Description")]
    pub description: String,
}

impl From<&model::DeletedToken> for DeletedToken {
    fn from(token: &model::DeletedToken) -> Self {
        Self { accessor: token.accessor.to_string(), description: token.description.clone() }
    }
}

/// What the restore of a snapshot would change, and what in it needs a decision.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "RestorePreview", rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct RestoreReview {
    /// Whether it would change nothing.
    pub same: bool,
    /// Why its restore needs `?foreign`.
    #[serde(skip_serializing_if = "is_default")]
    pub objection: Option<String>,
    /// The first of the tokens that need `?revive-deleted-tokens`.
    #[serde(skip_serializing_if = "is_default")]
    pub deleted_tokens: Vec<DeletedToken>,
    /// The number of keys that stay as they are, because living sessions hold them.
    #[serde(skip_serializing_if = "is_default")]
    pub held_keys: u64,
    /// The number of keys that are left out, because they were to be deleted with their sessions.
    #[serde(skip_serializing_if = "is_default")]
    pub ended_keys: u64,
    /// The changes of each kind of object. In JSON, each kind is a field, such as `Keys`.
    #[serde(flatten, serialize_with = "write_kinds", deserialize_with = "read_kinds")]
    #[cfg_attr(feature = "schema", schemars(with = "BTreeMap<String, RestoreChanges>"))]
    pub kinds: Vec<(String, RestoreChanges)>,
}

impl RestoreReview {
    /// Describes the result of a dry run.
    pub fn new(
        changes: Vec<model::RestoreChanges>,
        objection: Option<String>,
        deleted_tokens: &[model::DeletedToken],
        session_keys: SessionKeys,
    ) -> Self {
        let same = changes.iter().all(model::RestoreChanges::is_empty);
        let mut kinds = Vec::new();
        for of_kind in changes {
            let mut field = of_kind.kind.clone();
            if let Some(first) = field.get_mut(..1) {
                first.make_ascii_uppercase();
            }
            kinds.push((field, of_kind.into()));
        }
        Self {
            same,
            objection,
            deleted_tokens: list(deleted_tokens),
            held_keys: session_keys.held,
            ended_keys: session_keys.ended,
            kinds,
        }
    }
}

fn write_kinds<S: Serializer>(
    kinds: &[(String, RestoreChanges)],
    serializer: S,
) -> Result<S::Ok, S::Error> {
    serializer.collect_map(kinds.iter().map(|(field, changes)| (field, changes)))
}

/// Reads the fields that the review doesn't name. Those that are no changes are of a later release, and are skipped.
fn read_kinds<'de, D: Deserializer<'de>>(
    deserializer: D,
) -> Result<Vec<(String, RestoreChanges)>, D::Error> {
    let mut kinds = Vec::new();
    for (field, value) in BTreeMap::<String, serde_json::Value>::deserialize(deserializer)? {
        if let Ok(changes) = serde_json::from_value(value) {
            kinds.push((field, changes));
        }
    }
    Ok(kinds)
}

/// What a restore would change in the objects of one kind. A long list of names is truncated.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct RestoreChanges {
    /// The objects that only the snapshot has.
    pub added: Vec<String>,
    /// Their number.
    pub added_count: u64,
    /// The objects whose contents differ.
    pub changed: Vec<String>,
    /// Their number.
    pub changed_count: u64,
    /// The objects that it would delete.
    pub removed: Vec<String>,
    /// Their number.
    pub removed_count: u64,
    /// The number of unchanged objects.
    pub same_count: u64,
}

impl From<model::RestoreChanges> for RestoreChanges {
    fn from(changes: model::RestoreChanges) -> Self {
        Self {
            added: changes.added.names,
            added_count: changes.added.count,
            changed: changes.changed.names,
            changed_count: changes.changed.count,
            removed: changes.removed.names,
            removed_count: changes.removed.count,
            same_count: changes.same,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_review_of_a_later_release_may_have_fields_that_are_no_kinds() {
        let keys = serde_json::to_value(RestoreChanges::default()).unwrap();
        let body =
            serde_json::json!({"Same": true, "Keys": keys, "Cost": 3, "Author": {"Name": "a"}});
        let review: RestoreReview = serde_json::from_value(body).unwrap();
        assert_eq!(review.kinds, [("Keys".to_owned(), RestoreChanges::default())]);
    }
}
