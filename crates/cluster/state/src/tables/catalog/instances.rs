//! Service instances: each service joined with its node and checks, kept up to date for reads.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use model::{Check, Index, Instance, Node, Service, Text};

use super::{Catalog, HealthyInstance, HealthyInstances, IndexKey, Key, after};
use crate::budget::RowBudget;
use crate::size::rows::CHECK_LINK;

/// The maximum number of services on a node for which a new modify index of the node alone updates all their instances.
///
/// Unless [`model::Registration::keeps_unchanged_node`] is set, every registration writes its node, so with thousands of
/// services the updates would take most of the time. On such nodes, reads look up the current node instead.
pub(super) const EAGER_SERVICES_MAX: usize = 64;

/// An instance with the index of its last change, including those of its node and checks.
#[derive(Debug, Clone)]
pub(crate) struct InstanceRow {
    pub(crate) instance: Arc<Instance>,
    pub(crate) changed: Index,
    /// Whether the modify index of the instance's node may be outdated; see [`EAGER_SERVICES_MAX`].
    pub(super) may_have_stale_node: bool,
    /// The instance's position in the list of its service's healthy instances.
    healthy_position: Option<usize>,
}

impl InstanceRow {
    pub(super) fn new(node: Arc<Node>, service: Arc<Service>, checks: Vec<Arc<Check>>) -> Self {
        let of_checks = checks.iter().map(|check| check.modify_index);
        let changed = of_checks.fold(node.modify_index.max(service.modify_index), Index::max);
        let instance = Arc::new(Instance { node, service, checks, rendered: OnceLock::new() });
        Self { instance, changed, may_have_stale_node: false, healthy_position: None }
    }

    /// Returns the entry for the list of healthy instances, unless a check is critical.
    pub(super) fn if_healthy(&self) -> Option<HealthyInstance> {
        self.healthy_instance(|_| true)
    }

    /// Returns the entry for the list of healthy instances, unless a check that counts is critical.
    fn healthy_instance(&self, counts: impl Fn(&Check) -> bool) -> Option<HealthyInstance> {
        let checks = &self.instance.checks;
        let is_critical = checks.iter().any(|check| check.is_critical() && counts(check));
        (!is_critical).then(|| HealthyInstance {
            instance: Arc::clone(&self.instance),
            is_passing: checks.iter().all(|check| check.is_passing() || !counts(check)),
            may_have_stale_node: self.may_have_stale_node,
        })
    }
}

