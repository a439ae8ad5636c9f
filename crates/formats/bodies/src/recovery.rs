//! `/v1/operator/recovery`: the recovery of a cluster that has lost all servers or their majority.

use std::fmt;

use model::trust::RecoveryRecord;
use serde::{Deserialize, Serialize};

use crate::values::time;

/// The request to show a recovery, or to carry it out. An unknown field is an error, since a misspelled `Plan` would only
/// show it.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default, deny_unknown_fields)]
pub struct RecoveryRequest {
    /// The id of the plan to carry out; empty only shows it.
    pub plan: String,
    /// The text of recovery keys, or empty.
    pub identity: String,
}

impl fmt::Debug for RecoveryRequest {
    /// Omits the keys.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RecoveryRequest").field("plan", &self.plan).finish_non_exhaustive()
    }
}

/// What a server has found, and what it would do.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RecoveryPlan {
    /// The id with which a request carries it out; empty if no recovery is possible now.
    #[serde(rename = "ID")]
    pub id: String,
    /// One sentence: what would be done, or why nothing can be.
    pub decision: String,
    /// Whether the cluster has a leader, so that nothing is to recover.
    pub has_leader: bool,
    /// Whether the source is an encrypted store whose key neither the request nor `recovery.identity_file` has.
    pub needs_identity: bool,
    /// The servers that it knows.
    pub servers: Vec<RecoveryServer>,
    /// The stores of the backup.
    pub stores: Vec<RecoveryStore>,
    /// What the operator should know before deciding.
    pub warnings: Vec<String>,
}

/// A server in a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RecoveryServer {
    /// Its node name.
    pub node: String,
    /// Its RPC address.
    pub address: String,
    /// `voter`, `standby`, `empty` or `unreachable`.
    pub role: String,
    /// The term of its last log entry.
    pub term: u64,
    /// The index that it has reached.
    pub index: u64,
    /// Whether the cluster would continue with its data.
    pub is_source: bool,
}

/// A store in a plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RecoveryStore {
    /// Its URL or path.
    pub store: String,
    /// The index that its backup has reached.
    pub index: u64,
    /// Why it can't be read; empty if it can.
    pub error: String,
    /// Whether the cluster would continue with its data.
    pub is_source: bool,
}

/// A recovery that has happened.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct RecordedRecovery {
    /// The id of its attempt.
    pub attempt: String,
    /// Its time, in RFC 3339.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    pub time: String,
    /// The server that has carried it out.
    pub node: String,
    /// The surviving server or the store from which the data came.
    pub source: String,
    /// Whether an operator has taken note of it.
    pub acknowledged: bool,
}

impl From<&RecoveryRecord> for RecordedRecovery {
    fn from(record: &RecoveryRecord) -> Self {
        Self {
            attempt: record.attempt.to_string(),
            time: time(record.time_ms),
            node: record.node.clone(),
            source: record.source.clone(),
            acknowledged: record.is_acknowledged,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn debug_output_has_no_key() {
        let request = RecoveryRequest { plan: "p1".to_owned(), identity: "secret".to_owned() };
        assert_eq!(format!("{request:?}"), r#"RecoveryRequest { plan: "p1", .. }"#);
    }
}
