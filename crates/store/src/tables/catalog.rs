//! The tables of the catalog: nodes, services and checks.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use imbl::{OrdMap, OrdSet, Vector};
use model::{
    CRITICAL, Check, DeregisterTarget, Deregistration, Error, Index, Instance, Node, Registration,
    Service, Text,
};

use crate::apply::Applier;
use crate::changes::ChangeKind;
use crate::tables::Table;

mod part;
mod rows;

pub(crate) use rows::CatalogRows;

/// The key of a service or a check: lower-case node name and lower-case id.
type Key = (Text, Text);

/// The key of a secondary index: the indexed value, lower-case node name and lower-case id.
type IndexKey = (Text, Text, Text);

/// The maximum number of services on a node for which a change of the node updates all their instances.
///
/// Every registration writes its node, so with thousands of services the updates would take most of the time. On such nodes, reads look up the current node instead.
const EAGER_SERVICES_MAX: usize = 64;

/// An instance with the index of its last change, including those of its node and checks.
#[derive(Debug, Clone)]
pub(crate) struct InstanceRow {
    pub(crate) instance: Arc<Instance>,
    pub(crate) changed: Index,
    /// Whether the instance may contain an outdated node, because the node has more than [`EAGER_SERVICES_MAX`] services.
    may_have_stale_node: bool,
    /// The instance's position in the list of its service's healthy instances.
    healthy_index: Option<usize>,
}

/// An instance without critical checks.
#[derive(Debug, Clone)]
pub(crate) struct HealthyInstance {
    pub(crate) instance: Arc<Instance>,
    /// Whether all its checks are passing.
    pub(crate) is_passing: bool,
    /// See [`InstanceRow`].
    is_lazy: bool,
}

/// The nodes, services and checks, and the service instances that are built from them.
#[derive(Debug, Clone, Default)]
pub(crate) struct Catalog {
    nodes: OrdMap<Text, Arc<Node>>,
    services: OrdMap<Key, Arc<Service>>,
    checks: OrdMap<Key, Arc<Check>>,
    /// The instances by lower-case service name. They are replaced when the node, the service or a check changes.
    instances: OrdMap<IndexKey, InstanceRow>,
    /// The healthy instances by lower-case service name, in no particular order, for random selection by position.
    ///
    /// The order depends on the history of the state and may differ between servers. So it must not influence anything but the random selection.
    healthy: OrdMap<Text, Vector<HealthyInstance>>,
    /// The checks by exact status.
    by_status: OrdSet<IndexKey>,
    /// The checks of services by lower-case service name.
    by_service: OrdSet<IndexKey>,
    /// Whether instances are not updated until [`Catalog::with_instances`] is called. Always false between log entries.
    is_deferred: bool,
}

impl Catalog {
    /// Stops updating instances, so that a bulk change builds them only once.
    pub(crate) fn defer_instances(&mut self) {
        self.is_deferred = true;
    }

    /// Rebuilds all instances from the rows.
    pub(crate) fn with_instances(self) -> Self {
        let rows = CatalogRows::from(self);
        rows.build()
    }

    /// Inserts a node. Returns the one that it replaces.
    pub(crate) fn insert_node(&mut self, node: Node) -> Option<Arc<Node>> {
        let key = node.name.to_lowercase();
        let node = Arc::new(node);
        let before = self.nodes.insert(key.clone(), Arc::clone(&node));
        if self.service_count(&key) <= EAGER_SERVICES_MAX {
            self.update_instances(&key, |row| {
                *row = row.with_node(&node);
            });
        }
        before
    }

