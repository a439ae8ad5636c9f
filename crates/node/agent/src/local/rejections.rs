//! The registrations that the servers have rejected, which the agent otherwise only logs.

use model::{Access, Error, Resource, Text};

use super::LocalState;
use super::state::{Item, State};

/// A part of the local state that the servers have not accepted into the catalog.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rejection {
    /// What was registered, such as `service web`.
    pub subject: String,
    /// The servers' last response.
    pub error: Error,
}

impl State {
    /// Records the final result of an item's update in the catalog.
    pub(super) fn record_result(&mut self, item: &Item, error: Option<&Error>) {
        // The rejected removal of a service is kept for the report to its requester.
        let is_removal = matches!(item, Item::Service(_)) && self.removals.contains_key(item);
        match error.filter(|_| is_removal || self.describe(item).is_some()) {
            Some(error) => self.rejections.insert(item.clone(), error.clone()),
            None => self.rejections.remove(item),
        };
    }

    /// Returns the name of a registered item, and the resource that protects it.
    fn describe(&self, item: &Item) -> Option<(String, Resource, &Text)> {
        let node = &self.node.name;
        Some(match item {
            Item::Node => (format!("node {node}"), Resource::Node, node),
            Item::Service(key) => {
                let service = &self.services.get(key)?.service;
                (format!("service {}", service.id), Resource::Service, &service.name)
            }
            Item::Check(key) => {
                let check = &self.checks.get(key)?.check;
                let subject = format!("check {}", check.check_id);
                if check.service_id.is_empty() {
                    (subject, Resource::Node, node)
                } else {
                    (subject, Resource::Service, &check.service_name)
                }
            }
        })
    }
}

impl LocalState {
    /// Returns the rejected registrations that the authorization may read.
    pub fn rejections(&self) -> Vec<Rejection> {
        let state = self.shared.state();
        let visible = state.rejections.iter().filter_map(|(item, error)| {
            let (subject, resource, name) = state.describe(item)?;
            let is_visible = self.authorization.allows(resource, name, Access::Read);
            is_visible.then(|| Rejection { subject, error: error.clone() })
        });
        visible.collect()
    }
}
