//! The state that all handlers share.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use agent::Agent;
use model::Text;
use rpc::Cluster;
use tokio::sync::Semaphore;

use crate::config::Config;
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
    /// Limits the filters that run in the background.
    pub(crate) filter_permits: Arc<Semaphore>,
    /// Which of the parameters without effect have been logged.
    pub(crate) logged_parameters: [AtomicBool; HARMLESS_PARAMETERS],
}

impl Api {
    pub(crate) fn new(cluster: Cluster, agent: Agent, config: Config) -> Self {
        Self {
            cluster,
            agent,
            rng: Rng::new(config.seed),
            empty: Text::default(),
            filter_permits: Arc::new(Semaphore::new(1)),
            logged_parameters: Default::default(),
            config,
        }
    }
}
