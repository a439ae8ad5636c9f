//! The health of all services at once, and since when checks fail.

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions};

/// The instances of a service, each counted by its worst check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct ServiceHealth {
    /// The name of the service.
    pub name: String,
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
    pub failing_check: Option<FailingCheck>,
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
    /// `warning` or `critical`.
    pub status: String,
    /// Notes for people, such as the reason of a maintenance.
    pub notes: String,
    /// The output of its last run.
    pub output: String,
    /// When it got this status; `None` if the server doesn't know.
    pub status_since: Option<StatusSince>,
}

impl From<&crate::HealthCheck> for FailingCheck {
    fn from(check: &crate::HealthCheck) -> Self {
        Self {
            node: check.node.clone(),
            check_id: check.check_id.clone(),
            status: check.status.clone(),
            notes: check.notes.clone(),
            output: check.output.clone(),
            status_since: None,
        }
    }
}

/// When a check got its status.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct StatusSince {
    /// The time, in RFC 3339.
    pub time: String,
    /// Whether it happened then. Otherwise it happened at any time before.
    pub exact: bool,
}

/// Checks of external nodes that no agent runs, so that their status may be outdated.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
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

/// Identifies a check.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "PascalCase")]
#[non_exhaustive]
pub struct CheckName {
    /// The name of the node.
    pub node: String,
    /// Its id, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
}

impl Client {
    /// Returns the external checks that no agent runs, by reason: those of `service`, or all if that is empty.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one; status 404 if the agent is HashiCorp's, and 501 if
    /// the servers are.
    pub async fn health_unattended(
        &self,
        service: &str,
        options: &QueryOptions,
    ) -> Result<Vec<UnattendedChecks>, Error> {
        let mut request = ApiRequest::new(Method::GET, "/v1/health/unattended");
        if !service.is_empty() {
            request = request.parameter("service", service);
        }
        Ok(self.read(request, options).await?.value)
    }

    /// Returns the health of each service that the token may read, sorted by name.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one; status 404 if the agent is HashiCorp's.
    pub async fn health_services(
        &self,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<ServiceHealth>>, Error> {
        self.read(ApiRequest::new(Method::GET, "/v1/health/services"), options).await
    }

    /// Returns the checks of a service's instances and of their nodes that don't pass, with their times.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    #[doc(hidden)]
    pub async fn health_failing_checks(
        &self,
        service: &str,
        options: &QueryOptions,
    ) -> Result<Vec<FailingCheck>, Error> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Node {
            checks: Option<Vec<FailingCheck>>,
        }
        let request =
            ApiRequest::new(Method::GET, "/v1/internal/ui/nodes").parameter("service", service);
        let nodes: Vec<Node> = self.read(request, options).await?.value;
        let checks = nodes.into_iter().filter_map(|node| node.checks).flatten();
        Ok(checks.filter(|check| check.status != "passing").collect())
    }
}
