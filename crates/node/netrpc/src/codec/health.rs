//! Checks: the methods of `Health`.

use std::sync::Arc;

use hashicorp::table::Row as _;
use hashicorp::{overlay, records};
use model::{Check, Instance, Service, Text, TextMap};
use rpc::Meta;

use super::catalog::Node;
use super::{QueryOptions, Source, non_empty};

records! {
    /// An instance with its node and checks.
    CheckServiceNode {
        node: Node = "Node",
        service: Arc<Service> = "Service",
        checks: Vec<HealthCheck> = "Checks",
    }

    /// The request of `Health.ChecksInState`.
    StateRequest {
        state: Text = "State",
        node_meta: TextMap = "NodeMetaFilters",
        source: Source = "Source",
        peer: Text = "PeerName",
        ..options: QueryOptions,
    }

    /// The response to the reads of checks.
    HealthChecks {
        checks: Vec<Arc<Check>> = "HealthChecks",
        ..meta: Meta,
    }

    /// The response of `Health.ServiceNodes` and `Internal.ServiceDump`.
    Instances {
        instances: Vec<CheckServiceNode> = "Nodes",
        ..meta: Meta,
    }
}

overlay! {
    /// A check of an instance, with the tags of that instance.
    pub HealthCheck {
        service_tags: Option<Vec<Text>> = "ServiceTags",
        ..row: Check = Check::table(),
    }
}

/// Returns a check as it is stored: without the tags of its service.
pub(super) fn registered_check(mut check: Check) -> Check {
    check.set_service_tags(&[]);
    check
}

impl CheckServiceNode {
    /// Converts an instance of this datacenter.
    pub fn new(instance: &Instance, datacenter: &Text) -> Self {
        let check = |check: &Arc<Check>| HealthCheck {
            service_tags: non_empty(instance.tags_of(check).to_vec()),
            row: Check::clone(check),
        };
        Self {
            node: Node::new(&instance.node, datacenter),
            service: instance.service.shown_on(&instance.node),
            checks: instance.checks.iter().map(check).collect(),
        }
    }
}

impl From<CheckServiceNode> for Instance {
    fn from(row: CheckServiceNode) -> Self {
        Self {
            node: Arc::new(row.node.into()),
            service: row.service,
            checks: row.checks.into_iter().map(|check| Arc::new(check.row)).collect(),
            rendered: Default::default(),
        }
    }
}
