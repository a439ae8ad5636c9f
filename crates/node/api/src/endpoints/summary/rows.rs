//! The JSON of the rows of summaries.

use bodies::health::StatusSince;
use model::{ChangeTime, CheckSummary, KeySummary, NodeSummary, ServiceSummary};

use crate::endpoints::catalog::{ShortService, write_short_check};
use crate::json::{Encode, Serialized, object};

/// A row of a summary.
pub(super) trait SummaryRow: Send + 'static {
    /// Returns the total length of the lists in the row.
    fn nested_rows(&self) -> usize {
        0
    }
}

impl SummaryRow for ServiceSummary {
    fn nested_rows(&self) -> usize {
        self.nodes.len() + self.tags.len() + self.failing_nodes.len()
    }
}

impl SummaryRow for NodeSummary {
    fn nested_rows(&self) -> usize {
        self.services.len() + self.checks.len()
    }
}

impl SummaryRow for CheckSummary {}

impl SummaryRow for KeySummary {}

impl Encode for ServiceSummary {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            o.field("Name", &self.name)
                .field("Nodes", &self.nodes)
                .field("ChecksPassing", &self.checks.passing)
                .field("ChecksWarning", &self.checks.warning)
                .field("ChecksCritical", &self.checks.critical)
                .field("Tags", &self.tags)
                .field("InstanceCount", &self.nodes.len())
                .field("InstancesPassing", &self.instances.passing)
                .field("InstancesWarning", &self.instances.warning)
                .field("InstancesCritical", &self.instances.critical);
            if let Some(check) = &self.failing_check {
                o.field("FailingCheck", check).field("FailingNodes", &self.failing_nodes);
            }
        });
    }
}

impl Encode for NodeSummary {
    fn encode(&self, out: &mut Vec<u8>) {
        let services: Vec<_> = self.services.iter().map(|it| ShortService(it)).collect();
        object(out, |o| {
            o.field("Node", &self.node.name)
                .field("Address", &self.node.address)
                .field("TaggedAddresses", &self.node.tagged_addresses);
            let meta = self.node.shown_meta();
            if !meta.is_empty() {
                o.field("Meta", &*meta);
            }
            o.field("Services", &services).field("Checks", &self.checks);
            if self.omitted_services > 0 {
                o.field("OmittedServices", &self.omitted_services);
            }
        });
    }
}

impl Encode for CheckSummary {
    fn encode(&self, out: &mut Vec<u8>) {
        object(out, |o| {
            write_short_check(&self.check, o);
            if let Some(change) = &self.status_since {
                o.field("StatusSince", &change.time);
            }
            if let Some(time) = self.modified.and_then(|change| change.time) {
                o.field("Modified", &time);
            }
        });
    }
}

impl Encode for ChangeTime {
    fn encode(&self, out: &mut Vec<u8>) {
        Serialized(StatusSince::from(*self)).encode(out);
    }
}
