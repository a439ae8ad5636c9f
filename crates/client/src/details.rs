//! Services and checks with the fields of a current Consul, such as `Meta` and `Weights`.
//!
//! The types with the fields of Consul 0.7.1 can't grow, since callers build them. These are `#[non_exhaustive]`.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::agent::path_segment;
use crate::health::health_path;
use crate::request::ApiRequest;
use crate::{Answer, CatalogFilter, Client, Error, NodeDetails, QueryOptions};

/// An instance of a service, with its node and health checks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct InstanceDetails {
    /// The node.
    pub node: NodeDetails,
    /// The instance.
    pub service: ServiceDetails,
    /// Its checks and those of the node.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub checks: Vec<CheckDetails>,
}

/// An instance of a service. A field that the agent doesn't send has its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ServiceDetails {
    /// Its id, unique on the node.
    #[serde(rename = "ID")]
    pub id: String,
    /// The name of the service, shared by all instances.
    pub service: String,
    /// Its tags.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub tags: Vec<String>,
    /// Its address; empty for the address of the node.
    pub address: String,
    /// Its port; 0 for none.
    pub port: i64,
    /// Its named ports.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub ports: Vec<ServicePort>,
    /// The path of its Unix socket; empty for none.
    pub socket_path: String,
    /// Further addresses by kind, such as `wan`.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub tagged_addresses: BTreeMap<String, ServiceAddress>,
    /// Its metadata.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub meta: BTreeMap<String, String>,
    /// Its share of the traffic.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub weights: Weights,
    /// Where it runs.
    pub locality: Option<Locality>,
    /// Whether the agent keeps tags that were changed in the catalog.
    pub enable_tag_override: bool,
    /// The index of its registration; 0 in the agent's own lists.
    pub create_index: u64,
    /// The index of its last change; 0 in the agent's own lists.
    pub modify_index: u64,
}

/// A health check. A field that the agent doesn't send has its default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct CheckDetails {
    /// The name of the node.
    pub node: String,
    /// Its id, unique on the node.
    #[serde(rename = "CheckID")]
    pub check_id: String,
    /// Its name, for people.
    pub name: String,
    /// `passing`, `warning` or `critical`.
    pub status: String,
    /// Notes for people.
    pub notes: String,
    /// The output of its last run.
    pub output: String,
    /// The id of the service that it belongs to; empty for a check of the node.
    #[serde(rename = "ServiceID")]
    pub service_id: String,
    /// The name of that service.
    pub service_name: String,
    /// The tags of that service.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub service_tags: Vec<String>,
    /// Its type, such as `http` or `ttl`.
    #[serde(rename = "Type")]
    pub kind: String,
    /// What it tests and how often, by the names of the API, such as `HTTP` and `Interval`.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub definition: serde_json::Map<String, serde_json::Value>,
    /// The index of its registration; 0 in the agent's own list.
    pub create_index: u64,
    /// The index of its last change; 0 in the agent's own list.
    pub modify_index: u64,
}

/// The weights of an instance in SRV records and load balancers. Both are 1 by default.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Weights {
    /// The weight while all its checks pass.
    pub passing: i64,
    /// The weight while a check warns.
    pub warning: i64,
}

impl Weights {
    /// Creates weights.
    pub fn new(passing: i64, warning: i64) -> Self {
        Self { passing, warning }
    }
}

impl Default for Weights {
    fn default() -> Self {
        Self::new(1, 1)
    }
}

/// A further address of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ServiceAddress {
    /// The IP address or host name.
    pub address: String,
    /// The port.
    pub port: i64,
}

impl ServiceAddress {
    /// Creates an address.
    pub fn new(address: impl Into<String>, port: u16) -> Self {
        Self { address: address.into(), port: port.into() }
    }
}

/// A named port of an instance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct ServicePort {
    /// Its name.
    pub name: String,
    /// Its number.
    pub port: i64,
    /// Whether it is the port of callers that name none.
    #[serde(rename = "Default")]
    pub is_default: bool,
}

impl ServicePort {
    /// Creates a port. Exactly one port of an instance is its default.
    pub fn new(name: impl Into<String>, port: u16, is_default: bool) -> Self {
        Self { name: name.into(), port: port.into(), is_default }
    }
}

/// Where an instance runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
#[non_exhaustive]
pub struct Locality {
    /// The region, such as `eu-west-1`.
    pub region: String,
    /// The zone in it; may be empty.
    pub zone: String,
}

impl Locality {
    /// Creates a locality.
    pub fn new(region: impl Into<String>, zone: impl Into<String>) -> Self {
        Self { region: region.into(), zone: zone.into() }
    }
}

impl Client {
    /// Returns the instances of a service that match, and with `passing_only` only those whose checks all pass.
    ///
    /// # Errors
    /// If the request fails, or the expression is invalid.
    pub async fn health_service_details(
        &self,
        service: &str,
        passing_only: bool,
        filter: &CatalogFilter,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<InstanceDetails>>, Error> {
        let mut request = filter.request_at(health_path("service", service));
        if passing_only {
            request = request.parameter("passing", "1");
        }
        self.read(request, options).await
    }

    /// Returns the checks that match, in a state: `passing`, `warning`, `critical` or `any`.
    ///
    /// # Errors
    /// If the request fails, or the state or the expression is invalid.
    pub async fn health_state_details(
        &self,
        state: &str,
        filter: &CatalogFilter,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<CheckDetails>>, Error> {
        self.read(filter.request_at(health_path("state", state)), options).await
    }

    /// Returns the services of a node in the catalog, by id; `None` if there is no such node.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn catalog_node_services(
        &self,
        node: &str,
        options: &QueryOptions,
    ) -> Result<Answer<Option<BTreeMap<String, ServiceDetails>>>, Error> {
        #[derive(Deserialize)]
        struct Node {
            #[serde(rename = "Services", default)]
            services: Option<BTreeMap<String, ServiceDetails>>,
        }
        let path = format!("/v1/catalog/node/{}", path_segment(node));
        let found = self.read::<Option<Node>>(ApiRequest::new(Method::GET, path), options).await?;
        Ok(found.map(|node| node.map(|it| it.services.unwrap_or_default())))
    }

    /// Returns the services of the agent's node, by id.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_service_details(&self) -> Result<BTreeMap<String, ServiceDetails>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/agent/services");
        Ok(self.read(request, &QueryOptions::default()).await?.value)
    }

    /// Returns the checks of the agent's node, by id.
    ///
    /// # Errors
    /// If the request fails, or the response is not the expected one.
    pub async fn agent_check_details(&self) -> Result<BTreeMap<String, CheckDetails>, Error> {
        let request = ApiRequest::new(Method::GET, "/v1/agent/checks");
        Ok(self.read(request, &QueryOptions::default()).await?.value)
    }
}
