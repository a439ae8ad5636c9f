//! `?cached` for the catalog. Agents keep no cache of responses, but the replica of a server serves the same purpose.

use agent::Role;
use model::BehaviorChange;
use rpc::Consistency;

use crate::call::Call;

impl Call<'_> {
    /// Lets any server answer a read with `?cached` that names no consistency mode.
    pub(super) fn with_cached(&self, consistency: Consistency) -> Consistency {
        let is_relaxed = consistency == Consistency::Default
            && self.api.config.behavior.has(BehaviorChange::Parameters)
            && self.is_cached();
        if is_relaxed { Consistency::Stale } else { consistency }
    }

    /// The value of `X-Cache`: whether the read goes to the agent's own replica.
    pub(super) fn cache_status(&self, consistency: Consistency) -> Option<&'static str> {
        let agent = &self.api.agent;
        self.is_cached().then(|| {
            let is_local = consistency == Consistency::Stale
                && agent.identity().role != Role::Client
                && self.datacenter_name() == agent.datacenter();
            if is_local { "HIT" } else { "MISS" }
        })
    }

    fn is_cached(&self) -> bool {
        let path = self.request.path();
        self.query.has("cached")
            && (path.starts_with(b"/v1/catalog/") || path.starts_with(b"/v1/health/"))
    }
}
