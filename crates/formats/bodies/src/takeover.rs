//! `/v1/operator/takeover` and `/v1/agent/takeover`: a takeover of HashiCorp's servers, and the way back.

use model::takeover::{Phase, Status};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::values::present;

/// Where a cluster stands in a takeover of HashiCorp's servers, or on the way back.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "Takeover", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct TakeoverStatus {
    /// What the cluster does for its clients.
    #[cfg_attr(feature = "schema", schemars(with = "String", extend("enum" = Phase::ALL.map(Phase::name))))]
    pub phase: Phase,
    /// The index of the last snapshot that was restored while the cluster awaited this takeover.
    pub restored_index: Option<u64>,
    /// The plan, which the servers don't interpret; `null` if there is none.
    pub plan: Value,
    /// The index for a check-and-set; 0 if the log has no entry. A restore raises it while the cluster awaits.
    pub modify_index: u64,
    /// Whether a leader has confirmed this. If not, it is one server's copy, which may be old.
    pub confirmed: bool,
    /// Whether that server or its leader has answered a client agent since it started, and since an entry says "serving".
    pub clients_served: bool,
}

impl From<&Status> for TakeoverStatus {
    fn from(status: &Status) -> Self {
        Self {
            phase: status.entry.phase,
            restored_index: status.entry.restored,
            plan: shown_plan(&status.entry.plan),
            modify_index: status.entry.modify_index,
            confirmed: status.is_confirmed,
            clients_served: status.has_served_clients,
        }
    }
}

/// Returns a stored plan. One that isn't JSON, as from a damaged ticket, is shown as a string.
fn shown_plan(stored: &str) -> Value {
    if stored.is_empty() {
        return Value::Null;
    }
    serde_json::from_str(stored).unwrap_or_else(|_| stored.into())
}

/// The next phase and plan. The agent requires both fields, so that a misspelled one doesn't erase the plan.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
#[cfg_attr(feature = "schema", schemars(extend("required" = ["Phase", "Plan"])))]
pub struct TakeoverInput {
    /// The [name](Phase::name) of the phase.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = Phase::ALL.map(Phase::name))))]
    pub phase: String,
    /// The plan, which may be `null`.
    #[serde(deserialize_with = "present")]
    pub plan: Option<Value>,
}

/// The directories that a server can put in place of its own.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct TakeoverDirectories {
    /// The id of the takeover in which it has replaced one of HashiCorp's servers; empty if it hasn't.
    pub ticket: String,
    /// Whether it still has that server's directory.
    pub has_kept: bool,
    /// The Raft term of the staged directory; 0 if there is none.
    pub staged_term: u64,
    /// The index of the snapshot in the staged directory.
    pub staged_index: u64,
}

/// The result of a trial connection.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct TrialOutcome {
    /// Whether the server has connected.
    pub connected: bool,
    /// Why it hasn't; empty if it has.
    pub error: String,
}
