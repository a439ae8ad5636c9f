//! The tokens with which services and checks are registered. Without servers, they may still read and change these.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::{Resource, Text};

use super::LocalState;
use super::state::{Item, State};

/// What a token must be allowed to write, in order to change a registration.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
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

/// The token with which a service or a check is registered.
#[derive(Clone)]
pub struct Registrant {
    pub(crate) token: Text,
    pub(crate) subject: Subject,
}

/// Omits the token.
impl fmt::Debug for Registrant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Registrant").field("subject", &self.subject).finish_non_exhaustive()
    }
}

impl State {
    fn registrant_of_service(&self, key: &Text) -> Option<Registrant> {
        let name = &self.services.get(key).filter(|it| it.is_listed())?.service.name;
        let token = self.own_token(&Item::Service(key.clone()));
        Some(Registrant { token, subject: Subject::Service(name.clone()) })
    }

    fn registrant_of_check(&self, key: &Text) -> Option<Registrant> {
        let service = &self.checks.get(key)?.check.service_id;
        let subject = if service.is_empty() {
            Subject::Node
        } else {
            Subject::Service(self.services.get(&service.to_lowercase())?.service.name.clone())
        };
        Some(Registrant { token: self.token_of_check(key), subject })
    }
}

impl LocalState {
    /// Returns who has registered the service with this id.
    pub fn registrant_of_service(&self, id: &Text) -> Option<Registrant> {
        self.shared.state().registrant_of_service(&id.to_lowercase())
    }

    /// Returns who has registered the services with exactly this name.
    pub fn registrants_of_name(&self, name: &Text) -> Vec<Registrant> {
        let state = self.shared.state();
        let named = state.services.iter().filter(|(_, it)| it.service.name == *name);
        named.filter_map(|(key, _)| state.registrant_of_service(key)).collect()
    }

    /// Returns who has registered the check with this id.
    pub fn registrant_of_check(&self, id: &Text) -> Option<Registrant> {
        let key = self.check_id(id.clone()).to_lowercase();
        self.shared.state().registrant_of_check(&key)
    }

    /// Returns what each token has registered.
    pub(crate) fn registrants(&self) -> BTreeMap<Text, BTreeSet<Subject>> {
        let state = self.shared.state();
        let services = state.services.keys().filter_map(|it| state.registrant_of_service(it));
        let checks = state.checks.keys().filter_map(|it| state.registrant_of_check(it));
        let mut all = BTreeMap::<_, BTreeSet<_>>::new();
        for Registrant { token, subject } in services.chain(checks) {
            all.entry(token).or_default().insert(subject);
        }
        all
    }

    /// Returns the number of services and checks.
    pub(crate) fn registration_count(&self) -> usize {
        let state = self.shared.state();
        state.services.len() + state.checks.len()
    }

    /// Waits until the registrations, the agent's tokens or the servers may have changed. Only one task may do so.
    pub(crate) async fn registrants_changed(&self) {
        self.shared.registrants_changed.notified().await;
    }
}
