//! Applying registrations and deregistrations.

use std::collections::BTreeSet;

use model::{
    CRITICAL, Check, DeregisterTarget, Deregistration, Error, Node, Registration, RegistrationMode,
    Service, Text,
};

use crate::apply::Applier;
use crate::changes::ChangeKind;
use crate::history::RowKey;
use crate::tables::Table;

impl Applier<'_> {
    /// Registers a node, and with it a service and checks, atomically.
    pub(crate) fn register(&mut self, registration: &Registration) -> Result<(), Error> {
        self.check_registration(registration)?;
        let node = registration.node.name.to_lowercase();
        let keeps_node = if registration.mode == RegistrationMode::KeepNode {
            self.state.catalog.node(&node).is_some()
        } else {
            registration.keeps_unchanged_node
                && self.state.catalog.has_equal_node(&registration.node)
        };
        if !keeps_node {
            self.write_node(&registration.node);
        }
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
        let Registration { node, service, checks, .. } = registration;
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

    pub(super) fn write_node(&mut self, node: &Node) {
        let key = node.name.to_lowercase();
        let before = self.state.catalog.node(&key).cloned();
        let node = Node {
            create_index: before.as_ref().map_or(self.index, |node| node.create_index),
            modify_index: self.index,
            ..node.clone()
        };
        let is_same = self.state.catalog.has_equal_node(&node);
        self.will_write(RowKey::Node(key.clone()));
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

    pub(super) fn write_service(&mut self, node_lower: &Text, service: &Service) {
        let id = service.id.to_lowercase();
        let before = self.state.catalog.service(node_lower, &id).cloned();
        let service = Service {
            create_index: before.as_ref().map_or(self.index, |service| service.create_index),
            modify_index: self.index,
            ..service.clone()
        };
        if self.keeps_service(node_lower, before.as_deref(), &service) {
            return;
        }
        let name = service.name.to_lowercase();
        self.will_write(RowKey::Service(node_lower.clone(), id));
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

    pub(super) fn write_check(&mut self, registration: &Registration, check: &Check) {
        let node = node_of(registration, check);
        self.store_check(node, check);
        if check.is_critical() || check.status.is_empty() {
            // Do this on every write of a critical check, not only when its status changes: a session may have been created in between.
            self.destroy_sessions_of_check(&node.to_lowercase(), &check.check_id.to_lowercase());
        }
    }

    /// Writes a check, without ending the sessions that are bound to it.
    pub(crate) fn store_check(&mut self, node: &Text, check: &Check) {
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
            if self.keeps_check(&node_lower, before, &check) {
                return;
            }
            // What the two versions have in common is recorded once, with the new one.
            if before.service_id != check.service_id || before.service_name != check.service_name {
                self.record_check_change(&node_lower, before);
            } else if before.status != check.status {
                self.record_change(ChangeKind::Status, &before.status);
            }
            if before.service_id.to_lowercase() != check.service_id.to_lowercase() {
                self.record_check_removal(&node_lower, before);
            }
        }
        self.record_check_change(&node_lower, &check);
        self.will_write(RowKey::Check(node_lower, id));
        self.state.catalog.insert_check(check);
        self.touch_table(Table::Checks);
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

    pub(super) fn remove_node(&mut self, node_lower: &Text) {
        if self.state.catalog.node(node_lower).is_none() {
            return;
        }
        let first_service = |applier: &Self| {
            applier.state.catalog.services_of(node_lower).next().map(|(id, _)| id.clone())
        };
        while let Some(id) = first_service(self) {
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
        self.will_write(RowKey::Node(node_lower.clone()));
        self.state.catalog.remove_node(node_lower);
        self.touch_table(Table::Nodes);
        self.record_change(ChangeKind::Node, node_lower);
        self.record_deletion();
    }

    pub(super) fn remove_service(&mut self, node_lower: &Text, id_lower: &Text) {
        let Some(service) = self.state.catalog.service(node_lower, id_lower).cloned() else {
            return;
        };
        let checks: Vec<Text> = self
            .state
            .catalog
            .checks_with_service_id(node_lower, id_lower)
            .map(|(id, _)| id.clone())
            .collect();
        for id in checks {
            self.remove_check(node_lower, &id);
        }
        self.will_write(RowKey::Service(node_lower.clone(), id_lower.clone()));
        self.state.catalog.remove_service(node_lower, id_lower);
        self.touch_table(Table::Services);
        // Consul 0.7.1 updates this table's index even if the service had no checks.
        self.touch_table(Table::Checks);
        self.record_change(ChangeKind::Node, node_lower);
        self.record_change(ChangeKind::Instances, &service.name.to_lowercase());
        self.record_deletion();
    }

    pub(super) fn remove_check(&mut self, node_lower: &Text, id_lower: &Text) {
        let Some(check) = self.state.catalog.check(node_lower, id_lower).cloned() else {
            return;
        };
        self.record_check_change(node_lower, &check);
        self.record_check_removal(node_lower, &check);
        self.will_write(RowKey::Check(node_lower.clone(), id_lower.clone()));
        self.state.catalog.remove_check(node_lower, id_lower);
        self.touch_table(Table::Checks);
        self.destroy_sessions_of_check(node_lower, id_lower);
    }
}

/// Returns the name of a check's node, which defaults to the registered node.
fn node_of<'a>(registration: &'a Registration, check: &'a Check) -> &'a Text {
    if check.node.is_empty() { &registration.node.name } else { &check.node }
}
