//! The memory that the state of a snapshot will take, from its records.

use std::collections::{BTreeMap, BTreeSet};

use model::{Registration, Service, Text};
use rapidhash::v3::rapidhash_v3;

use super::rows::{
    CHECK_LINK, NAME_ENTRY, check_bytes, coordinate_bytes, copy_bytes, definition_bytes,
    has_labels, key_bytes, labels_bytes, node_bytes, query_bytes, service_bytes,
    service_name_bytes, session_bytes, token_bytes, trust_bytes,
};
use crate::archive::Record;
use crate::digest::hash_numbers;
use crate::tables::packed;

/// Sums the sizes of records. It keeps hashes in place of names, and so takes a fraction of the memory of the indexes.
#[derive(Debug, Default)]
pub(crate) struct SnapshotSize {
    bytes: u64,
    nodes: BTreeMap<u64, NodeRows>,
    service_names: BTreeMap<u64, NamedInstances>,
    /// The distinct pairs of a service's name and a tag.
    tags: BTreeSet<u64>,
    last_tombstone: Vec<u8>,
}

/// The number of a node's services, and of its own checks.
#[derive(Debug, Default)]
struct NodeRows {
    services: u64,
    checks: u64,
}

/// The instances with one name.
#[derive(Debug, Default)]
struct NamedInstances {
    count: usize,
    labels_bytes: u64,
}

impl SnapshotSize {
    pub(crate) fn add(&mut self, record: &Record<'_>) {
        self.bytes += match record {
            Record::Register(registration) => return self.register(registration),
            Record::Kv(entry) => key_bytes(entry),
            Record::Session(row) => session_bytes(row),
            Record::Acl(row) => token_bytes(row),
            Record::AclPolicy(row) => definition_bytes(row),
            Record::AclRole(row) => definition_bytes(row),
            Record::AuthMethod(row) => definition_bytes(row),
            Record::BindingRule(row) => definition_bytes(row),
            Record::Tombstone(key, _) => self.tombstone_bytes(key),
            Record::Coordinates(batch) => batch.iter().map(coordinate_bytes).sum(),
            Record::Query(row) => query_bytes(row),
            Record::ReplicatedKey(row) => copy_bytes(&row.suffix),
            Record::Trust(row) => trust_bytes(row),
        };
    }

    /// Returns the size of the next tombstone. Snapshots have them sorted; in another order the result is too high.
    fn tombstone_bytes(&mut self, key: &[u8]) -> u64 {
        let shared_len = packed::common_len(&self.last_tombstone, key);
        key.clone_into(&mut self.last_tombstone);
        packed::key_bytes(key.len(), shared_len)
    }

    /// Adds a service or checks. Each of these records repeats its node.
    fn register(&mut self, Registration { node, service, checks, .. }: &Registration) {
        let node_lower = node.name.to_lowercase();
        let rows = self.nodes.entry(rapidhash_v3(&node_lower)).or_insert_with(|| {
            self.bytes += node_bytes(node);
            NodeRows::default()
        });
        rows.services += u64::from(service.is_some());
        for check in checks {
            self.bytes += check_bytes(check);
            if check.service_id.is_empty() {
                rows.checks += 1;
            } else {
                self.bytes += CHECK_LINK;
            }
        }
        if let Some(service) = service {
            self.add_service(&node_lower, service);
        }
    }

    fn add_service(&mut self, node_lower: &Text, service: &Service) {
        self.bytes += service_bytes(node_lower, service);
        let name = rapidhash_v3(&service.name);
        let instances = self.service_names.entry(name).or_default();
        instances.count += 1;
        instances.labels_bytes += labels_bytes(service);
        for tag in service.tags.iter().flatten() {
            self.tags.insert(hash_numbers([name, rapidhash_v3(tag)]));
        }
    }

    pub(crate) fn finish(self) -> u64 {
        let mut bytes = self.bytes + self.tags.len() as u64 * NAME_ENTRY;
        for rows in self.nodes.values() {
            bytes += rows.services * rows.checks * CHECK_LINK;
        }
        for instances in self.service_names.values() {
            bytes += NAME_ENTRY + service_name_bytes(instances.count);
            if has_labels(instances.count) {
                bytes += instances.labels_bytes;
            }
        }
        bytes
    }
}
