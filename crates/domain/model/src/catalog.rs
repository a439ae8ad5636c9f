//! The catalog: nodes and the services on them.

pub(crate) mod check_details;
pub(crate) mod credentials;
pub(crate) mod dual_stack;
pub mod external;
pub(crate) mod family_tags;
pub(crate) mod filter;
pub(crate) mod health;
pub(crate) mod health_report;
pub(crate) mod locality;
pub(crate) mod lookup;
pub mod node_meta;
pub(crate) mod service_details;
pub(crate) mod service_ports;
pub(crate) mod service_tags;
pub(crate) mod stored_definition;
pub(crate) mod summary;
pub(crate) mod txn;
pub(crate) mod usage;
pub mod validate;

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use serde::{Deserialize, Serialize};

use crate::{Check, Index, ServiceDetails, Text};

/// The name of the service that all servers are instances of.
pub const CONSUL: &str = "consul";

/// A map of names to values, sorted by name.
pub type TextMap = BTreeMap<Text, Text>;

/// A node: a machine, or anything else that services run on.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Node {
    /// The name as last written; lookups ignore case.
    #[serde(rename = "1")]
    pub name: Text,
    /// The address at which it is reached.
    #[serde(rename = "2")]
    pub address: Text,
    /// Further addresses by kind (`lan`, `wan`); `None` is `null` in JSON.
    #[serde(rename = "3")]
    pub tagged_addresses: Option<TextMap>,
    /// The node's id; empty if not set (0.7.1 has no node ids).
    #[serde(rename = "4")]
    pub id: Text,
    /// Metadata (since 0.7.3) with the [locality](Self::locality); empty if not set. See [`Self::shown_meta`].
    #[serde(rename = "5")]
    pub meta: TextMap,
    /// The index at which it was created.
    #[serde(rename = "6")]
    pub create_index: Index,
    /// The index at which it was last modified.
    #[serde(rename = "7")]
    pub modify_index: Index,
}

/// An instance of a service on a node.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Service {
    /// The id, unique on its node ignoring case.
    #[serde(rename = "1")]
    pub id: Text,
    /// The service's name, which all its instances share.
    #[serde(rename = "2")]
    pub name: Text,
    /// Tags; `None` is `null` in some JSON responses.
    #[serde(rename = "3")]
    pub tags: Option<Vec<Text>>,
    /// The address on which it listens; empty for the node's address.
    #[serde(rename = "4")]
    pub address: Text,
    /// The port on which it listens; 0 for none.
    #[serde(rename = "5")]
    pub port: i64,
    /// Whether tags that were changed in the catalog take precedence over the agent's.
    #[serde(rename = "6")]
    pub enable_tag_override: bool,
    /// Metadata (later than 0.7.1); empty if not set.
    #[serde(rename = "7")]
    pub meta: TextMap,
    /// The index at which it was created.
    #[serde(rename = "8")]
    pub create_index: Index,
    /// The index at which it was last modified.
    #[serde(rename = "9")]
    pub modify_index: Index,
    /// Weights, tagged addresses and other rare fields; `None` if they have their defaults.
    #[serde(rename = "10", default, skip_serializing_if = "Option::is_none")]
    pub details: Option<Arc<ServiceDetails>>,
}

/// A service instance with its node and all checks that determine its health.
///
/// The store keeps one per instance and replaces it when any of the three changes.
#[derive(Debug, Serialize, Deserialize)]
pub struct Instance {
    /// The node it runs on.
    #[serde(rename = "1")]
    pub node: Arc<Node>,
    /// The service itself.
    #[serde(rename = "2")]
    pub service: Arc<Service>,
    /// The checks of the node and of this service, by check id.
    #[serde(rename = "3")]
    pub checks: Vec<Arc<Check>>,
    /// The JSON of this value, cached by the HTTP API. The value never changes, so the cache stays valid.
    #[serde(skip)]
    pub rendered: OnceLock<crate::CachedJson>,
}

impl Instance {
    /// Returns a copy with an updated node.
    pub fn with_node(&self, node: &Arc<Node>) -> Arc<Self> {
        Arc::new(Self { node: Arc::clone(node), ..self.copy() })
    }

    /// Returns a copy without the cached JSON, which may therefore be changed.
    pub fn copy(&self) -> Self {
        Self {
            node: Arc::clone(&self.node),
            service: Arc::clone(&self.service),
            checks: self.checks.clone(),
            rendered: OnceLock::new(),
        }
    }
}

/// A request to register a node, and with it a service and checks, atomically.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Registration {
    /// The node. The store sets its indexes.
    pub node: Node,
    /// A service on the node. Its indexes are ignored.
    pub service: Option<Service>,
    /// Checks on the node. The store sets their indexes and service names.
    pub checks: Vec<Check>,
    /// How it treats the rows that exist.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub mode: RegistrationMode,
    /// Whether an unchanged node keeps its modify index, so that watchers of its other services don't wake.
    ///
    /// The leader decides it, so that all servers apply the entry alike.
    #[serde(default, skip_serializing_if = "crate::is_default")]
    pub keeps_unchanged_node: bool,
}

/// How a [`Registration`] treats the rows that exist.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RegistrationMode {
    /// It replaces them.
    #[default]
    Write,
    /// The leader may drop it if it changes none of them, so that no blocking query wakes.
    SkipUnchanged,
    /// It leaves an existing node as it is (`SkipNodeUpdate`).
    KeepNode,
    /// It sets the status and the output of checks that exist, which the node's token may do.
    ///
    /// The leader turns it into a registration of the stored rows, so it is never in the log.
    Report,
}

/// A request to deregister a service, a check, or a node with everything registered on it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deregistration {
    /// The node's name, ignoring case.
    pub node: Text,
    /// What to deregister.
    pub target: DeregisterTarget,
}

/// The object that a [`Deregistration`] removes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeregisterTarget {
    /// The node with its services, checks, coordinate and sessions.
    Node,
    /// The service with this id, and its checks.
    Service(Text),
    /// The check with this id.
    Check(Text),
}

/// Lists all nodes, sorted by lower-case name.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogNodes;

/// Lists the names of all services, each with the tags of all its instances.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogServices;

/// Lists the instances of a service, for `/v1/catalog/service`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogService {
    /// The service's name, ignoring case.
    pub service: Text,
    /// Returns only instances with this tag, ignoring case.
    pub tag: Option<Text>,
}

/// Reads one node and its services.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogNode {
    /// The node's name, ignoring case; if no node has that name, its id or a unique prefix of it.
    pub node: Text,
}

/// The response to [`CatalogNode`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeServices {
    /// The node.
    pub node: Arc<Node>,
    /// Its services, sorted by id.
    pub services: Vec<Arc<Service>>,
}
