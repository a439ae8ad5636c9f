//! `/v1/health/services` and `/v1/health/unattended`.

use model::Text;
use model::external::CheckNames;
use serde::{Deserialize, Serialize};

use crate::values::{is_default, text, texts, time};

/// The instances of a service, each counted by its worst check.
///
/// The agent writes a check with the encoder of Consul's endpoints, so it has another type for `Check`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ServiceCounts", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ServiceHealth<Check = FailingCheck> {
    /// The name of the service.
    pub name: String,
    /// The distinct tags of the instances, sorted.
    #[serde(default)]
    pub tags: Vec<String>,
    /// All instances.
    pub instance_count: u64,
    /// The instances that are passing or have a warning.
    pub instances_healthy: u64,
    /// The instances whose checks all pass.
    pub instances_passing: u64,
    /// The instances whose worst check is a warning.
    pub instances_warning: u64,
    /// The other instances.
    pub instances_critical: u64,
    /// The worst check; `None` if all pass.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub failing_check: Option<Check>,
    /// The node of each instance, if the request has `?nodes`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub nodes: Option<Vec<String>>,
    /// The nodes of the instances that don't pass, if the request has `?nodes`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub failing_nodes: Option<Vec<String>>,
}

impl<Check> ServiceHealth<Check> {
    /// Describes a service whose worst check has this form.
    pub fn new(health: &model::ServiceHealth, failing_check: Option<Check>) -> Self {
        let instances = &health.instances;
        Self {
            name: text(&health.name),
            tags: texts(&health.tags),
            instance_count: instances.total() as u64,
            instances_healthy: instances.healthy() as u64,
            instances_passing: instances.passing as u64,
            instances_warning: instances.warning as u64,
            instances_critical: instances.critical as u64,
            failing_check,
            nodes: None,
            failing_nodes: None,
        }
    }

    /// Adds the nodes of all instances, and of those that don't pass.
    pub fn set_nodes(&mut self, all: &[Text], failing: &[Text]) {
        self.nodes = Some(texts(all));
        self.failing_nodes = Some(texts(failing));
    }
}

/// A check that does not pass.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct FailingCheck {
    /// The name of the node.
    pub node: String,
    /// Its id, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Its name, for people.
    pub name: String,
    /// `warning` or `critical`.
    pub status: String,
    /// Notes for people, such as the reason of a maintenance.
    pub notes: String,
    /// The output of its last run.
    pub output: String,
    /// The id of its service; empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The name of that service.
    pub service_name: String,
    /// The index at which it was created; `None` if that is unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub create_index: Option<u64>,
    /// The index of its last change; `None` if that is unknown.
    #[serde(skip_serializing_if = "is_default")]
    pub modify_index: Option<u64>,
    /// When it got this status; `None` if the server doesn't know.
    pub status_since: Option<StatusSince>,
    /// When it last changed; `None` if the server doesn't know.
    #[serde(skip_serializing_if = "is_default")]
    pub modified: Option<StatusSince>,
}

/// Consul's endpoints have such checks too, so `api/openapi/types.txt` describes them.
#[cfg(feature = "schema")]
impl schemars::JsonSchema for FailingCheck {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> std::borrow::Cow<'static, str> {
        "FailingCheck".into()
    }

    fn json_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
        schemars::json_schema!({"$ref": "#/components/schemas/CheckSummary"})
    }
}

/// When a check got its status, or when an object last changed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename = "ChangeTime", rename_all = "PascalCase")]
#[non_exhaustive]
pub struct StatusSince {
    /// The time, in RFC 3339.
    #[cfg_attr(feature = "schema", schemars(extend("format" = "date-time")))]
    pub time: String,
    /// Whether it happened then. Otherwise it happened at any time before.
    pub exact: bool,
}

impl From<model::ChangeTime> for StatusSince {
    fn from(change: model::ChangeTime) -> Self {
        Self { time: time(u64::from(change.seconds) * 1000), exact: change.is_exact }
    }
}

/// Checks of external nodes that no agent runs, so that their status may be outdated.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct UnattendedChecks {
    /// `no_runner`, or `unsupported` for a kind of check that runners don't run.
    pub reason: String,
    /// How many there are.
    pub count: usize,
    /// The first of them.
    pub checks: Vec<CheckName>,
}

impl UnattendedChecks {
    /// Describes the checks that are not run for this reason.
    pub fn new(reason: &str, names: &CheckNames) -> Self {
        let name = |(node, id): &(Text, Text)| CheckName { node: text(node), check_id: text(id) };
        let checks = names.first.iter().map(name).collect();
        Self { reason: reason.to_owned(), count: names.total, checks }
    }
}

/// Identifies a check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "schema", derive(schemars::JsonSchema))]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct CheckName {
    /// The name of the node.
    pub node: String,
    /// Its id, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
}
