//! The state that all handlers share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use agent::Agent;
use agent::acl::ServerAcls;
use http_server::Response;
use model::Text;
use rpc::{Cluster, Selector};

use crate::config::Config;
use crate::error::bad_request;
use crate::rng::Rng;

/// The number of query parameters that are accepted and have no effect.
pub(crate) const HARMLESS_PARAMETERS: usize = 4;

/// What a handler needs besides its request.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) cluster: Cluster,
    pub(crate) agent: Agent,
    pub(crate) config: Config,
    pub(crate) rng: Rng,
    /// A shared empty text, so that requests without `?dc` need no allocation.
    pub(crate) empty: Text,
    /// Compiles and evaluates filters.
    pub(crate) selector: Arc<Selector<Response>>,
    /// Which of the parameters without effect have been logged.
    pub(crate) logged_parameters: [AtomicBool; HARMLESS_PARAMETERS],
}

impl Api {
    pub(crate) fn new(cluster: Cluster, agent: Agent, config: Config) -> Self {
        let needs_quotes = true;
        Self {
            cluster,
            agent,
            rng: Rng::new(config.seed),
            empty: Text::default(),
            selector: Selector::new(needs_quotes, |error| bad_request(error.to_string())),
            logged_parameters: Default::default(),
            config,
        }
    }
}

impl Api {
    /// Whether access control is on, by this agent's settings or by those of the servers that it follows.
    pub(crate) fn has_acls(&self) -> bool {
        !self.config.acl_datacenter.is_empty()
            || self.agent.acl().followed() > Some(ServerAcls::Disabled)
    }

    /// Whether the rules for nodes, sessions and agents apply.
    pub(crate) fn enforces_version_8(&self) -> bool {
        self.agent.settings().acl_enforce_version_8
            || self.agent.acl().followed() == Some(ServerAcls::Enforced)
    }
}
