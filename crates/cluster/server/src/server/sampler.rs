//! The gauges of a server that no event sets: the health of the cluster, and the size of the state.

use std::sync::atomic::Ordering;
use std::time::Duration;

use gossip::{Gossip, Status};
use metrics::gauge;
use model::{CatalogUsage, Index, Permissions, Usage};
use scheduler::Priority;
use state::{Read as _, ReadContext, RowBudget, View, WatchSet};

use crate::backups;
use crate::catalog::presence;
use crate::generation;
use crate::local::{LocalServer, directory};
use crate::metrics::acl::record_replication;
use crate::metrics::{REFUSED_FOR_CAPACITY, TIMERS, WAITING_QUERIES};
use crate::requests::core::Core;
use crate::trust::recoveries;

/// The interval of the gauges that alerts watch: that of autopilot.
const INTERVAL: Duration = Duration::from_secs(2);

/// The other gauges are set once in so many intervals.
const SLOW_INTERVALS: usize = 5;

/// Samples the gauges periodically. Never returns.
pub(crate) async fn run(core: &Core) {
    let (mut log, mut counted) = (consensus::MetricsSampler::default(), None);
    loop {
        record_state(&core.local, &mut counted).await;
        record_history(&core.local);
        if let Some(gossip) = &core.local.gossip {
            record_members(gossip, &core.local.config.datacenter);
            gauge!("consul.members.unserved").set(to_f64(presence::unserved(&core.presence).len()));
        }
        if core.local.config.is_acl_secondary() {
            record_replication(&core.acls.replication_status());
        }
        // Outputs show a gauge only in the intervals in which it is set.
        TIMERS.increment(0.0);
        for _ in 0..SLOW_INTERVALS {
            log.sample(&core.local.consensus);
            let (is_healthy, tolerance) = health(core);
            gauge!("consul.autopilot.healthy").set(f64::from(is_healthy));
            gauge!("consul.autopilot.failure_tolerance").set(to_f64(tolerance));
            if let Some(gossip) = &core.local.gossip {
                let generations = generation::generations_in(gossip, &core.local.config.datacenter);
                gauge!("consul.raft.generations").set(to_f64(generations.len()));
            }
            record_backups(core);
            let unacknowledged = recoveries::status(&core.trust).unacknowledged;
            gauge!("consul.recovery.unacknowledged").set(to_f64(unacknowledged.len()));
            record_capacity(&core.local);
            gauge!("consul.rpc.queries_blocking").set(WAITING_QUERIES.load(Ordering::Relaxed));
            scheduler::grid::sleep(INTERVAL).await;
        }
    }
}

/// Returns whether all servers are healthy, and how many voters may fail.
///
/// Only the leader knows how far each server is behind. The others judge by gossip, so that an alert fires without a leader.
fn health(core: &Core) -> (bool, usize) {
    if core.leadership.leads() {
        let health = core.autopilot.evaluate();
        return (health.is_healthy(), health.failure_tolerance());
    }
    let (Some(gossip), true) = (&core.local.gossip, core.leadership.knows_leader()) else {
        return (false, 0);
    };
    let status = core.local.consensus.status();
    let servers = directory::servers(gossip, &core.local.config.datacenter);
    let is_alive = |peer: &consensus::Peer| {
        servers.iter().any(|it| it.id == Some(peer.id) && it.status == Status::Alive)
    };
    let alive_voters = status.voters.iter().filter(|peer| is_alive(peer)).count();
    let quorum = status.voters.len() / 2 + 1;
    (
        status.voters.iter().chain(&status.learners).all(is_alive),
        alive_voters.saturating_sub(quorum),
    )
}

/// Records the size of the state. `counted` is the last count of the catalog, with the index of its view.
async fn record_state(local: &LocalServer, counted: &mut Option<(Index, Usage)>) {
    let view = local.state.view();
    let (index, keys) = (view.index(), view.key_count());
    let usage = match *counted {
        Some((at, usage)) if at == index => usage,
        _ => count_catalog(view, local.config.step_rows_max).await,
    };
    *counted = Some((index, usage));
    let datacenter = || local.config.datacenter.clone();
    let billable = usage.instances.saturating_sub(usage.servers);
    gauge!("consul.state.kv_entries", "datacenter" => datacenter()).set(to_f64(keys));
    gauge!("consul.state.nodes", "datacenter" => datacenter()).set(to_f64(usage.nodes));
    gauge!("consul.state.services", "datacenter" => datacenter()).set(to_f64(usage.services));
    gauge!("consul.state.service_instances", "datacenter" => datacenter())
        .set(to_f64(usage.instances));
    gauge!("consul.state.billable_service_instances", "datacenter" => datacenter())
        .set(to_f64(billable));
}

