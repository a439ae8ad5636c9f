//! Joins the LAN pool through `retry_join` and cloud discovery.

use std::time::Duration;

use agent::join::{self, RetriesExhausted, Sources, SystemResolver};
use config::Settings;
use discovery::discover::Discover;
use gossip::Gossip;

/// The interval between join attempts while startup waits for other members.
const STARTUP_JOIN_INTERVAL: Duration = Duration::from_secs(2);

/// Joins through `retry_join` and cloud discovery. Completes only if the retries are exhausted.
pub async fn retry_join(settings: &Settings, gossip: &Gossip) -> RetriesExhausted {
    let providers = providers(settings);
    if !settings.gossip.lan.retry_join.is_empty() || !providers.is_empty() {
        let sources = Sources {
            addresses: &settings.gossip.lan.retry_join,
            providers: &providers,
            port: settings.network.ports.serf_lan,
            resolver: &SystemResolver,
        };
        let join = |addresses| agent::join_through(gossip, addresses);
        if let Err(exhausted) = join::retry_join(&sources, settings.gossip.lan.retry, join).await {
            return exhausted;
        }
        let is_alone = || gossip.members_count() == 1;
        rejoin_while(is_alone, &sources, settings.gossip.lan.retry.interval, gossip).await;
    }
    std::future::pending().await
}

/// Returns the addresses that the configured join targets have now.
pub async fn targets(settings: &Settings) -> Vec<std::net::SocketAddr> {
    let sources = Sources {
        addresses: &settings.gossip.lan.retry_join,
        providers: &providers(settings),
        port: settings.network.ports.serf_lan,
        resolver: &SystemResolver,
    };
    let mut found = Vec::new();
    let collect = |addresses| {
        found = addresses;
        std::future::ready(Ok::<_, !>(1))
    };
    if let Err(error) = join::join_once(&sources, collect).await {
        tracing::debug!("no join target was found: {error}");
    }
    found
}

/// Keeps trying all configured join targets, while startup waits for other members.
pub async fn until_dropped(settings: &Settings, gossip: &Gossip) -> ! {
    let sources = Sources {
        addresses: &settings.gossip.lan.retry_join,
        providers: &providers(settings),
        port: settings.network.ports.serf_lan,
        resolver: &SystemResolver,
    };
    loop {
        let join = |addresses| agent::join_through(gossip, addresses);
        if let Err(error) = join::join_once(&sources, join).await {
            tracing::debug!("cannot join the cluster yet: {error}");
        }
        tokio::time::sleep(STARTUP_JOIN_INTERVAL).await;
    }
}

fn providers(settings: &Settings) -> Vec<Box<dyn Discover>> {
    let discovery = settings.gossip.discovery.iter().chain(&settings.gossip.lan.providers);
    discovery.map(discovery::discover::Config::open).collect()
}

/// Retries the join whenever this agent is alone.
///
/// If all agents share one join list, an agent whose network comes up late reaches only itself. That counts as a
/// successful join, as in Consul 0.7.1, and would leave a site partitioned after a power cut.
pub(crate) async fn rejoin_while(
    is_alone: impl Fn() -> bool,
    sources: &Sources<'_>,
    interval: Duration,
    gossip: &Gossip,
) {
    loop {
        tokio::time::sleep(interval).await;
        if is_alone() {
            let join = |addresses| agent::join_through(gossip, addresses);
            if let Err(error) = join::join_once(sources, join).await {
                tracing::debug!("cannot join the cluster yet: {error}");
            }
        }
    }
}
