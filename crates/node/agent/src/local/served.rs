//! What this agent knows better than an old answer of the servers: whether its own instances may be served.

use model::{Service, Text};

use super::LocalState;

impl LocalState {
    /// Whether an instance of this node is still registered at the same address and port, has the tag, and is healthy.
    ///
    /// It is unhealthy if one of its checks or of the node's is critical, or with `only_passing` not passing. A check that was
    /// resumed after a crash counts from its first result.
    pub fn serves(&self, instance: &Service, tag: Option<&Text>, only_passing: bool) -> bool {
        let (state, key) = (self.shared.state(), instance.id.to_lowercase());
        let Some(service) = state.services.get(&key).map(|it| &it.service) else { return false };
        let has_tag = |tag: &Text| {
            // With an override, the catalog may have tags of which the agent hasn't heard.
            service.enable_tag_override
                || service.tags.iter().flatten().any(|it| it.to_lowercase() == tag.to_lowercase())
        };
        let fails = |key: &Text| {
            let check =
                state.checks.get(key).filter(|_| !state.is_status_unknown(key)).map(|it| &it.check);
            check.is_some_and(|it| it.is_critical() || (only_passing && !it.is_passing()))
        };
        let checks = [state.keys_of_checks(&Text::default()), state.keys_of_checks(&key)];
        service.name.to_lowercase() == instance.name.to_lowercase()
            && (&service.address, service.port) == (&instance.address, instance.port)
            && tag.is_none_or(has_tag)
            && !checks.iter().flatten().any(fails)
    }
}