/// Counts the catalog; in the background if it has more than `rows_max` rows.
async fn count_catalog(view: View, rows_max: usize) -> Usage {
    let count = move |budget: RowBudget| {
        let (watch, permissions) = (&mut WatchSet::disabled(), &Permissions::unlimited());
        let found =
            CatalogUsage.execute(&view, ReadContext { watch, permissions, budget: &budget });
        (found.response, budget.is_exceeded())
    };
    match count(RowBudget::new(rows_max)) {
        (usage, false) => usage,
        (_, true) => {
            scheduler::offload(Priority::Low, move || count(RowBudget::unlimited()).0).await
        }
    }
}

fn record_capacity(local: &LocalServer) {
    let as_gauge = |bytes: u64| to_f64(usize::try_from(bytes).unwrap_or(usize::MAX));
    let rooms = local.capacity.rooms();
    let view = local.state.view();
    gauge!("consul.capacity.used_bytes").set(as_gauge(view.size().total() - view.spare_bytes()));
    if let Some(limit) = &rooms.limit {
        gauge!("consul.capacity.limit_bytes").set(as_gauge(limit.bytes));
    }
    if let Some(bytes) = rooms.own.disk_state_bytes {
        gauge!("consul.capacity.disk_bytes").set(as_gauge(bytes));
    }
    // An alert sees the first refusal only if the counter was there before.
    REFUSED_FOR_CAPACITY.increment(0);
}

fn record_history(local: &LocalServer) {
    let coverage = local.journal.coverage();
    let (bytes, gaps) = coverage.as_ref().map_or((0, 0), |it| (it.bytes, it.gaps.len()));
    let first = coverage.as_ref().map(|it| it.first).filter(|first| first.index != 0);
    let age_ms = first.map_or(0, |first| local.clock.now_ms().saturating_sub(first.time_ms));
    gauge!("consul.history.enabled").set(f64::from(coverage.is_some()));
    gauge!("consul.history.bytes").set(to_f64(usize::try_from(bytes).unwrap_or(usize::MAX)));
    gauge!("consul.history.gaps").set(to_f64(gaps));
    gauge!("consul.history.age").set(Duration::from_millis(age_ms));
}

fn record_backups(core: &Core) {
    let (status, now_ms) = (backups::status(&core.backups), core.local.clock.now_ms());
    let destinations = || status.destinations.iter();
    let oldest = destinations().map(|it| it.snapshot_ms).filter(|ms| *ms > 0).min();
    let age_ms = oldest.map_or(0, |ms| now_ms.saturating_sub(ms));
    gauge!("consul.backup.healthy").set(f64::from(status.state == model::backup::State::Ok));
    gauge!("consul.backup.destinations").set(to_f64(status.destinations.len()));
    gauge!("consul.backup.lag").set(destinations().map(|it| it.lag).max().unwrap_or_default());
    gauge!("consul.backup.snapshot_age").set(Duration::from_millis(age_ms));
    let rehearsed_ms = status.rehearsal.as_ref().and_then(model::backup::Rehearsal::succeeded_ms);
    let age_ms = now_ms.saturating_sub(rehearsed_ms.unwrap_or(0));
    gauge!("consul.backup.rehearsal_age").set(Duration::from_millis(age_ms));
    gauge!("consul.backup.rehearsal_due").set(f64::from(status.rehearsal_due.is_some()));
}

fn record_members(gossip: &Gossip, datacenter: &str) {
    let servers = directory::servers(gossip, datacenter);
    let servers = servers.iter().filter(|server| server.status == Status::Alive).count();
    let stats = gossip.stats();
    let clients = stats.members.saturating_sub(stats.failed + stats.left + servers);
    gauge!("consul.members.servers", "datacenter" => datacenter.to_owned()).set(to_f64(servers));
    gauge!("consul.members.clients", "datacenter" => datacenter.to_owned()).set(to_f64(clients));
    let version = directory::version(&gossip.local()).to_owned();
    gauge!("consul.version", "version" => version, "pre_release" => "").set(1.0);
}

#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^53")]
fn to_f64(count: usize) -> f64 {
    count as f64
}
