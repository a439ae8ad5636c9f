//! The tables of the catalog: nodes, services and checks.

use std::collections::BTreeSet;
use std::ops::Bound;
use std::sync::Arc;

use imbl::{OrdMap, OrdSet};
use model::{Check, Index, Node, Service, Text};

use crate::digest::{hash_check, hash_node};
use crate::size::rows::{check_bytes, node_bytes, service_bytes};

mod addresses;
mod apply;
mod derived;
mod failing;
mod healthy;
mod ids;
mod instances;
mod labels;
mod meta;
mod names;
mod part;
mod revert;
mod rows;
mod sums;
pub(crate) mod tallies;
mod txn;
mod unchanged;
pub(crate) mod version;

use addresses::AddressIndex;
pub(crate) use healthy::{AddressGroup, HealthyInstance, HealthyInstances};
pub(crate) use ids::is_id_prefix;
pub(crate) use instances::InstanceRow;
use labels::Labels;
pub(crate) use labels::{Label, UNINDEXED_MAX};
use names::ServiceNames;
pub(crate) use rows::CatalogRows;
use sums::{CatalogSums, hash_service};
use tallies::Tallies;

/// The key of a service or a check: lower-case node name and lower-case id.
pub(crate) type Key = (Text, Text);

/// The key of a secondary index: the indexed value, lower-case node name and lower-case id.
type IndexKey = (Text, Text, Text);

/// Returns the value under which an index has a check, if it has it.
type IndexedValue = fn(&Check) -> Option<Text>;

/// The nodes, services and checks, and the service instances that are built from them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    nodes: OrdMap<Text, Arc<Node>>,
    services: OrdMap<Key, Arc<Service>>,
    checks: OrdMap<Key, Arc<Check>>,
    /// The digest of these three tables.
    pub(crate) sums: CatalogSums,
    /// The memory of the rows, their instances and their indexes, apart from what `service_names` counts.
    bytes: u64,
    /// The instances by lower-case service name. They are replaced when the node, the service or a check changes.
    instances: OrdMap<IndexKey, InstanceRow>,
    /// The healthy instances by lower-case service name.
    healthy: OrdMap<Text, HealthyInstances>,
    labels: Labels,
    service_names: ServiceNames,
    tallies: Tallies,
    addresses: AddressIndex,
    node_ids: ids::NodeIds,
    nodes_by_meta: meta::NodesByMeta,
    /// Tells the versions of one catalog from those of another.
    origin: Arc<()>,
    /// The checks by exact status.
    by_status: OrdSet<IndexKey>,
    /// The checks of services by lower-case service name.
    by_service: OrdSet<IndexKey>,
    /// The checks by lower-case service id, which is empty for those of a node.
    by_service_id: OrdSet<IndexKey>,
    /// The checks that have a definition, under an empty text.
    defined: OrdSet<IndexKey>,
    /// The index of the last change of status, for failing checks that were written again since. Checkpoints omit it,
    /// and no command depends on it.
    status_indexes: OrdMap<Key, Index>,
    /// The services whose instances wait for [`Catalog::update_instances`]. An empty id stands for all on the node.
    /// Always empty between log entries.
    outdated: BTreeSet<Key>,
}

impl Catalog {
    /// Inserts or replaces a node.
    fn insert_node(&mut self, node: Node) {
        let key = node.name.to_lowercase();
        let is_equal = self.has_equal_node(&node);
        self.sums.nodes.add(hash_node(&node));
        self.bytes += node_bytes(&node);
        if !is_equal {
            self.addresses.replace_node(&key, [self.nodes.get(&key).map(Arc::as_ref), Some(&node)]);
            self.nodes_by_meta.replace(&key, [self.nodes.get(&key).map(Arc::as_ref), Some(&node)]);
        }
        self.node_ids.replace(&key, self.nodes.get(&key).map(Arc::as_ref), Some(&node));
        let before = self.nodes.insert(key.clone(), Arc::new(node));
        self.sums.nodes.subtract(before.as_deref().map(hash_node));
        self.bytes -= before.as_deref().map_or(0, node_bytes);
        if !(is_equal && self.has_many_services(&key)) {
            self.outdated.insert((key, Text::default()));
        }
    }

    /// Inserts or replaces a service on a node, which must exist.
    fn insert_service(&mut self, node_lower: &Text, service: Service) {
        let key = (node_lower.clone(), service.id.to_lowercase());
        let service = Arc::new(service);
        let before = self.services.insert(key.clone(), Arc::clone(&service));
        self.sums.services.add(hash_service(node_lower, &service));
        self.sums.services.subtract(before.as_ref().map(|it| hash_service(node_lower, it)));
        self.bytes += service_bytes(node_lower, &service);
        self.bytes -= before.as_ref().map_or(0, |before| service_bytes(node_lower, before));
        self.service_names.replace(before.as_deref(), &service);
        self.addresses.replace_service(node_lower, &key.1, [before.as_deref(), Some(&service)]);
        match before.map(|before| before.name.to_lowercase()) {
            Some(name) if name == service.name.to_lowercase() => {}
            Some(name) => self.remove_instance(&(name, key.0.clone(), key.1.clone())),
            None => self.mark_if_services_became_many(node_lower),
        }
        self.outdated.insert(key);
    }

