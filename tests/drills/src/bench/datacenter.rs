//! The catalog of a large datacenter: 17.2 instances per node, each with a check, and 100 instances per service.
//!
//! Groups of 100 nodes run the same 17 or 18 services, so a small catalog is a prefix of a larger one.

use super::connection::request;

pub(super) const PER_SERVICE: u64 = 100;
const SERVICES_PER_TEN_GROUPS: u64 = 172;

/// Returns the number of instances on the first `nodes` nodes.
pub(crate) fn instances(nodes: u64) -> u64 {
    (nodes / PER_SERVICE * SERVICES_PER_TEN_GROUPS).div_ceil(10) * PER_SERVICE
}

/// An instance of a service on a node.
#[derive(Debug)]
pub(crate) struct Instance {
    node: u64,
    pub(super) service: String,
}

impl Instance {
    /// Returns the n-th instance of the catalog.
    pub(crate) fn nth(number: u64) -> Self {
        let service = number / PER_SERVICE;
        let node = service * 10 / SERVICES_PER_TEN_GROUPS * PER_SERVICE + number % PER_SERVICE;
        Self { node, service: format!("service-{service:04}") }
    }

    /// Writes the request that anti-entropy sends for a check with this status: node, service and check.
    pub(crate) fn register(&self, status: &str, out: &mut Vec<u8>) {
        let Self { node, service } = self;
        let body = format!(
            r#"{{"Node":"node-{node:05}","Address":"10.1.{}.{}",
            "Service":{{"ID":"{service}","Service":"{service}","Tags":["primary","v1"],"Port":8080}},
            "Check":{{"CheckID":"service:{service}","Name":"health","Status":"{status}","ServiceID":"{service}"}}}}"#,
            node / 250,
            node % 250 + 1,
        );
        request(out, "PUT", "/v1/catalog/register", body.as_bytes());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_size_ends_with_its_last_node() {
        for (nodes, count) in [(100, 1_800), (1_000, 17_200), (10_000, 172_000)] {
            assert_eq!(instances(nodes), count);
            assert_eq!(Instance::nth(count - 1).node, nodes - 1);
            assert_eq!(Instance::nth(count).node, nodes);
        }
    }
}