    /// Inserts a service on a node. Returns the one that it replaces.
    ///
    /// The node must exist, otherwise no instance is created.
    pub(crate) fn insert_service(&mut self, node: &Text, service: Service) -> Option<Arc<Service>> {
        let key = (node.to_lowercase(), service.id.to_lowercase());
        let name = service.name.to_lowercase();
        let before = self.services.insert(key.clone(), Arc::new(service));
        if let Some(before) = &before {
            let old_name = before.name.to_lowercase();
            if old_name != name {
                self.remove_instance(&(old_name, key.0.clone(), key.1.clone()));
            }
        }
        self.rebuild(&key.0, Some(&key.1));
        if before.is_none() && self.service_count(&key.0) == EAGER_SERVICES_MAX + 1 {
            self.update_instances(&key.0, |row| row.may_have_stale_node = true);
        }
        before
    }

    /// Inserts a check. Returns the one that it replaces.
    ///
    /// Its node and service must exist.
    pub(crate) fn insert_check(&mut self, check: Check) -> Option<Arc<Check>> {
        let key = (check.node.to_lowercase(), check.check_id.to_lowercase());
        let before = self.checks.get(&key).cloned();
        if let Some(before) = &before {
            self.unindex_check(&key, before);
        }
        self.by_status.insert((check.status.clone(), key.0.clone(), key.1.clone()));
        if !check.service_name.is_empty() {
            self.by_service.insert((
                check.service_name.to_lowercase(),
                key.0.clone(),
                key.1.clone(),
            ));
        }
        let service = check.service_id.to_lowercase();
        self.checks.insert(key.clone(), Arc::new(check));
        if let Some(before) = &before {
            let old_service = before.service_id.to_lowercase();
            if old_service != service {
                self.rebuild_for(&key.0, &old_service);
            }
        }
        self.rebuild_for(&key.0, &service);
        before
    }

    /// Removes a node. Its services and checks must have been removed before.
    pub(crate) fn remove_node(&mut self, node_lower: &Text) -> Option<Arc<Node>> {
        self.nodes.remove(node_lower)
    }

    /// Removes a service. Its checks must have been removed before.
    pub(crate) fn remove_service(
        &mut self,
        node_lower: &Text,
        id_lower: &Text,
    ) -> Option<Arc<Service>> {
        let service = self.services.remove(&(node_lower.clone(), id_lower.clone()))?;
        self.remove_instance(&(service.name.to_lowercase(), node_lower.clone(), id_lower.clone()));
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
        self.unindex_check(&key, &check);
        self.rebuild_for(node_lower, &check.service_id.to_lowercase());
        Some(check)
    }

    fn unindex_check(&mut self, key: &Key, check: &Check) {
        self.by_status.remove(&(check.status.clone(), key.0.clone(), key.1.clone()));
        if !check.service_name.is_empty() {
            self.by_service.remove(&(
                check.service_name.to_lowercase(),
                key.0.clone(),
                key.1.clone(),
            ));
        }
    }

    /// Rebuilds the instances that a check of this service affects; all on the node if the service is empty.
    fn rebuild_for(&mut self, node_lower: &Text, service_lower: &Text) {
        let one = (!service_lower.is_empty()).then_some(service_lower);
        self.rebuild(node_lower, one);
    }

    /// Rebuilds one instance on a node, or all.
    fn rebuild(&mut self, node_lower: &Text, only: Option<&Text>) {
        if self.is_deferred {
            return;
        }
        let Some(node) = self.nodes.get(node_lower).cloned() else {
            return;
        };
        let affected: Vec<(Text, Arc<Service>)> = match only {
            Some(id) => self
                .service(node_lower, id)
                .map(|service| (id.clone(), Arc::clone(service)))
                .into_iter()
                .collect(),
            None => self
                .services_of(node_lower)
                .map(|(id, service)| (id.clone(), Arc::clone(service)))
                .collect(),
        };
        if affected.is_empty() {
            return;
        }
        let is_lazy = self.service_count(node_lower) > EAGER_SERVICES_MAX;
        let checks: Vec<Arc<Check>> = self.checks_of(node_lower).cloned().collect();
        for (id, service) in affected {
            let shown = checks
                .iter()
                .filter(|check| check.service_id.is_empty() || eq_lowercase(&check.service_id, &id))
                .cloned()
                .collect();
            let index_key = (service.name.to_lowercase(), node_lower.clone(), id);
            let mut row = InstanceRow::new(Arc::clone(&node), service, shown);
            row.may_have_stale_node = is_lazy;
            self.insert_instance(index_key, row);
        }
    }

