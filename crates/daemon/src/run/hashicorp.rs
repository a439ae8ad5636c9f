//! Connects this agent to HashiCorp's: the calls to their servers, and those of their agents.

use agent::SharedToken;
use config::Settings;
use gossip::Gossip;
use rpc::{Dialer, Pool, PoolConfig, ServerAddress};
use tls::Tls;
use tokio::runtime::Handle;

/// Returns the client for all requests to servers. It uses `pool` for those that gossip doesn't list as HashiCorp's.
pub(super) fn client(
    settings: &Settings,
    (pool, tls): (&Pool, &Tls),
    gossip: Vec<Gossip>,
    replication_token: SharedToken,
    workers: Handle,
) -> netrpc::Client {
    let is_hashicorp = move |server: &ServerAddress| {
        gossip.iter().any(|members| agent::servers::is_hashicorp(members, server))
    };
    let config = netrpc::ClientConfig {
        dialer: Dialer {
            tls: Some(tls.clone()),
            datacenter: settings.node.datacenter.clone(),
            timeout: PoolConfig::default().connect_timeout,
        },
        is_hashicorp: Box::new(is_hashicorp),
        default_policy: settings.acl.server.default_policy,
        token_ttl: settings.acl.server.ttl,
        replication_token: Box::new(move || replication_token.get()),
    };
    netrpc::Client::new(std::sync::Arc::new(pool.clone()), config, workers)
}
