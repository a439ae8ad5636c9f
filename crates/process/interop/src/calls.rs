//! Connects this agent to HashiCorp's: the calls to their servers, and those of their agents.

use std::net::IpAddr;
use std::sync::Arc;

use agent::SharedToken;
use agent::callers::Callers;
use config::Settings;
use gossip::Gossip;
use model::Text;
use model::takeover::Phase;
use rpc::{Dialer, HashicorpHandler, Pool, PoolConfig, ServerAddress};
use server::Server;
use tls::Tls;
use tokio::runtime::Handle;

/// Returns the handler for the connections of HashiCorp's agents to this server.
pub fn handler(
    settings: &Settings,
    limits: &api::Config,
    tls: &Tls,
    server: &Server,
    callers: Callers,
    is_guarded: netrpc::IsHeld,
) -> HashicorpHandler {
    let known = callers.clone();
    let own = Text::from(settings.node.datacenter.as_str());
    let gate = server.gate();
    let is_held = Arc::new(move || gate.phase() == Phase::Awaiting || is_guarded());
    let gate = server.gate();
    let agents = callers.clone();
    let here = own.clone();
    let on_answer = Arc::new(move |address: IpAddr| {
        gate.note_answer(&|| {
            agents.datacenter_of(address, &here).is_none_or(|datacenter| datacenter == here)
        });
    });
    let config = netrpc::inbound::Config {
        datacenter: own.clone(),
        acl_datacenter: settings.acl.server.datacenter.as_str().into(),
        wait_default: limits.wait_default,
        wait_max: limits.wait_max,
        auto_encrypt: settings.identity.allows_auto_encrypt.then(|| tls.clone()),
        is_held,
        on_answer,
        release_of: Arc::new(move |address| {
            if callers.is_before_1_0(address) {
                netrpc::HashicorpRelease::Before1_0
            } else {
                netrpc::HashicorpRelease::Since1_0
            }
        }),
        datacenter_of: Arc::new(move |address| known.datacenter_of(address, &own)),
    };
    netrpc::handler(server.cluster(), config)
}

/// Returns the client for all requests to servers. It uses `pool` for those that gossip doesn't list as HashiCorp's.
pub fn client(
    settings: &Settings,
    pool: &Pool,
    tls: &Tls,
    gossip: Vec<Gossip>,
    replication_token: SharedToken,
    workers: Handle,
) -> netrpc::Client {
    let is_hashicorp = move |server: &ServerAddress| {
        gossip.iter().any(|members| agent::servers::is_hashicorp(members, server))
    };
    let config = netrpc::ClientConfig {
        dialer: Dialer {
            source: source_address(settings),
            tls: Some(tls.clone()),
            datacenter: settings.node.datacenter.clone(),
            timeout: PoolConfig::default().connect_timeout,
        },
        is_hashicorp: Box::new(is_hashicorp),
        default_policy: settings.acl.server.default_policy,
        token_ttl: settings.acl.server.ttl,
        replication_token: Box::new(move || replication_token.get()),
    };
    netrpc::Client::new(Arc::new(pool.clone()), config, workers)
}

/// Returns the address from which a client agent calls its servers, as HashiCorp's does: a `bind_addr` that is no wildcard.
pub fn source_address(settings: &Settings) -> Option<IpAddr> {
    Some(settings.network.bind_addr)
        .filter(|address| !address.is_unspecified() && !settings.server.enabled)
}
