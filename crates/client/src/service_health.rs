//! The health of all services at once, and since when checks fail.

use bodies::health::{FailingCheck, ServiceHealth, UnattendedChecks};
use reqwest::Method;
use serde::Deserialize;

use crate::request::ApiRequest;
use crate::{Answer, Client, Error, QueryOptions};

impl From<&crate::HealthCheck> for FailingCheck {
    fn from(check: &crate::HealthCheck) -> Self {
        let mut failing = Self::default();
        failing.node.clone_from(&check.node);
        failing.check_id.clone_from(&check.check_id);
        failing.name.clone_from(&check.name);
        failing.status.clone_from(&check.status);
        failing.notes.clone_from(&check.notes);
        failing.output.clone_from(&check.output);
        failing.service_id.clone_from(&check.service_id);
        failing.service_name.clone_from(&check.service_name);
        failing
    }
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
