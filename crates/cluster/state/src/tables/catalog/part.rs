//! Restores of single rows and of parts of the catalog.

use model::{Check, Node, Registration, RestoreMode, Service, Text};

use super::Catalog;
use crate::apply::Applier;
use crate::restore::deletes_missing;

impl Catalog {
    /// Takes a node from another catalog, without its services and checks. [`Self::update_instances`] must follow.
    pub(crate) fn copy_node(&mut self, source: &Self, node_lower: &Text) {
        if let Some(node) = source.node(node_lower) {
            self.insert_node(Node::clone(node));
        }
    }

    /// Takes a service from another catalog, without its checks. Its node must exist.
    pub(crate) fn copy_service(&mut self, source: &Self, node_lower: &Text, id_lower: &Text) {
        if let Some(service) = source.service(node_lower, id_lower) {
            self.insert_service(node_lower, Service::clone(service));
        }
    }

    /// Takes a check and its service from another catalog, or removes the check if that has none. Its node must exist.
    pub(crate) fn copy_check(&mut self, source: &Self, node_lower: &Text, id_lower: &Text) {
        let Some(check) = source.check(node_lower, id_lower) else {
            self.remove_check(node_lower, id_lower);
            return;
        };
        self.copy_service(source, node_lower, &check.service_id.to_lowercase());
        self.insert_check(Check::clone(check));
    }
}

impl Applier<'_> {
    /// Registers the nodes, services and checks of a snapshot. With [`RestoreMode::Replace`], deregisters the others.
    pub(crate) fn restore_catalog(&mut self, loaded: &Catalog, mode: RestoreMode) {
        if deletes_missing(mode) {
            self.remove_missing_rows(loaded);
        }
        self.write_changed_rows(loaded);
        self.state.catalog.update_instances();
    }

    fn write_changed_rows(&mut self, loaded: &Catalog) {
        for node in loaded.nodes() {
            if !self.state.catalog.has_equal_node(node) {
                self.write_node(node);
            }
        }
        for (node, service) in loaded.services() {
            let before = self.state.catalog.service(node, &service.id.to_lowercase());
            let is_same = before.is_some_and(|before| {
                let as_before = Service {
                    create_index: before.create_index,
                    modify_index: before.modify_index,
                    ..(**service).clone()
                };
                as_before == **before
            });
            if !is_same {
                self.write_service(node, service);
            }
        }
        // Every loaded check contains its node's name, so the registration can be empty.
        let empty = Registration::default();
        for check in loaded.checks() {
            let before = (self.state.catalog)
                .check(&check.node.to_lowercase(), &check.check_id.to_lowercase());
            let is_same = before.is_some_and(|before| {
                let as_before = Check {
                    create_index: before.create_index,
                    modify_index: before.modify_index,
                    ..(**check).clone()
                };
                as_before == **before
            });
            if !is_same {
                self.write_check(&empty, check);
            }
        }
    }

    fn remove_missing_rows(&mut self, loaded: &Catalog) {
        let nodes: Vec<Text> =
            (self.state.catalog.nodes()).map(|node| node.name.to_lowercase()).collect();
        for node in nodes {
            if loaded.node(&node).is_none() {
                self.remove_node(&node);
                continue;
            }
            let services: Vec<Text> = (self.state.catalog.services_of(&node))
                .filter(|(id, _)| loaded.service(&node, id).is_none())
                .map(|(id, _)| id.clone())
                .collect();
            for id in services {
                self.remove_service(&node, &id);
            }
            let checks: Vec<Text> = (self.state.catalog.checks_of(&node))
                .map(|check| check.check_id.to_lowercase())
                .filter(|id| loaded.check(&node, id).is_none())
                .collect();
            for id in checks {
                self.remove_check(&node, &id);
            }
        }
    }
}
