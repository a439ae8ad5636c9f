//! Collects what gossip has noticed about joins and names, as far as it still holds.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use agent::join::{self, JoinAddress, SystemResolver};
use config::Settings;
use doctor::facts::{FailedJoin, NameConflict, Pools};
use futures::FutureExt as _;
use futures::future::{OptionFuture, join_all};
use gossip::{Gossip, Status};
use pools::join_wan::NO_WAN_PORT;
use tokio::net::TcpStream;

use super::timeout::{TIMEOUT, bounded, on_thread};

/// An agent whose name is taken claims it again at least every 80 s.
const CONFLICT_AGE_MAX: Duration = Duration::from_secs(5 * 60);

/// The most host names that are resolved for each pool.
const NAMES_MAX: usize = 16;

/// The settings that decide whom an agent joins, and how it is reached.
pub(super) struct PoolSettings {
    lan_targets: Vec<JoinAddress>,
    /// `None` on client agents, and without addresses to join. A failed `consul join -wan` is not repeated, so it says nothing about now.
    wan_targets: Option<Vec<JoinAddress>>,
    unadvertised_bind: Option<SocketAddr>,
}

impl PoolSettings {
    pub(super) fn new(settings: &Settings) -> Self {
        let lan = &settings.gossip.lan;
        let wan = &settings.gossip.wan;
        let wan_targets = wan.retry_join.clone();
        let joins_wan =
            settings.server.enabled && !(wan_targets.is_empty() && wan.providers.is_empty());
        let is_advertised = lan.bind.port() == lan.advertise.port()
            && (lan.bind.ip().is_unspecified() || lan.bind.ip() == lan.advertise.ip());
        Self {
            lan_targets: lan.retry_join.clone(),
            wan_targets: joins_wan.then_some(wan_targets),
            unadvertised_bind: (!is_advertised).then_some(lan.bind),
        }
    }
}

pub(super) async fn collect(settings: &PoolSettings, lan: &Gossip, wan: Option<&Gossip>) -> Pools {
    let closed_port = (wan.is_none() && settings.wan_targets.is_some()).then(|| FailedJoin {
        reason: NO_WAN_PORT.to_owned(),
        age: 0,
        is_partial: false,
    });
    let wan = wan.zip(settings.wan_targets.as_deref());
    let (lan_joins, wan_joins, name_conflicts) = tokio::join!(
        failed_joins(lan, &settings.lan_targets).boxed(),
        OptionFuture::from(wan.map(|(pool, targets)| failed_joins(pool, targets).boxed())),
        name_conflicts(lan).boxed(),
    );
    Pools {
        lan_joins,
        wan_joins: wan_joins.unwrap_or_else(|| Vec::from_iter(closed_port)),
        name_conflicts,
        unadvertised_bind: settings.unadvertised_bind.map(|address| address.to_string()),
    }
}

/// Returns the failures of the last join, and the host names that don't resolve.
async fn failed_joins(pool: &Gossip, targets: &[JoinAddress]) -> Vec<FailedJoin> {
    let mut failed = Vec::new();
    let last = pool.last_join();
    let is_partial = last.as_ref().is_some_and(|(_, report)| report.reached > 0);
    if let Some((ended, report)) = last.filter(|(_, report)| !report.failures.is_empty()) {
        // Such a member may have joined this one since.
        let alive = alive_members(pool).await;
        let missing = report.failures.iter().filter(|(address, _)| !alive.contains_key(address));
        failed.extend(missing.map(|(address, error)| FailedJoin {
            reason: format!("{address}: {error}"),
            age: ended.elapsed().as_secs(),
            is_partial,
        }));
    }
    let names = targets.iter().filter(|target| matches!(target.host, join::JoinHost::Name(_)));
    let lookups: Vec<_> =
        names.take(NAMES_MAX).map(|target| lookup_error(target).boxed()).collect();
    let errors = join_all(lookups).await.into_iter().flatten();
    failed.extend(errors.map(|reason| FailedJoin { reason, age: 0, is_partial }));
    failed
}

async fn lookup_error(target: &JoinAddress) -> Option<String> {
    let lookup = join::resolve(std::slice::from_ref(target), &SystemResolver);
    match tokio::time::timeout(TIMEOUT, lookup).await {
        Ok((_, mut errors)) => errors.pop(),
        Err(_) => Some(format!("{target}: the name was not resolved within {TIMEOUT:?}")),
    }
}

/// Returns the recent conflicts whose agents both run. After a restart at a new address, only one does.
async fn name_conflicts(pool: &Gossip) -> Vec<NameConflict> {
    let mut conflicts = pool.name_conflicts();
    conflicts.retain(|conflict| conflict.noticed.elapsed() < CONFLICT_AGE_MAX);
    if conflicts.is_empty() {
        return Vec::new();
    }
    let alive = alive_members(pool).await;
    // The claimant may have been renamed, or another agent may have its address.
    conflicts
        .retain(|conflict| alive.get(&conflict.claimant).is_none_or(|name| *name == conflict.name));
    let confirmed: Vec<_> =
        conflicts.into_iter().map(|conflict| confirm(pool, conflict).boxed()).collect();
    join_all(confirmed).await.into_iter().flatten().collect()
}

async fn confirm(pool: &Gossip, conflict: gossip::NameConflict) -> Option<NameConflict> {
    let gossip::NameConflict { name, holder, claimant, .. } = conflict;
    let holder_runs = async {
        pool.member(&name).is_some_and(|member| member.address == holder)
            && pool.ping(&name, TIMEOUT).await
    };
    let (holder_runs, connection) =
        tokio::join!(holder_runs, bounded(TcpStream::connect(claimant)));
    let addresses = [holder.min(claimant), holder.max(claimant)].map(|address| address.to_string());
    (holder_runs && connection.is_ok()).then_some(NameConflict { name, addresses })
}

/// Returns the names of the alive members by address.
async fn alive_members(pool: &Gossip) -> BTreeMap<SocketAddr, String> {
    let snapshot = pool.snapshot();
    let index = move || {
        let alive =
            snapshot.into_members().into_iter().filter(|member| member.status == Status::Alive);
        Ok(alive.map(|member| (member.address, member.name)).collect())
    };
    on_thread(index).await.unwrap_or_default()
}
