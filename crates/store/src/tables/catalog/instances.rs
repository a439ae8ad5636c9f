//! Service instances: each service joined with its node and checks, kept up to date for reads.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use model::{Check, Index, Instance, Node, Service, Text};

use super::{Catalog, HealthyInstance, HealthyInstances, IndexKey, Key, eq_lowercase};
use crate::budget::RowBudget;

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

    /// Returns the instances of the service with a lower-case name, sorted by node and id.
    pub(crate) fn instances_of(&self, name_lower: &Text) -> impl Iterator<Item = InstanceRow> {
        self.instances
            .range((name_lower.clone(), Text::default(), Text::default())..)
            .take_while(move |((name, _, _), _)| name == name_lower)
            .map(|((_, node, _), row)| {
                match row.may_have_stale_node.then(|| self.nodes.get(node)).flatten() {
                    Some(node) if !Arc::ptr_eq(node, &row.instance.node) => {
                        let Instance { service, checks, .. } = &*row.instance;
                        InstanceRow::new(Arc::clone(node), Arc::clone(service), checks.clone())
                    }
                    Some(_) | None => row.clone(),
                }
            })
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

    /// Creates the instance of a new or renamed service.
    pub(super) fn create_instance(&mut self, (node_lower, id): Key, service: Arc<Service>) {
        let Some(node) = self.nodes.get(&node_lower).filter(|_| !self.is_deferred) else {
            return;
        };
        let applies = |check: &&Arc<Check>| {
            check.service_id.is_empty() || eq_lowercase(&check.service_id, &id)
        };
        let checks = self.checks_of(&node_lower).filter(applies).cloned().collect();
        let key = (service.name.to_lowercase(), node_lower.clone(), id);
        let mut row = InstanceRow::new(Arc::clone(node), service, checks);
        let services = self.services_of(&node_lower).take(EAGER_SERVICES_MAX + 2).count();
        row.may_have_stale_node = services > EAGER_SERVICES_MAX;
        self.insert_instance(key, row);
        if services == EAGER_SERVICES_MAX + 1 {
            // The node has just crossed the threshold, so its other instances need the mark, too.
            self.update_instances(&node_lower, &Text::default(), |_| {});
        }
    }

    /// Adds a check to the instances that it applies to, or replaces it there.
    pub(super) fn attach_check(&mut self, (node, id): &Key, check: &Arc<Check>) {
        self.update_instances(node, &check.service_id.to_lowercase(), |checks| {
            match checks.binary_search_by(|other| other.check_id.to_lowercase().cmp(id)) {
                Ok(at) => checks[at] = Arc::clone(check),
                Err(at) => checks.insert(at, Arc::clone(check)),
            }
        });
    }

    /// Removes a check from the instances that it applied to.
    pub(super) fn detach_check(&mut self, (node, id): &Key, check: &Check) {
        self.update_instances(node, &check.service_id.to_lowercase(), |checks| {
            checks.retain(|other| !eq_lowercase(&other.check_id, id));
        });
    }

    /// Replaces the instance of a service, or with an empty id all instances on the node, by one with the current node, the
    /// current service and the edited checks.
    pub(super) fn update_instances(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
        edit_checks: impl Fn(&mut Vec<Arc<Check>>),
    ) {
        let Some(node) = self.nodes.get(node_lower).filter(|_| !self.is_deferred).cloned() else {
            return;
        };
        let services: Vec<Arc<Service>> = if id_lower.is_empty() {
            self.services_of(node_lower).map(|(_, service)| Arc::clone(service)).collect()
        } else {
            self.service(node_lower, id_lower).cloned().into_iter().collect()
        };
        let has_many = id_lower.is_empty().then_some(services.len() > EAGER_SERVICES_MAX);
        for service in services {
            let key = (service.name.to_lowercase(), node_lower.clone(), service.id.to_lowercase());
            let Some(before) = self.instances.get(&key) else { continue };
            let mut checks = before.instance.checks.clone();
            edit_checks(&mut checks);
            let row = InstanceRow {
                may_have_stale_node: has_many.unwrap_or(before.may_have_stale_node),
                healthy_position: before.healthy_position,
                ..InstanceRow::new(Arc::clone(&node), service, checks)
            };
            self.insert_instance(key, row);
        }
    }

    /// Inserts an instance, and updates the list of healthy instances. `row` has the position of the row that it replaces.
    pub(super) fn insert_instance(&mut self, key: IndexKey, mut row: InstanceRow) {
        match (row.healthy_position.take(), row.healthy_instance(|_| true)) {
            (position, Some(instance)) => {
                let healthy = self.healthy.entry(key.0.clone()).or_default();
                row.healthy_position = Some(healthy.put(position, instance));
            }
            (Some(position), None) => self.remove_healthy(&key.0, position),
            (None, None) => {}
        }
        self.instances.insert(key, row);
    }

    pub(super) fn remove_instance(&mut self, key: &IndexKey) {
        if !self.is_deferred
            && let Some(position) = self.instances.remove(key).and_then(|row| row.healthy_position)
        {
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
