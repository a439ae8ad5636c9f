//! The health of the whole catalog: counts for each service, and the rows from which metrics are made.

use serde::{Deserialize, Serialize};

use crate::{CheckSummary, HealthCounts, Text, TextMap};

/// Lists all services with the numbers of their instances by health, sorted by name.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct HealthServices {
    /// Counts only the instances on nodes with all of this metadata.
    pub node_meta: TextMap,
}

/// The health of a service.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceHealth {
    /// The exact name.
    pub name: Text,
    /// The distinct tags of the instances, sorted.
    pub tags: Vec<Text>,
    /// The instances, each by its worst check. An unknown status counts as critical.
    pub instances: HealthCounts,
    /// The first check with the worst status, preferring `serfHealth`; `None` if all are passing.
    pub failing_check: Option<CheckSummary>,
}

/// Reads a page of the rows of one kind. The list ends with an empty page.
///
/// No server keeps anything between pages, so any of them can answer, and a slow reader holds no memory.
/// A row that exists all the time occurs exactly once.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HealthRows {
    /// Which rows to list.
    pub kind: HealthRowKind,
    /// The [position](HealthRow::position) of the previous page's last row; `None` for the first page.
    pub after: Option<(Text, Text)>,
}

/// A list of [`HealthRow`]s.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthRowKind {
    /// One row with the numbers of nodes and services.
    Totals,
    /// The services, sorted by name.
    Services,
    /// The checks of the nodes themselves, sorted by node and id.
    NodeChecks,
    /// The checks of instances, sorted by node and id.
    ServiceChecks,
    /// The instances, sorted by node and id.
    Instances {
        /// The keys of the metadata to return.
        meta_keys: Vec<Text>,
    },
}

/// What metrics need of an object of the catalog.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HealthRow {
    /// The size of the catalog.
    Totals {
        /// The number of nodes.
        nodes: usize,
        /// The number of service names.
        services: usize,
    },
    /// A service.
    Service {
        /// The exact name.
        name: Text,
        /// As in [`ServiceHealth`].
        instances: HealthCounts,
    },
    /// A check.
    Check {
        /// The node's name.
        node: Text,
        /// The check's id.
        id: Text,
        /// The check's name.
        name: Text,
        /// The status, which may be any text.
        status: Text,
        /// The id of the checked instance; empty for a check of the node.
        service_id: Text,
        /// The name of the checked service.
        service_name: Text,
    },
    /// An instance of a service.
    Instance {
        /// The node's name.
        node: Text,
        /// The instance's id.
        id: Text,
        /// The service's name.
        service_name: Text,
        /// Whether all its checks and those of its node are passing.
        is_passing: bool,
        /// The tags, as they were registered.
        tags: Vec<Text>,
        /// The requested metadata.
        meta: TextMap,
    },
}

impl HealthRow {
    /// Returns the key by which its list is sorted.
    pub fn position(&self) -> (Text, Text) {
        match self {
            Self::Totals { .. } => Default::default(),
            Self::Service { name, .. } => (name.clone(), Text::default()),
            Self::Check { node, id, .. } | Self::Instance { node, id, .. } => {
                (node.to_lowercase(), id.to_lowercase())
            }
        }
    }
}
