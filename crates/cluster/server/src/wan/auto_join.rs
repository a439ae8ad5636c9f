//! Joins the WAN pool through the other servers of this datacenter.
//!
//! A server that is part of a WAN pool advertises its address there in a tag of the LAN pool.

use std::net::SocketAddr;
use std::time::Duration;

use gossip::{Gossip, Status};
use tokio::time::sleep;

use super::CHECK_INTERVAL;
use crate::directory::{is_agent_of, server_members, update_tags};
use crate::local::LocalServer;

/// The LAN tag with a server's WAN gossip address.
const WAN_ADDRESS: &str = "_wan";

/// The longest delay between two attempts to join.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(8);

/// Advertises this server's WAN address while it knows another member there.
pub(super) async fn advertise(local: &LocalServer, lan: &Gossip, wan: &Gossip) {
    loop {
        scheduler::grid::sleep(CHECK_INTERVAL).await;
        let (member, stats) = (wan.local(), wan.stats());
        let has_others = stats.members > stats.left + 1;
        let is_wanted = member.status == Status::Alive && has_others;
        let address = is_wanted.then(|| member.address.to_string());
        if let Err(error) = update_tags(local, lan, [(WAN_ADDRESS, address)]) {
            tracing::error!(
                "cannot advertise the WAN address: {error}; run `consul join -wan` on every server"
            );
            return;
        }
    }
}

/// Joins the advertised servers that are missing from this server's WAN pool.
pub(super) async fn run(local: &LocalServer, lan: &Gossip, wan: &Gossip) {
    let mut delay = CHECK_INTERVAL;
    let mut has_warned = false;
    loop {
        sleep(delay).await;
        let missing = missing_servers(&local.config.datacenter, lan, wan);
        // A join would undo a leave.
        if missing.is_empty() || wan.local().status != Status::Alive {
            (delay, has_warned) = (CHECK_INTERVAL, false);
            continue;
        }
        let report = wan.join(&missing, false).await;
        if let Some((address, reason)) = report.failures.first()
            && !std::mem::replace(&mut has_warned, true)
        {
            tracing::warn!(
                "cannot join the WAN pool through {address}, a server of this datacenter: {reason}; retrying. \
                 Servers must reach each other's WAN address over TCP and UDP"
            );
        }
        delay = (delay * 2).min(RETRY_DELAY_MAX);
    }
}

fn missing_servers(datacenter: &str, lan: &Gossip, wan: &Gossip) -> Vec<SocketAddr> {
    let servers = server_members(lan);
    let alive = servers
        .iter()
        .filter(|server| server.status == Status::Alive && is_agent_of(server, datacenter));
    let missing = alive.filter_map(|server| {
        let address = server.tags.get(WAN_ADDRESS)?.parse().ok()?;
        let known = wan.member(&format!("{}.{datacenter}", server.name));
        known
            .is_none_or(|known| matches!(known.status, Status::Failed | Status::Left))
            .then_some(address)
    });
    missing.collect()
}
