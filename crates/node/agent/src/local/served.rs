//! What this agent knows better than an old answer of the servers: its own services, and the results of its checks.

use model::{Check, Service, Text};

use super::LocalState;

impl LocalState {
    /// Returns the service with this id, whatever the rules of the caller are.
    pub fn own_service(&self, id: &Text) -> Option<Service> {
        let state = self.shared.state();
        state.services.get(&id.to_lowercase()).map(|local| Service::clone(&local.service))
    }

    /// Returns the checks of the service with this id, or of the node for an empty one.
    ///
    /// A check that was resumed after a crash counts from its first result.
    pub fn own_checks(&self, service_id: &Text) -> Vec<Check> {
        let state = self.shared.state();
        let keys = state.keys_of_checks(&service_id.to_lowercase());
        let known = keys.iter().filter(|key| !state.is_status_unknown(key));
        known
            .filter_map(|key| state.checks.get(key))
            .map(|local| Check::clone(&local.check))
            .collect()
    }
}
