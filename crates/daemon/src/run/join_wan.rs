//! Joins the WAN pool through `start_join_wan` and `retry_join_wan`.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use agent::join::{self, JoinAddress, RetriesExhausted, Sources, SystemResolver};
use gossip::{Gossip, Status};

use super::say;
use crate::config::Settings;

/// Joins the servers in `start_join_wan` once.
///
/// # Errors
/// If none of them could be reached, or this agent is no server.
pub(super) async fn start_join(settings: &Settings, wan: Option<&Gossip>) -> Result<(), String> {
    let sources = sources(settings, &settings.gossip.wan.start_join);
    if !sources.addresses.is_empty() {
        say("==> Joining -wan cluster...");
        let reached = join::join_once(&sources, |addresses| join_through(wan, addresses)).await?;
        say(&format!("    Join -wan completed. Synced with {reached} initial agents"));
    }
    Ok(())
}

/// Joins through `retry_join_wan`, and again whenever no other datacenter is alive. Completes only
/// if the retries of the first join are exhausted.
pub(super) async fn retry_join(settings: &Settings, wan: Option<&Gossip>) -> RetriesExhausted {
    let pool = &settings.gossip.wan;
    if !pool.retry_join.is_empty() || !pool.providers.is_empty() {
        let providers: Vec<_> = pool.providers.iter().map(agent::discover::Config::open).collect();
        let sources = Sources { providers: &providers, ..sources(settings, &pool.retry_join) };
        let join = |addresses| join_through(wan, addresses);
        if let Err(exhausted) = join::retry_join_wan(&sources, pool.retry, join).await {
            return exhausted;
        }
        if let Some(wan) = wan {
            let is_alone = || live_datacenters(wan) == 1;
            super::join::rejoin_while(is_alone, &sources, pool.retry.interval, wan).await;
        }
    }
    std::future::pending().await
}

/// Counts this server's datacenter and the others that have an alive server.
pub(super) fn live_datacenters(wan: &Gossip) -> usize {
    let (local, servers) = (wan.local(), wan.members_tagged("role", "consul"));
    let alive = servers.iter().filter(|server| server.status == Status::Alive).chain([&local]);
    alive.filter_map(|server| server.tags.get("dc")).collect::<BTreeSet<_>>().len()
}

fn sources<'a>(settings: &Settings, addresses: &'a [JoinAddress]) -> Sources<'a> {
    Sources {
        addresses,
        providers: &[],
        port: settings.network.ports.serf_wan,
        resolver: &SystemResolver,
    }
}

async fn join_through(wan: Option<&Gossip>, addresses: Vec<SocketAddr>) -> Result<usize, String> {
    // A server with addresses to join does not start without the pool.
    let wan = wan.ok_or(join::WAN_NEEDS_SERVER)?;
    agent::join_through(wan, addresses).await.map_err(|error| error.to_string())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::config::{Host, decode, settings::validate};
    use crate::run::pools::BoundPool;

    /// Starts the WAN pool of a server on a free port.
    async fn start(datacenter: &str) -> (Settings, Gossip) {
        let host = Host { name: "host".to_owned(), ..Host::default() };
        let mut settings = validate(&decode(b"{}").unwrap(), true, &host).unwrap();
        settings.node.datacenter = datacenter.to_owned();
        settings.gossip.lan.bind.set_port(0);
        settings.gossip.wan.bind.set_port(0);
        settings.gossip.wan.advertise.set_port(0);
        settings.gossip.wan.retry.interval = Duration::from_millis(5);
        let tags = [("role", "consul"), ("dc", datacenter)]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let lan = BoundPool::lan(&settings, tags.into()).await.unwrap();
        let wan = BoundPool::wan(&settings, &lan).await.unwrap().unwrap();
        (settings, wan.start().await.unwrap())
    }

    #[tokio::test]
    async fn retries_go_on_after_the_server_has_reached_only_itself() {
        use std::sync::atomic::{AtomicUsize, Ordering};
        static ATTEMPTS: AtomicUsize = AtomicUsize::new(0);

        let ((mut settings, one), (_, other)) = (start("dc1").await, start("dc2").await);
        other.set_join_filter(|_, _| match ATTEMPTS.fetch_add(1, Ordering::Relaxed) {
            0..3 => Err("not yet".to_owned()),
            _ => Ok(()),
        });
        let address =
            |pool: &Gossip| JoinAddress::parse(&pool.local().address.to_string(), 0).unwrap();
        settings.gossip.wan.retry_join = vec![address(&one), address(&other)];
        settings.gossip.wan.retry.retries_max = Some(1);
        let mut events = one.subscribe();
        tokio::select! {
            biased;
            joined = tokio::time::timeout(Duration::from_secs(60), events.next()) => assert!(joined.is_ok()),
            error = retry_join(&settings, Some(&one)) => panic!("{error}"),
        }
        assert_eq!((live_datacenters(&one), ATTEMPTS.load(Ordering::Relaxed)), (2, 4));
    }
}