    /// Inserts or replaces a check. Its node and service must exist.
    fn insert_check(&mut self, check: Check) {
        let key = (check.node.to_lowercase(), check.check_id.to_lowercase());
        let check = Arc::new(check);
        let before = self.checks.insert(key.clone(), Arc::clone(&check));
        self.sums.checks.add(hash_check(&check));
        self.sums.checks.subtract(before.as_deref().map(hash_check));
        self.bytes += check_bytes(&check);
        self.bytes -= before.as_deref().map_or(0, check_bytes);
        self.reindex_check(&key, before.as_deref(), Some(&check));
        self.track_status(&key, before.as_deref(), Some(&check));
        for check in before.iter().chain([&check]) {
            self.outdated.insert((key.0.clone(), check.service_id.to_lowercase()));
        }
    }

    /// Removes a node. Its services and checks must have been removed before.
    pub(crate) fn remove_node(&mut self, node_lower: &Text) -> Option<Arc<Node>> {
        let node = self.nodes.remove(node_lower)?;
        self.sums.nodes.subtract(hash_node(&node));
        self.bytes -= node_bytes(&node);
        self.addresses.replace_node(node_lower, [Some(&node), None]);
        self.node_ids.replace(node_lower, Some(&node), None);
        self.nodes_by_meta.replace(node_lower, [Some(&node), None]);
        Some(node)
    }

    /// Removes a service. Its checks must have been removed before.
    pub(crate) fn remove_service(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
    ) -> Option<Arc<Service>> {
        let service = self.services.remove(&(node_lower.clone(), id_lower.clone()))?;
        self.sums.services.subtract(hash_service(node_lower, &service));
        self.bytes -= service_bytes(node_lower, &service);
        self.service_names.remove(&service);
        self.addresses.replace_service(node_lower, id_lower, [Some(&service), None]);
        self.remove_instance(&(service.name.to_lowercase(), node_lower.clone(), id_lower.clone()));
        if !id_lower.is_empty() {
            self.outdated.remove(&(node_lower.clone(), id_lower.clone()));
        }
        Some(service)
    }

    /// Removes a check.
    pub(crate) fn remove_check(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
    ) -> Option<Arc<Check>> {
        let key = (node_lower.clone(), id_lower.clone());
        let check = self.checks.remove(&key)?;
        self.sums.checks.subtract(hash_check(&check));
        self.bytes -= check_bytes(&check);
        self.reindex_check(&key, Some(&check), None);
        self.track_status(&key, Some(&check), None);
        self.outdated.insert((key.0, check.service_id.to_lowercase()));
        Some(check)
    }

    /// Updates those secondary indexes in which two versions of a check differ.
    fn reindex_check(&mut self, (node, id): &Key, before: Option<&Check>, after: Option<&Check>) {
        for (index, value) in self.check_indexes() {
            let [before, after] =
                [before, after].map(|check| Some((value(check?)?, node.clone(), id.clone())));
            if before != after {
                if let Some(before) = before {
                    index.remove(&before);
                }
                index.extend(after);
            }
        }
    }

    fn check_indexes(&mut self) -> [(&mut OrdSet<IndexKey>, IndexedValue); 4] {
        [
            (&mut self.by_status, |check| Some(check.status.clone())),
            (&mut self.by_service_id, |check| Some(check.service_id.to_lowercase())),
            (&mut self.defined, |check| (!check.definition().is_empty()).then(Text::default)),
            (&mut self.by_service, |check| {
                Some(check.service_name.to_lowercase()).filter(|name| !name.is_empty())
            }),
        ]
    }

    /// Returns whether the catalog has this node with the same fields, apart from its indexes.
    pub(crate) fn has_equal_node(&self, node: &Node) -> bool {
        let Node { name, address, tagged_addresses, id, meta, create_index: _, modify_index: _ } =
            node;
        self.node(&name.to_lowercase()).is_some_and(|known| {
            (&known.name, &known.address, &known.id) == (name, address, id)
                && (&known.tagged_addresses, &known.meta) == (tagged_addresses, meta)
        })
    }

