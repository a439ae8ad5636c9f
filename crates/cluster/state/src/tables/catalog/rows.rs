//! Bulk loading of the catalog, for restores and checkpoints.
//!
//! Inserting row by row would rebuild the instances on a node for every row, which takes minutes for a node with thousands of services.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use model::{Check, Node, Service, Text};

use super::instances::{EAGER_SERVICES_MAX, InstanceRow};
use super::{Catalog, Key};
use crate::size::rows::{check_bytes, node_bytes, service_bytes};

/// The number of services from which a thread of its own builds the catalog sooner.
const AHEAD_SERVICES_MIN: usize = 1000;

/// The rows of the catalog before its indexes and instances are built.
#[derive(Debug, Default)]
pub(crate) struct CatalogRows {
    nodes: BTreeMap<Text, Arc<Node>>,
    services: BTreeMap<Key, Arc<Service>>,
    checks: BTreeMap<Key, Arc<Check>>,
    /// The thread of [`Self::build_ahead`], until a row changes.
    ahead: Option<JoinHandle<Catalog>>,
    was_ahead: bool,
}

impl CatalogRows {
    /// Inserts or replaces a node.
    pub(crate) fn insert_node(&mut self, node: Node) {
        self.ahead = None;
        self.nodes.insert(node.name.to_lowercase(), Arc::new(node));
    }

    /// Inserts or replaces a service on a node.
    pub(crate) fn insert_service(&mut self, node: &Text, service: Service) {
        let key = (node.to_lowercase(), service.id.to_lowercase());
        self.ahead = None;
        self.services.insert(key, Arc::new(service));
    }

    /// Inserts or replaces a check.
    pub(crate) fn insert_check(&mut self, check: Check) {
        let key = (check.node.to_lowercase(), check.check_id.to_lowercase());
        self.ahead = None;
        self.checks.insert(key, Arc::new(check));
    }

    /// Returns the service with this lower-case node name and id.
    pub(crate) fn service(&self, node_lower: &Text, id_lower: &Text) -> Option<&Arc<Service>> {
        self.services.get(&(node_lower.clone(), id_lower.clone()))
    }

    /// Returns the check with this node name and id.
    pub(crate) fn check_mut(&mut self, node: &Text, id: &Text) -> Option<&mut Check> {
        self.ahead = None;
        self.checks.get_mut(&(node.to_lowercase(), id.to_lowercase())).map(Arc::make_mut)
    }

    /// Starts to build the catalog, once. Call it at the keys, which follow the catalog in snapshots and checkpoints.
    pub(crate) fn build_ahead(&mut self) {
        if self.services.len() >= AHEAD_SERVICES_MIN
            && !std::mem::replace(&mut self.was_ahead, true)
        {
            let (nodes, services, checks) =
                (self.nodes.clone(), self.services.clone(), self.checks.clone());
            let rows = Self { nodes, services, checks, ..Self::default() };
            self.ahead = Builder::new().name("catalog".to_owned()).spawn(|| rows.build()).ok();
        }
    }

    /// Builds the catalog. The result is the same as if the rows were inserted one by one.
    pub(crate) fn build(mut self) -> Catalog {
        if let Some(thread) = self.ahead.take() {
            return thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
        let mut catalog = Catalog::default();
        for (index, value) in catalog.check_indexes() {
            let keys = (self.checks.iter())
                .filter_map(|((node, id), check)| Some((value(check)?, node.clone(), id.clone())));
            let mut keys = Vec::from_iter(keys);
            // The sort is stable, and the checks are in order. From sorted keys, imbl builds a set without a search.
            keys.sort_by(|one, other| one.0.cmp(&other.0));
            *index = keys.into_iter().collect();
        }
        // The checks of each node itself, and those of each service, sorted by id.
        let mut of_nodes: BTreeMap<&Text, Vec<(&Text, &Arc<Check>)>> = BTreeMap::new();
        let mut of_services: BTreeMap<Key, Vec<(&Text, &Arc<Check>)>> = BTreeMap::new();
        for ((node, id), check) in &self.checks {
            catalog.bytes += check_bytes(check);
            if check.service_id.is_empty() {
                of_nodes.entry(node).or_default().push((id, check));
            } else {
                let service = (node.clone(), check.service_id.to_lowercase());
                of_services.entry(service).or_default().push((id, check));
            }
        }
        let mut service_counts: BTreeMap<&Text, usize> = BTreeMap::new();
        for (node, _) in self.services.keys() {
            *service_counts.entry(node).or_default() += 1;
        }
        for (key, service) in &self.services {
            let (node_lower, id) = key;
            catalog.bytes += service_bytes(node_lower, service);
            let Some(node) = self.nodes.get(node_lower) else {
                continue;
            };
            catalog.service_names.replace(None, service);
            catalog.addresses.replace_service(node_lower, id, [None, Some(service)]);
            let of_node = of_nodes.get(node_lower).into_iter().flatten();
            let of_service = of_services.get(key).into_iter().flatten();
            let mut checks: Vec<&(&Text, &Arc<Check>)> = of_node.chain(of_service).collect();
            checks.sort_unstable_by_key(|(id, _)| *id);
            let checks = checks.into_iter().map(|(_, check)| Arc::clone(check));
            let mut row = InstanceRow::new(Arc::clone(node), Arc::clone(service), checks.collect());
            row.may_have_stale_node =
                service_counts.get(node_lower).is_some_and(|count| *count > EAGER_SERVICES_MAX);
            let index_key = (service.name.to_lowercase(), node_lower.clone(), id.clone());
            catalog.insert_instance(index_key, row);
        }
        for (lower, node) in &self.nodes {
            catalog.bytes += node_bytes(node);
            catalog.addresses.replace_node(lower, [None, Some(node)]);
            catalog.node_ids.replace(lower, None, Some(node));
            catalog.nodes_by_meta.replace(lower, [None, Some(node)]);
        }
        catalog.nodes = self.nodes.into_iter().collect();
        catalog.services = self.services.into_iter().collect();
        catalog.checks = self.checks.into_iter().collect();
        catalog.sums = catalog.sum_rows();
        catalog
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_that_arrives_after_the_keys_is_in_the_catalog() {
        let node = Text::from("n");
        let service = |id: usize| Service { id: id.to_string().into(), ..Service::default() };
        for late in [0, 1] {
            let mut rows = CatalogRows::default();
            rows.insert_node(Node { name: node.clone(), ..Node::default() });
            (0..AHEAD_SERVICES_MIN).for_each(|id| rows.insert_service(&node, service(id)));
            rows.build_ahead();
            assert!(rows.ahead.is_some());
            (0..late).for_each(|_| rows.insert_service(&node, service(AHEAD_SERVICES_MIN)));
            rows.build_ahead();
            assert_eq!(rows.build().services().count(), AHEAD_SERVICES_MIN + late);
        }
    }
}