    /// Inserts an instance, and updates the list of healthy instances.
    fn insert_instance(&mut self, index_key: IndexKey, mut row: InstanceRow) {
        let seat = self.instances.get(&index_key).and_then(|before| before.healthy_index);
        row.healthy_index = match (seat, row.healthy_instance()) {
            (Some(seat), Some(candidate)) => {
                if let Some(seats) = self.healthy.get_mut(&index_key.0) {
                    seats.set(seat, candidate);
                }
                Some(seat)
            }
            (Some(seat), None) => {
                self.remove_healthy(&index_key.0, seat);
                None
            }
            (None, Some(candidate)) => {
                let seats = self.healthy.entry(index_key.0.clone()).or_default();
                seats.push_back(candidate);
                Some(seats.len() - 1)
            }
            (None, None) => None,
        };
        self.instances.insert(index_key, row);
    }

    /// Removes an instance.
    fn remove_instance(&mut self, index_key: &IndexKey) {
        if self.is_deferred {
            return;
        }
        if let Some(InstanceRow { healthy_index: Some(seat), .. }) =
            self.instances.remove(index_key)
        {
            self.remove_healthy(&index_key.0, seat);
        }
    }

    /// Removes a healthy instance from its list by moving the last one to its position.
    fn remove_healthy(&mut self, name: &Text, seat: usize) {
        let Some(seats) = self.healthy.get_mut(name) else {
            return;
        };
        let Some(last) = seats.pop_back() else {
            return;
        };
        if seats.is_empty() {
            self.healthy.remove(name);
        } else if seat < seats.len() {
            let Instance { node, service, .. } = &*last.instance;
            let moved = (name.clone(), node.name.to_lowercase(), service.id.to_lowercase());
            seats.set(seat, last);
            if let Some(row) = self.instances.get_mut(&moved) {
                row.healthy_index = Some(seat);
            }
        }
    }

    /// How many services a node has, not counted far beyond [`EAGER_SERVICES_MAX`].
    fn service_count(&self, node_lower: &Text) -> usize {
        self.services_of(node_lower).take(EAGER_SERVICES_MAX + 2).count()
    }

    /// Updates the rows of all instances on a node.
    fn update_instances(&mut self, node_lower: &Text, change: impl Fn(&mut InstanceRow)) {
        if self.is_deferred {
            return;
        }
        let places: Vec<IndexKey> = self
            .services_of(node_lower)
            .map(|(id, service)| (service.name.to_lowercase(), node_lower.clone(), id.clone()))
            .collect();
        for index_key in places {
            if let Some(mut row) = self.instances.get(&index_key).cloned() {
                change(&mut row);
                self.insert_instance(index_key, row);
            }
        }
    }

    /// Returns the node with this lower-case name.
    pub(crate) fn node(&self, lower: &Text) -> Option<&Arc<Node>> {
        self.nodes.get(lower)
    }