    /// Returns the memory of the catalog.
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes + self.service_names.bytes
    }

    /// Returns the names of all services with their tags.
    pub(crate) fn service_names(&self) -> &ServiceNames {
        &self.service_names
    }

    /// Returns the health of all services.
    pub(crate) fn tallies(&self) -> &Tallies {
        &self.tallies
    }

    /// Returns the node with this lower-case name.
    pub(crate) fn node(&self, lower: &Text) -> Option<&Arc<Node>> {
        self.nodes.get(lower)
    }

    /// Returns all nodes, sorted by lower-case name.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
    }

    /// Returns the number of nodes.
    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    /// Returns the service with this lower-case node name and id.
    pub(crate) fn service(&self, node_lower: &Text, id_lower: &Text) -> Option<&Arc<Service>> {
        self.services.get(&(node_lower.clone(), id_lower.clone()))
    }

    /// Returns the services on a node with their lower-case ids, sorted by id.
    pub(crate) fn services_of(
        &self,
        node_lower: &Text,
    ) -> impl Iterator<Item = (&Text, &Arc<Service>)> {
        self.services
            .range((node_lower.clone(), Text::default())..)
            .take_while(move |((node, _), _)| node == node_lower)
            .map(|((_, id), service)| (id, service))
    }

    /// Returns all services with the lower-case names of their nodes, sorted by node and id.
    pub(crate) fn services(&self) -> impl Iterator<Item = (&Text, &Arc<Service>)> {
        self.services.iter().map(|((node, _), service)| (node, service))
    }

    /// Returns the check with this lower-case node name and id.
    pub(crate) fn check(&self, node_lower: &Text, id_lower: &Text) -> Option<&Arc<Check>> {
        self.checks.get(&(node_lower.clone(), id_lower.clone()))
    }

    /// Returns the checks of a node and its services, sorted by lower-case id.
    pub(crate) fn checks_of(&self, node_lower: &Text) -> impl Iterator<Item = &Arc<Check>> {
        self.checks
            .range((node_lower.clone(), Text::default())..)
            .take_while(move |((node, _), _)| node == node_lower)
            .map(|(_, check)| check)
    }

    /// Returns the checks of one service, or for an empty id those of the node itself, with their lower-case ids in order.
    pub(crate) fn checks_with_service_id(
        &self,
        node_lower: &Text,
        id_lower: &Text,
    ) -> impl Iterator<Item = (&Text, &Arc<Check>)> {
        self.by_service_id
            .range((id_lower.clone(), node_lower.clone(), Text::default())..)
            .take_while(move |(id, node, _)| id == id_lower && node == node_lower)
            .map(|index_key| (&index_key.2, self.indexed_check(index_key)))
    }

    /// Returns all checks, sorted by node and id.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.checks.values()
    }

    /// Returns the checks after a key, or all, sorted by node and id.
    pub(crate) fn checks_after(&self, key: Option<Key>) -> impl Iterator<Item = &Arc<Check>> {
        self.checks.range::<_, Key>(after(key)).map(|(_, check)| check)
    }

    /// Like [`Self::checks_after`], for the checks of the nodes themselves.
    pub(crate) fn node_checks_after(&self, key: Option<Key>) -> impl Iterator<Item = &Arc<Check>> {
        self.by_service_id
            .range::<_, IndexKey>(after(key.map(|(node, id)| (Text::default(), node, id))))
            .take_while(|(service_id, _, _)| service_id.is_empty())
            .map(|index_key| self.indexed_check(index_key))
    }

    /// Returns the checks that have a definition, sorted by node and id.
    pub(crate) fn defined_checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.defined.iter().map(|index_key| self.indexed_check(index_key))
    }

    /// Returns all checks, sorted by status, node and id.
    pub(crate) fn checks_by_status(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.by_status.iter().map(|index_key| self.indexed_check(index_key))
    }

    /// Returns the checks with a status, sorted by node and id.
    pub(crate) fn checks_in(&self, status: &Text) -> impl Iterator<Item = &Arc<Check>> {
        self.by_status
            .range((status.clone(), Text::default(), Text::default())..)
            .take_while(move |(of, _, _)| of == status)
            .map(|index_key| self.indexed_check(index_key))
    }

    /// Returns the checks of the services with a lower-case name, sorted by node and id.
    pub(crate) fn checks_of_service(&self, name_lower: &Text) -> impl Iterator<Item = &Arc<Check>> {
        self.by_service
            .range((name_lower.clone(), Text::default(), Text::default())..)
            .take_while(move |(of, _, _)| of == name_lower)
            .map(|index_key| self.indexed_check(index_key))
    }

    fn indexed_check(&self, (_, node, id): &IndexKey) -> &Arc<Check> {
        self.check(node, id).expect("the lists of checks hold only checks that exist")
    }
}

/// Returns the range of the keys after one, or of all.
fn after<K>(key: Option<K>) -> (Bound<K>, Bound<K>) {
    (key.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded)
}

/// Returns whether `lower` is the lower-case form of a text. It doesn't allocate for ASCII texts.
pub(crate) fn eq_lowercase(text: &Text, lower: &Text) -> bool {
    if text.is_ascii() { text.eq_ignore_ascii_case(lower) } else { text.to_lowercase() == *lower }
}
