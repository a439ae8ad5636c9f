//! What the catalog has for the name of a node, a service or a prepared query.

use std::sync::Arc;

use model::{
    Endpoint, Node, QueryInstances, QueryResult, Service, ServiceEndpoints, Text, TextMap,
};
use serde::{Deserialize, Serialize};

/// The memory of a map's first entry, for which it allocates a whole node, and of each entry beside its texts, in bytes.
const MAP_SIZE: usize = 450;
const ENTRY_SIZE: usize = 96;

/// The memory of a named port with a long name, in bytes.
const PORT_SIZE: usize = 320;

/// What a name that exists stands for. The tags are those of the file of copies.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum Found {
    #[serde(rename = "Node")]
    Node(Arc<Node>),
    /// A service with a healthy instance.
    #[serde(rename = "Service")]
    Service(ServiceEndpoints),
    /// A prepared query with a healthy instance.
    #[serde(rename = "Query")]
    Query(QueryResult),
    /// A name without records that has names below it.
    #[serde(rename = "Empty")]
    EmptyNonTerminal,
}

impl Found {
    /// Returns the instances of a service or a prepared query.
    pub(crate) fn instances(&self) -> Option<&ServiceEndpoints> {
        match self {
            Self::Service(instances)
            | Self::Query(QueryResult {
                instances: QueryInstances::Endpoints(instances), ..
            }) => Some(instances),
            Self::Node(_) | Self::Query(_) | Self::EmptyNonTerminal => None,
        }
    }

    pub(crate) fn endpoints(&self) -> &[Endpoint] {
        self.instances().map_or(&[], |it| &it.endpoints)
    }

    /// Returns the same service or prepared query with other instances.
    pub(crate) fn with_endpoints(&self, endpoints: Vec<Endpoint>) -> Self {
        let instances =
            ServiceEndpoints { has_healthy: true, endpoints, ..ServiceEndpoints::default() };
        match self {
            Self::Service(_) => Self::Service(instances),
            Self::Query(result) => Self::Query(QueryResult {
                instances: QueryInstances::Endpoints(instances),
                ..result.clone()
            }),
            Self::Node(_) | Self::EmptyNonTerminal => self.clone(),
        }
    }

    /// Estimates its memory in bytes, as if it shared nothing with other values.
    pub(crate) fn size(&self) -> usize {
        let own = match self {
            Self::Node(node) => node_size(node),
            Self::Query(it) => it.service.len() + it.dns_ttl.len() + it.datacenter.len(),
            Self::Service(_) | Self::EmptyNonTerminal => 0,
        };
        size_of::<Self>() + own + self.endpoints().iter().map(endpoint_size).sum::<usize>()
    }
}

/// Estimates the memory of an instance with its node, in bytes.
pub(crate) fn endpoint_size(endpoint: &Endpoint) -> usize {
    size_of::<Endpoint>() + node_size(&endpoint.node) + service_size(&endpoint.service)
}

fn node_size(node: &Node) -> usize {
    let maps = map_size(&node.meta) + node.tagged_addresses.as_ref().map_or(0, map_size);
    size_of::<Node>() + node.name.len() + node.address.len() + node.id.len() + maps
}

fn service_size(service: &Service) -> usize {
    let texts = service.id.len() + service.name.len() + service.address.len();
    let tags: usize = service.tags.iter().flatten().map(|it| size_of::<Text>() + it.len()).sum();
    let details = service.details.as_deref().map_or(0, |it| {
        let addresses = it.tagged_addresses.iter();
        let addresses = addresses.map(|(tag, to)| ENTRY_SIZE + tag.len() + to.address.len());
        let others = it.socket_path.len() + it.ports.len() * PORT_SIZE;
        size_of_val(it) + MAP_SIZE + addresses.sum::<usize>() + others
    });
    size_of::<Service>() + texts + tags + map_size(&service.meta) + details
}

fn map_size(map: &TextMap) -> usize {
    let entries = map.iter().map(|(key, value)| ENTRY_SIZE + key.len() + value.len());
    if map.is_empty() { 0 } else { MAP_SIZE + entries.sum::<usize>() }
}
