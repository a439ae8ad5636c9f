//! Filtered lists of the catalog.

use std::collections::BTreeMap;

use reqwest::Method;
use serde::{Deserialize, Serialize};

use crate::agent::path_segment;
use crate::request::ApiRequest;
use crate::{AgentService, Answer, CatalogServices, Client, Error, QueryOptions};

/// The criteria for a list of the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct CatalogFilter {
    /// A filter expression; empty for none.
    pub expression: String,
    /// The pairs that the metadata of a node must have.
    pub node_meta: BTreeMap<String, String>,
    /// Sorts nodes by round-trip time from this one; empty for the order by name.
    pub near: String,
}

/// A node of the catalog, with the fields that Consul 0.7.1 lacks.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize, Serialize)]
#[serde(rename_all = "PascalCase", default)]
pub struct NodeDetails {
    /// Its name.
    pub node: String,
    /// Its id; empty if it has none.
    #[serde(rename = "ID")]
    pub id: String,
    /// Its IP address.
    pub address: String,
    /// Its datacenter.
    pub datacenter: String,
    /// Further addresses by kind.
    #[serde(deserialize_with = "crate::null_is_default")]
    pub tagged_addresses: BTreeMap<String, String>,
    /// Its metadata.
    #[serde(alias = "NodeMeta", deserialize_with = "crate::null_is_default")]
    pub meta: BTreeMap<String, String>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
struct NodeServices {
    node: NodeDetails,
    #[serde(deserialize_with = "crate::null_is_default")]
    services: BTreeMap<String, AgentService>,
}

impl CatalogFilter {
    fn request(&self, path: &str) -> ApiRequest {
        self.request_at(format!("/v1/catalog/{path}"))
    }

    pub(crate) fn request_at(&self, path: String) -> ApiRequest {
        let mut parameters = vec![("filter", self.expression.clone()), ("near", self.near.clone())];
        parameters.retain(|(_, value)| !value.is_empty());
        parameters.extend(
            self.node_meta.iter().map(|(key, value)| ("node-meta", format!("{key}:{value}"))),
        );
        ApiRequest::new(Method::GET, path).parameters(parameters)
    }
}

impl Client {
    /// Returns the nodes that match. With a service, returns the node of each instance that matches.
    ///
    /// # Errors
    /// If the request fails, or the expression is invalid.
    pub async fn catalog_nodes_matching(
        &self,
        service: Option<&str>,
        filter: &CatalogFilter,
        options: &QueryOptions,
    ) -> Result<Answer<Vec<NodeDetails>>, Error> {
        let path =
            service.map_or("nodes".to_owned(), |name| format!("service/{}", path_segment(name)));
        self.read(filter.request(&path), options).await
    }

    /// Returns the names and tags of the instances that match, on one node or on all.
    ///
    /// # Errors
    /// If the request fails, or the expression is invalid.
    pub async fn catalog_services_matching(
        &self,
        node: Option<&str>,
        filter: &CatalogFilter,
        options: &QueryOptions,
    ) -> Result<Answer<CatalogServices>, Error> {
        let Some(node) = node else {
            return self.read(filter.request("services"), options).await;
        };
        let request = filter.request(&format!("node/{}", path_segment(node)));
        let response: Answer<Option<NodeServices>> = self.read(request, options).await?;
        // This endpoint has no `?node-meta`.
        let has_meta = |it: &NodeServices| {
            filter.node_meta.iter().all(|(key, value)| it.node.meta.get(key) == Some(value))
        };
        Ok(response.map(|found| {
            let mut names = CatalogServices::new();
            for instance in found.filter(has_meta).unwrap_or_default().services.into_values() {
                let tags = names.entry(instance.service).or_default().get_or_insert_default();
                tags.extend(instance.tags);
                tags.sort();
                tags.dedup();
            }
            names
        }))
    }
}
