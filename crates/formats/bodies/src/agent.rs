//! `/v1/agent/ready`, `/v1/agent/doctor`, and the responses to a reload and to a registration with `?report`.

pub use doctor::{Finding, Severity};
use serde::{Deserialize, Serialize};

/// The answer to the probe of an orchestrator.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct Readiness {
    /// Whether the agent is ready.
    pub ready: bool,
    /// Why it isn't; empty if it is.
    pub reason: String,
}

/// What the servers have made of the definitions in the configuration.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ReloadReport {
    /// Whether they have answered each request. Otherwise the list may be incomplete or outdated.
    pub complete: bool,
    /// The definitions that they have not accepted.
    pub unregistered: Vec<UnregisteredDefinition>,
}

/// A definition that is not in the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase", default)]
pub struct UnregisteredDefinition {
    /// `service` or `check`.
    #[cfg_attr(feature = "schema", schemars(extend("enum" = ["service", "check"])))]
    pub kind: String,
    /// Its id.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of its service; empty for a check of the node.
    pub service_name: String,
    /// Why the servers have refused it; `None` if they have not answered.
    pub error: Option<String>,
    /// The setting that needs another token, if the ACLs have denied it.
    pub token_setting: Option<String>,
}

/// What the servers have made of the registration or the removal of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
pub struct ServiceReport {
    /// Whether they have accepted it.
    pub accepted: bool,
    /// Why they have refused it; `None` also if they have not answered.
    pub error: Option<String>,
}