impl Catalog {
    /// Returns the instances of all services. The modify indexes of their nodes may be outdated.
    pub(crate) fn all_instances(&self) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances.values().map(|row| &row.instance)
    }

    /// Like [`Self::all_instances`], for those after a key, sorted by node and id.
    pub(crate) fn instances_after(&self, key: Option<Key>) -> impl Iterator<Item = &Arc<Instance>> {
        self.services.range::<_, Key>(after(key)).filter_map(|((node, id), service)| {
            let row = self.instances.get(&(service.name.to_lowercase(), node.clone(), id.clone()));
            row.map(|row| &row.instance)
        })
    }

    /// Like [`Self::all_instances`], for the service with a lower-case name.
    pub(crate) fn stored_instances_of(
        &self,
        name_lower: Text,
    ) -> impl Iterator<Item = &Arc<Instance>> {
        self.instances
            .range((name_lower.clone(), Text::default(), Text::default())..)
            .take_while(move |((name, _, _), _)| *name == name_lower)
            .map(|(_, row)| &row.instance)
    }

    /// Returns the instances of the service with a lower-case name, sorted by node and id.
    pub(crate) fn instances_of(&self, name_lower: &Text) -> impl Iterator<Item = InstanceRow> {
        self.instances
            .range((name_lower.clone(), Text::default(), Text::default())..)
            .take_while(move |((name, _, _), _)| name == name_lower)
            .map(|((_, node, _), row)| self.with_current_node(node, row))
    }

    /// Returns a row with the current version of its node.
    pub(super) fn with_current_node(&self, node_lower: &Text, row: &InstanceRow) -> InstanceRow {
        match row.may_have_stale_node.then(|| self.nodes.get(node_lower)).flatten() {
            Some(node) if !Arc::ptr_eq(node, &row.instance.node) => {
                let Instance { service, checks, .. } = &*row.instance;
                InstanceRow::new(Arc::clone(node), Arc::clone(service), checks.clone())
            }
            Some(_) | None => row.clone(),
        }
    }

    /// Returns the healthy instances of the service with a lower-case name.
    pub(crate) fn healthy_instances_of(&self, name_lower: &Text) -> Option<&HealthyInstances> {
        self.healthy.get(name_lower)
    }

    /// Collects the instances of a service that are healthy apart from some checks. No index has them.
    pub(crate) fn healthy_instances_ignoring(
        &self,
        name_lower: &Text,
        check_ids: &[Text],
        budget: &RowBudget,
    ) -> HealthyInstances {
        let ignored: BTreeSet<&Text> = budget.take(check_ids.iter()).collect();
        let mut healthy = HealthyInstances::default();
        for row in budget.take(self.instances_of(name_lower)) {
            if let Some(instance) = row.healthy_instance(|check| !ignored.contains(&check.check_id))
            {
                healthy.put(None, instance);
            }
        }
        healthy
    }

    /// Returns the current version of a healthy instance's node.
    pub(crate) fn node_of<'a>(&'a self, candidate: &'a HealthyInstance) -> &'a Arc<Node> {
        let node = &candidate.instance.node;
        if candidate.may_have_stale_node {
            self.nodes.get(&node.name.to_lowercase()).unwrap_or(node)
        } else {
            node
        }
    }

    /// Returns a healthy instance with the current version of its node.
    pub(crate) fn instance_of(&self, candidate: &HealthyInstance) -> Arc<Instance> {
        let node = self.node_of(candidate);
        if Arc::ptr_eq(node, &candidate.instance.node) {
            Arc::clone(&candidate.instance)
        } else {
            candidate.instance.with_node(node)
        }
    }

    /// Returns whether a node has more than [`EAGER_SERVICES_MAX`] services.
    pub(super) fn has_many_services(&self, node_lower: &Text) -> bool {
        self.services_of(node_lower).nth(EAGER_SERVICES_MAX).is_some()
    }

    /// Outdates the instances of a node that has just exceeded [`EAGER_SERVICES_MAX`], since they all need the mark.
    pub(super) fn mark_if_services_became_many(&mut self, node_lower: &Text) {
        if self.services_of(node_lower).take(EAGER_SERVICES_MAX + 2).count()
            == EAGER_SERVICES_MAX + 1
        {
            self.outdated.insert((node_lower.clone(), Text::default()));
        }
    }

    /// Builds each outdated instance once, however many of its rows a command has changed.
    pub(crate) fn update_instances(&mut self) {
        let mut outdated = std::mem::take(&mut self.outdated).into_iter().peekable();
        while let Some((node_lower, first)) = outdated.next() {
            let mut ids = vec![first];
            while let Some((_, id)) = outdated.next_if(|(node, _)| *node == node_lower) {
                ids.push(id);
            }
            if ids[0].is_empty() {
                ids = self.services_of(&node_lower).map(|(id, _)| id.clone()).collect();
            }
            if !ids.is_empty() {
                self.build_instances(&node_lower, ids);
            }
        }
    }

    /// Builds the instances of these services from the current rows. It skips those that were removed.
    fn build_instances(&mut self, node_lower: &Text, ids: Vec<Text>) {
        let Some(node) = self.nodes.get(node_lower).cloned() else { return };
        let (no_service, has_many) = (Text::default(), self.has_many_services(node_lower));
        let mut of_node = Vec::new();
        for (check_id, check) in self.checks_with_service_id(node_lower, &no_service) {
            of_node.push((check_id.clone(), Arc::clone(check)));
        }
        for id in ids {
            let Some(service) = self.service(node_lower, &id).cloned() else { continue };
            let mut checks = Vec::from_iter(of_node.iter().map(|(id, check)| (id, check)));
            checks.extend(self.checks_with_service_id(node_lower, &id));
            checks.sort_by_key(|(id, _)| *id);
            // Collecting in place would keep the larger allocation.
            let checks = checks.iter().map(|(_, check)| Arc::clone(check)).collect();
            let key = (service.name.to_lowercase(), node_lower.clone(), id.clone());
            let row = InstanceRow {
                may_have_stale_node: has_many,
                healthy_position: self.instances.get(&key).and_then(|row| row.healthy_position),
                ..InstanceRow::new(Arc::clone(&node), service, checks)
            };
            self.insert_instance(key, row);
        }
    }

    /// Inserts an instance, and updates the list of healthy instances. `row` has the position of the row that it replaces.
    pub(super) fn insert_instance(&mut self, key: IndexKey, mut row: InstanceRow) {
        match (row.healthy_position.take(), row.if_healthy()) {
            (position, Some(instance)) => {
                let healthy = self.healthy.entry(key.0.clone()).or_default();
                row.healthy_position = Some(healthy.put(position, instance));
            }
            (Some(position), None) => self.remove_healthy(&key.0, position),
            (None, None) => {}
        }
        let instance = Arc::clone(&row.instance);
        let before = self.instances.insert(key.clone(), row);
        let before = before.as_ref().map(|row| &*row.instance);
        self.bytes += link_bytes(&instance);
        self.bytes -= before.map_or(0, link_bytes);
        self.tallies.replace(before, Some(&instance));
        self.relabel(&key, [before.map(|it| &*it.service), Some(&instance.service)]);
    }

    pub(super) fn remove_instance(&mut self, key: &IndexKey) {
        let Some(row) = self.instances.remove(key) else { return };
        self.bytes -= link_bytes(&row.instance);
        self.tallies.replace(Some(&row.instance), None);
        self.relabel(key, [Some(&row.instance.service), None]);
        if let Some(position) = row.healthy_position {
            self.remove_healthy(&key.0, position);
        }
    }

    fn remove_healthy(&mut self, name: &Text, position: usize) {
        let Some(healthy) = self.healthy.get_mut(name) else { return };
        healthy.swap_remove(position);
        if let Some(moved) = healthy.get(position) {
            let Instance { node, service, .. } = &*moved.instance;
            let key = (name.clone(), node.name.to_lowercase(), service.id.to_lowercase());
            if let Some(row) = self.instances.get_mut(&key) {
                row.healthy_position = Some(position);
            }
        } else if healthy.len() == 0 {
            self.healthy.remove(name);
        }
    }
}

/// Returns the memory of an instance's list of checks. Each check of a node is in the lists of all its instances.
fn link_bytes(instance: &Instance) -> u64 {
    instance.checks.len() as u64 * CHECK_LINK
}
