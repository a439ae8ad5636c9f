//! What the catalog has for the name of a node, a service or a prepared query.

use std::sync::Arc;

use model::{Node, QueryInstances, QueryResult, ServiceEndpoints};

/// What a name that exists stands for.
#[derive(Debug)]
pub(crate) enum Found {
    Node(Arc<Node>),
    /// A service with a healthy instance.
    Service(ServiceEndpoints),
    /// A prepared query with a healthy instance.
    Query(QueryResult),
    /// A name without records that has names below it.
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
}
