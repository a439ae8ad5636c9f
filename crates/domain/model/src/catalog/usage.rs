//! The size of the catalog.

use serde::{Deserialize, Serialize};

use crate::{Filter, Permissions};

/// Counts the nodes and services of a datacenter.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatalogUsage;

/// The response to [`CatalogUsage`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    /// The number of nodes.
    pub nodes: usize,
    /// The number of service names.
    pub services: usize,
    /// The number of service instances.
    pub instances: usize,
    /// How many of the instances belong to the service `consul`.
    pub servers: usize,
}

impl Filter for Usage {
    /// Hides nothing: the request needs `operator` read.
    fn filter(&mut self, _: &Permissions) {}
}
