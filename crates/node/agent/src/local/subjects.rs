//! What the rules of a token must allow for a registration, and which tokens the registrations have.

use std::collections::BTreeSet;

use model::{Resource, Text};

use super::LocalState;
use super::state::Item;

/// What a token must be allowed to write, in order to change a registration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Subject {
    /// This node, for its own checks.
    Node,
    /// The service of this name, for its instances and their checks.
    Service(Text),
}

impl Subject {
    /// Returns the kind and the name of its ACL rule on this node.
    pub(crate) fn resource<'a>(&'a self, node: &'a Text) -> (Resource, &'a Text) {
        match self {
            Self::Node => (Resource::Node, node),
            Self::Service(name) => (Resource::Service, name),
        }
    }
}

impl LocalState {
    /// Returns the subject of the service with this id.
    pub fn subject_of_service(&self, id: &Text) -> Option<Subject> {
        let state = self.shared.state();
        Some(Subject::Service(state.services.get(&id.to_lowercase())?.service.name.clone()))
    }

    /// Returns the subject of the check with this id.
    pub fn subject_of_check(&self, id: &Text) -> Option<Subject> {
        let key = self.check_id(id.clone()).to_lowercase();
        let service = self.shared.state().checks.get(&key)?.check.service_id.clone();
        if service.is_empty() { Some(Subject::Node) } else { self.subject_of_service(&service) }
    }

    /// Returns the tokens with which the services and checks are registered.
    pub fn tokens(&self) -> BTreeSet<Text> {
        let state = self.shared.state();
        let services = state.services.iter().filter(|(_, service)| service.is_listed());
        let of_services = services.map(|(key, _)| state.own_token(&Item::Service(key.clone())));
        of_services.chain(state.checks.keys().map(|key| state.token_of_check(key))).collect()
    }

    /// Returns the number of services and checks.
    pub(crate) fn registration_count(&self) -> usize {
        let state = self.shared.state();
        state.services.len() + state.checks.len()
    }

    /// Waits until the registrations, the agent's tokens or the servers may have changed. Only one task may do so.
    pub(crate) async fn registrations_changed(&self) {
        self.shared.registrations_changed.notified().await;
    }
}
