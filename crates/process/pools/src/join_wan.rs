//! Joins the WAN pool through `retry_join_wan`.

use std::collections::BTreeSet;

use agent::join::{self, Sources, SystemResolver};
use config::Settings;
use gossip::{Gossip, Status};
use model::member_tags::{MemberTags, ROLE, SERVER};

/// Why a server with addresses to join has no WAN pool.
pub const NO_WAN_PORT: &str =
    "its WAN port, which could not be opened; correct ports.serf_wan or serf_wan_bind, and restart";

/// Joins through all configured addresses until that succeeds, and again whenever no other datacenter is alive.
pub async fn retry_join(settings: &Settings, wan: Option<&Gossip>) -> ! {
    let pool = &settings.gossip.wan;
    let is_alone = || wan.is_none_or(|wan| live_datacenters(wan) == 1);
    if !pool.retry_join.is_empty() || !pool.providers.is_empty() {
        let providers: Vec<_> =
            pool.providers.iter().map(discovery::discover::Config::open).collect();
        let sources = Sources {
            addresses: &pool.retry_join,
            providers: &providers,
            port: settings.network.ports.serf_wan,
            resolver: &SystemResolver,
        };
        if let Some(wan) = wan {
            let join = |addresses| agent::join_through(wan, addresses);
            join::retry_join_wan(&sources, pool.retry.interval, join).await;
            super::join::rejoin_while(is_alone, &sources, pool.retry.interval, wan).await;
        } else if settings.server.enabled {
            tracing::error!("Join -wan failed: this server has no access to {NO_WAN_PORT}");
        } else {
            tracing::warn!(
                "ignoring start_join_wan and retry_join_wan: only servers join the WAN pool"
            );
        }
    }
    std::future::pending().await
}

/// Counts this server's datacenter and the others that have an alive server.
pub fn live_datacenters(wan: &Gossip) -> usize {
    let local = wan.local();
    let servers = wan.members_tagged(ROLE, SERVER);
    let alive = servers.iter().filter(|server| server.status == Status::Alive).chain([&local]);
    alive
        .filter_map(|server| MemberTags::parse(&server.tags).datacenter)
        .collect::<BTreeSet<_>>()
        .len()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use agent::join::JoinAddress;

    use super::*;
    use crate::BoundPool;
    use config::{Host, decode, settings::validate};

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
        let lan = BoundPool::lan(&settings, tags.into(), Duration::ZERO).unwrap();
        let wan = BoundPool::wan(&settings, &lan).unwrap().unwrap();
        (settings, wan.start(None).await.unwrap())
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
            never = retry_join(&settings, Some(&one)) => match never {},
        }
        assert_eq!((live_datacenters(&one), ATTEMPTS.load(Ordering::Relaxed)), (2, 4));
    }
}
