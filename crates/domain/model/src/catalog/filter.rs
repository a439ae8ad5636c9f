//! Reads that servers filter, because their results lack the fields to select by. Other lists take [`Criteria`](crate::Criteria).

use serde::{Deserialize, Serialize};

use crate::{Error, Filter, HealthChecks, HealthState, Permissions, Summary, Text, TextMap};

/// Lists the names and tags of the service instances that match.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct MatchingServices {
    /// A filter expression; empty for none.
    pub expression: Text,
    /// The pairs that the metadata of an instance's node must have.
    pub node_meta: TextMap,
    /// The value of the selector `Datacenter`.
    pub datacenter: Text,
}

/// The response to [`MatchingServices`]: names with their tags, or why the expression was refused.
pub type MatchedServices = Result<Summary<(Text, Vec<Text>)>, Error>;

impl Filter for MatchedServices {
    /// The store has already left out the hidden instances.
    fn filter(&mut self, _: &Permissions) {}
}

/// Lists checks whose nodes have some metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MatchingChecks {
    /// The checks to select from.
    pub list: CheckList,
    /// The pairs that the metadata of a check's node must have.
    pub node_meta: TextMap,
}

/// A list of checks on several nodes.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum CheckList {
    /// The checks of a service.
    Service(HealthChecks),
    /// The checks with a status.
    State(HealthState),
}
