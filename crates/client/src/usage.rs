//! The call for `/v1/operator/usage`.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::operator::read_request;
use crate::{Client, Error, QueryOptions};

/// The size of a datacenter's catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct Usage {
    /// The number of nodes.
    pub nodes: u64,
    /// The number of service names.
    pub services: u64,
    /// The number of service instances.
    pub service_instances: u64,
    /// The number of instances of other services than `consul`.
    pub billable_service_instances: u64,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Report {
    usage: BTreeMap<String, Usage>,
}

impl Client {
    /// Returns the usage by datacenter: of one, or with `is_global` of all.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn usage(
        &self,
        is_global: bool,
        options: &QueryOptions,
    ) -> Result<BTreeMap<String, Usage>, Error> {
        let mut request = read_request("/v1/operator/usage", options);
        if is_global {
            request = request.parameter("global", "");
        }
        let report: Report = self.json(self.send_ok(request).await?).await?;
        Ok(report.usage)
    }
}