    /// Returns all nodes, sorted by lower-case name.
    pub(crate) fn nodes(&self) -> impl Iterator<Item = &Arc<Node>> {
        self.nodes.values()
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

    /// Returns all checks, sorted by node and id.
    pub(crate) fn checks(&self) -> impl Iterator<Item = &Arc<Check>> {
        self.checks.values()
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

    /// Returns the instances of the service with a lower-case name, sorted by node and id.
    pub(crate) fn instances_of(&self, name_lower: &Text) -> impl Iterator<Item = InstanceRow> {
        self.instances
            .range((name_lower.clone(), Text::default(), Text::default())..)
            .take_while(move |((name, _, _), _)| name == name_lower)
            .map(|((_, node, _), row)| {
                let newer = row.may_have_stale_node.then(|| self.nodes.get(node)).flatten();
                match newer {
                    Some(node) if !Arc::ptr_eq(node, &row.instance.node) => row.with_node(node),
                    _ => row.clone(),
                }
            })
    }

    /// Returns the healthy instances of the service with a lower-case name, in no particular order.
    pub(crate) fn healthy_instances_of(
        &self,
        name_lower: &Text,
    ) -> Option<&Vector<HealthyInstance>> {
        self.healthy.get(name_lower)
    }

    /// Returns the current version of a healthy instance's node.
    pub(crate) fn node_of<'a>(&'a self, candidate: &'a HealthyInstance) -> &'a Arc<Node> {
        let node = &candidate.instance.node;
        if candidate.is_lazy {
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

    /// Returns the services of all instances, sorted by lower-case service name, node and id.
    pub(crate) fn services_by_name(&self) -> impl Iterator<Item = &Arc<Service>> {
        self.instances.values().map(|row| &row.instance.service)
    }
}

impl InstanceRow {
    fn new(node: Arc<Node>, service: Arc<Service>, checks: Vec<Arc<Check>>) -> Self {
        let changed = checks
            .iter()
            .map(|check| check.modify_index)
            .chain([node.modify_index, service.modify_index])
            .max()
            .unwrap_or(0);
        let instance = Arc::new(Instance { node, service, checks, rendered: OnceLock::new() });
        Self { instance, changed, may_have_stale_node: false, healthy_index: None }
    }

    /// Returns the entry for the list of healthy instances, unless a check is critical.
    fn healthy_instance(&self) -> Option<HealthyInstance> {
        let checks = &self.instance.checks;
        let is_critical = checks.iter().any(|check| check.is_critical());
        (!is_critical).then(|| HealthyInstance {
            instance: Arc::clone(&self.instance),
            is_passing: checks.iter().all(|check| check.is_passing()),
            is_lazy: self.may_have_stale_node,
        })
    }

    /// Returns a copy with an updated node.
    fn with_node(&self, node: &Arc<Node>) -> Self {
        let Instance { service, checks, .. } = &*self.instance;
        Self::new(Arc::clone(node), Arc::clone(service), checks.clone())
    }
}

/// Returns whether `lower` is the lower-case form of a text. It doesn't allocate for ASCII texts.
pub(crate) fn eq_lowercase(text: &Text, lower: &Text) -> bool {
    if text.is_ascii() { text.eq_ignore_ascii_case(lower) } else { text.to_lowercase() == *lower }
}

impl Applier<'_> {
    /// Registers a node, and with it a service and checks, atomically.
    pub(crate) fn register(&mut self, registration: &Registration) -> Result<(), Error> {
        self.check_registration(registration)?;
        self.write_node(&registration.node);
        let node = registration.node.name.to_lowercase();
        if let Some(service) = &registration.service {
            self.write_service(&node, service);
        }
        for check in &registration.checks {
            self.write_check(registration, check);
        }
        Ok(())
    }

    /// Checks that the whole registration is valid, before anything is written.
    fn check_registration(&self, registration: &Registration) -> Result<(), Error> {
        let Registration { node, service, checks } = registration;
        if node.name.is_empty() {
            return Err(Error::invalid("Must provide node and address"));
        }
        if service.as_ref().is_some_and(|service| service.id.is_empty()) {
            return Err(Error::invalid("failed inserting service: missing primary index"));
        }
        let node = node.name.to_lowercase();
        let service = service.as_ref().map(|service| service.id.to_lowercase());
        for check in checks {
            if check.check_id.is_empty() {
                return Err(Error::invalid("failed inserting check: missing primary index"));
            }
            let check_node = node_of(registration, check).to_lowercase();
            if check_node != node && self.state.catalog.node(&check_node).is_none() {
                return Err(Error::invalid("Missing node registration"));
            }
            let wanted = check.service_id.to_lowercase();
            let comes_along = check_node == node && service.as_ref() == Some(&wanted);
            if !wanted.is_empty()
                && !comes_along
                && self.state.catalog.service(&check_node, &wanted).is_none()
            {
                return Err(Error::invalid("Missing service registration"));
            }
        }
        Ok(())
    }

    fn write_node(&mut self, node: &Node) {
        let key = node.name.to_lowercase();
        let before = self.state.catalog.node(&key).cloned();
        let node = Node {
            create_index: before.as_ref().map_or(self.index, |node| node.create_index),
            modify_index: self.index,
            ..node.clone()
        };
        // Every registration writes the node. Most of them don't change it, apart from its modify index.
        let is_same = before.is_some_and(|before| {
            let mut as_before = node.clone();
            as_before.modify_index = before.modify_index;
            as_before == *before
        });
        self.state.catalog.insert_node(node);
        self.touch_table(Table::Nodes);
        self.record_change(ChangeKind::Node, &key);
        self.notify_node_health(&key);
        if !is_same {
            for name in self.service_names_on(&key) {
                self.record_change(ChangeKind::Instances, &name);
            }
        }
    }

    fn write_service(&mut self, node_lower: &Text, service: &Service) {
        let id = service.id.to_lowercase();
        let before = self.state.catalog.service(node_lower, &id).cloned();
        let service = Service {
            create_index: before.as_ref().map_or(self.index, |service| service.create_index),
            modify_index: self.index,
            ..service.clone()
        };
        let name = service.name.to_lowercase();
        self.state.catalog.insert_service(node_lower, service);
        self.touch_table(Table::Services);
        self.record_change(ChangeKind::Node, node_lower);
        self.record_change(ChangeKind::Instances, &name);
        if let Some(old_name) = before.map(|service| service.name.to_lowercase())
            && old_name != name
        {
            self.record_change(ChangeKind::Instances, &old_name);
            self.record_deletion();
        }
    }

    fn write_check(&mut self, registration: &Registration, check: &Check) {
        let node = node_of(registration, check);
        let node_lower = node.to_lowercase();
        let id = check.check_id.to_lowercase();
        let before = self.state.catalog.check(&node_lower, &id).cloned();
        let mut check = Check {
            node: node.clone(),
            create_index: before.as_ref().map_or(self.index, |check| check.create_index),
            modify_index: self.index,
            ..check.clone()
        };
        if check.status.is_empty() {
            check.status = Text::from(CRITICAL);
        }
        if let Some(service) =
            self.state.catalog.service(&node_lower, &check.service_id.to_lowercase())
        {
            check.service_name = service.name.clone();
        }
        if let Some(before) = &before {
            self.record_check_change(&node_lower, before);
            if before.service_id.to_lowercase() != check.service_id.to_lowercase() {
                self.record_check_removal(&node_lower, before);
            }
        }
        self.record_check_change(&node_lower, &check);
        let is_critical = check.is_critical();
        self.state.catalog.insert_check(check);
        self.touch_table(Table::Checks);
        if is_critical {
            // Do this on every write of a critical check, not only when its status changes: a session may have been created in between.
            self.destroy_sessions_of_check(&node_lower, &id);
        }
    }

    /// Records the changes that follow from writing or removing a check.
    fn record_check_change(&mut self, node_lower: &Text, check: &Check) {
        self.record_change(ChangeKind::NodeChecks, node_lower);
        self.record_change(ChangeKind::Status, &check.status);
        if !check.service_name.is_empty() {
            self.record_change(ChangeKind::ServiceChecks, &check.service_name.to_lowercase());
        }
        match self.checked_service(node_lower, check) {
            Some(name) => self.notify(ChangeKind::Health, &name),
            None => self.notify_node_health(node_lower),
        }
    }

    /// Records that services have lost a check, since none of their remaining rows has that index.
    fn record_check_removal(&mut self, node_lower: &Text, check: &Check) {
        self.record_deletion();
        match self.checked_service(node_lower, check) {
            Some(name) => self.record_change(ChangeKind::Health, &name),
            None if check.service_id.is_empty() => {
                for name in self.service_names_on(node_lower) {
                    self.record_change(ChangeKind::Health, &name);
                }
            }
            None => {}
        }
    }

    /// Returns the lower-case name of the checked service; `None` for a check of the node.
    fn checked_service(&self, node_lower: &Text, check: &Check) -> Option<Text> {
        let service = self.state.catalog.service(node_lower, &check.service_id.to_lowercase())?;
        Some(service.name.to_lowercase())
    }

    fn service_names_on(&self, node_lower: &Text) -> BTreeSet<Text> {
        self.state
            .catalog
            .services_of(node_lower)
            .map(|(_, service)| service.name.to_lowercase())
            .collect()
    }

    /// Deregisters a service, a check or a node, if it exists, with everything that depends on it.
    pub(crate) fn deregister(&mut self, deregistration: &Deregistration) {
        let node = deregistration.node.to_lowercase();
        match &deregistration.target {
            DeregisterTarget::Service(id) => self.remove_service(&node, &id.to_lowercase()),
            DeregisterTarget::Check(id) => self.remove_check(&node, &id.to_lowercase()),
            DeregisterTarget::Node => self.remove_node(&node),
        }
    }

    fn remove_node(&mut self, node_lower: &Text) {
        if self.state.catalog.node(node_lower).is_none() {
            return;
        }
        let services: Vec<Text> =
            self.state.catalog.services_of(node_lower).map(|(id, _)| id.clone()).collect();
        for id in services {
            self.remove_service(node_lower, &id);
        }
        let checks: Vec<Text> = self
            .state
            .catalog
            .checks_of(node_lower)
            .map(|check| check.check_id.to_lowercase())
            .collect();
        for id in checks {
            self.remove_check(node_lower, &id);
        }
        self.destroy_sessions_of_node(node_lower);
        if self.state.coordinates.remove(node_lower) {
            self.touch_table(Table::Coordinates);
        }
        self.state.catalog.remove_node(node_lower);
        self.touch_table(Table::Nodes);
        self.record_change(ChangeKind::Node, node_lower);
        self.record_deletion();
    }

    fn remove_service(&mut self, node_lower: &Text, id_lower: &Text) {
        let Some(service) = self.state.catalog.service(node_lower, id_lower).cloned() else {
            return;
        };
        let checks: Vec<Text> = self
            .state
            .catalog
            .checks_of(node_lower)
            .filter(|check| check.service_id.to_lowercase() == *id_lower)
            .map(|check| check.check_id.to_lowercase())
            .collect();
        for id in checks {
            self.remove_check(node_lower, &id);
        }
        self.state.catalog.remove_service(node_lower, id_lower);
        self.touch_table(Table::Services);
        // The original updates this table's index even if the service had no checks.
        self.touch_table(Table::Checks);
        self.record_change(ChangeKind::Node, node_lower);
        self.record_change(ChangeKind::Instances, &service.name.to_lowercase());
        self.record_deletion();
    }

    fn remove_check(&mut self, node_lower: &Text, id_lower: &Text) {
        let Some(check) = self.state.catalog.check(node_lower, id_lower).cloned() else {
            return;
        };
        self.record_check_change(node_lower, &check);
        self.record_check_removal(node_lower, &check);
        self.state.catalog.remove_check(node_lower, id_lower);
        self.touch_table(Table::Checks);
        self.destroy_sessions_of_check(node_lower, id_lower);
    }
}

/// Returns the name of a check's node, which defaults to the registered node.
fn node_of<'a>(registration: &'a Registration, check: &'a Check) -> &'a Text {
    if check.node.is_empty() { &registration.node.name } else { &check.node }
}
