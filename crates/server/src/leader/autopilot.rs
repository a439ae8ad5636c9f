//! Autopilot: tracks the health of the servers, delays promotions, and forces failed servers to leave.
//!
//! `peers.rs` makes the resulting changes of the Raft configuration.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus::{NodeId, Peer};
use gossip::{Gossip, Member, Status};
use model::{AutopilotConfig, ClusterHealth, RaftServer, ServerHealth};
use tokio::time::Instant;

use crate::core::Core;
use crate::directory::{self, ServerInfo};

/// The interval between evaluations, as in Consul.
const INTERVAL: Duration = Duration::from_secs(2);

/// How long a Raft member that gossip doesn't know is silent before it counts as dead. Gossip forgets failed members when
/// all agents restart, and would take about as long to declare a failure.
pub(super) const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a healthy server may lack committed entries without acknowledging any.
const STALL_MAX: Duration = Duration::from_secs(5);

/// The last change of each Raft member's health.
#[derive(Debug, Default)]
pub(crate) struct HealthChanges(Mutex<BTreeMap<NodeId, Change>>);

#[derive(Debug, Clone, Copy)]
struct Change {
    healthy: bool,
    /// The term in which this server observed it.
    term: u64,
    at: Instant,
    wall_ms: u64,
    stall: Option<Stall>,
}

/// A member that lacks committed entries.
#[derive(Debug, Clone, Copy)]
struct Stall {
    /// The last entry that it has acknowledged.
    index: u64,
    /// When it was first seen at that entry.
    since: Instant,
}

impl HealthChanges {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Change>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Returns the rules that an operator has written, or else those of this server's configuration.
pub(crate) fn config(core: &Core) -> AutopilotConfig {
    core.state.view().autopilot().unwrap_or(core.config.autopilot)
}

/// Whether a new server takes the vote of a dead one. A stored `false` is explicit.
pub(super) fn replaces_dead_servers(core: &Core) -> bool {
    let stored = core.state.view().autopilot();
    stored.map_or(core.config.replace_dead_servers, |rules| rules.cleanup_dead_servers)
}

/// Evaluates the servers periodically while this server is the leader.
pub(super) async fn run(core: &Core) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let (health, rules) = (evaluate(core), config(core));
        if rules.cleanup_dead_servers
            && let Some(gossip) = &core.gossip
        {
            clean_up(core, gossip, &health, &rules).await;
        }
    }
}

/// Removes one dead Raft member, and forces the failed servers outside of the Raft configuration to leave.
async fn clean_up(core: &Core, gossip: &Gossip, health: &ClusterHealth, rules: &AutopilotConfig) {
    let status = core.consensus.status();
    let peers = || status.voters.iter().chain(&status.learners);
    let may_shrink = may_shrink(health, rules);
    let mut removable = peers().filter(|peer| may_shrink || !status.voters.contains(peer));
    if let Some(peer) = removable.find(|peer| is_dead(core, peer)) {
        tracing::info!("autopilot: removing failed server '{}'", peer.name);
        if let Err(error) = core.consensus.remove(peer.id).await {
            tracing::warn!("autopilot: cannot remove failed server '{}': {error}", peer.name);
        }
    }
    let status = core.consensus.status();
    for server in directory::servers(gossip, &core.config.datacenter) {
        let mut peers = status.voters.iter().chain(&status.learners);
        if server.status == Status::Failed
            && !peers.any(|peer| Some(peer.id) == server.id || peer.name == server.name)
        {
            tracing::info!("autopilot: forcing failed server '{}' to leave", server.name);
            force_leave(core, gossip, &server.name).await;
        }
    }
}

/// Forces a server of this datacenter to leave both pools.
pub(super) async fn force_leave(core: &Core, gossip: &Gossip, name: &str) {
    gossip.force_leave(name).await;
    if let Some(wan) = &core.wan {
        wan.force_leave(&format!("{name}.{}", core.config.datacenter)).await;
    }
}

/// Whether both gossip and Raft have lost a member.
pub(super) fn is_dead(core: &Core, peer: &Peer) -> bool {
    let Some(gossip) = &core.gossip else { return false };
    if is_responsive(core.consensus.progress(peer.id).overdue, &config(core)) {
        return false;
    }
    // A server that is starting has neither its id in gossip nor shown its certificate.
    let is_starting = |it: &ServerInfo| {
        it.id.is_none() && it.name == peer.name && it.address.to_string() == peer.address
    };
    let starting = directory::claimed_servers(gossip, &core.config.datacenter);
    let starting = starting.into_iter().filter(is_starting);
    let known = directory::servers(gossip, &core.config.datacenter);
    let known = known.into_iter().filter(|it| it.id == Some(peer.id));
    let statuses: Vec<Status> = known.chain(starting).map(|it| it.status).collect();
    if !statuses.is_empty() {
        return statuses.contains(&Status::Failed) && !statuses.contains(&Status::Alive);
    }
    let observed_for = || {
        let change = core.health_changes.lock().get(&peer.id).copied();
        change.filter(|it| it.term == core.term()).map(|it| it.at.elapsed())
    };
    core.consensus.silence_of(peer.id).or_else(observed_for) >= Some(UNKNOWN_TIMEOUT)
}

/// Returns the current health of the servers, and records its changes. Only the leader knows it.
pub(crate) fn evaluate(core: &Core) -> ClusterHealth {
    let (status, rules) = (core.consensus.status(), config(core));
    let mut changes = core.health_changes.lock();
    let before = std::mem::take(&mut *changes);
    let evaluate = |peer: &Peer| {
        let health = server_health(core, peer, &status, &rules);
        let stall = (health.last_index < status.commit_index).then(|| {
            let last = before.get(&peer.id).filter(|it| it.term == status.term);
            let last = last.and_then(|it| it.stall).filter(|it| it.index == health.last_index);
            last.unwrap_or(Stall { index: health.last_index, since: Instant::now() })
        });
        let healthy = health.healthy && stall.is_none_or(|it| it.since.elapsed() < STALL_MAX);
        let term = status.term;
        let last =
            before.get(&peer.id).copied().filter(|it| (it.healthy, it.term) == (healthy, term));
        let change = last.unwrap_or_else(|| Change {
            healthy,
            term,
            at: Instant::now(),
            wall_ms: core.clock.now_ms(),
            stall,
        });
        changes.insert(peer.id, Change { stall, ..change });
        ServerHealth { healthy, stable_since_ms: change.wall_ms, ..health }
    };
    ClusterHealth { servers: status.voters.iter().chain(&status.learners).map(evaluate).collect() }
}

fn server_health(
    core: &Core,
    peer: &Peer,
    status: &consensus::Status,
    rules: &AutopilotConfig,
) -> ServerHealth {
    let members = core.gossip.as_ref().map(directory::server_members).unwrap_or_default();
    let is_peer =
        |member: &&Member| ServerInfo::from_member(member).is_some_and(|it| it.id == Some(peer.id));
    // A renamed server is known under both names for a while.
    let member = members
        .iter()
        .filter(is_peer)
        .min_by_key(|it| (it.status != Status::Alive, it.name != peer.name));
    let progress = core.consensus.progress(peer.id);
    ServerHealth {
        server: RaftServer {
            node: member.map_or(&peer.name, |member| &member.name).clone(),
            address: core.addresses.resolve(peer.clone()).address,
            leader: peer.id == core.consensus.id(),
            voter: status.voters.contains(peer),
        },
        serf_status: member.map_or_else(|| "none".to_owned(), |member| member.status.to_string()),
        version: member.map_or("", directory::version).to_owned(),
        last_contact: progress.overdue,
        last_term: progress.term,
        last_index: progress.index,
        healthy: member.is_some_and(|member| member.status == Status::Alive)
            && !core.comparisons.differs(peer.id)
            && is_responsive(progress.overdue, rules)
            && progress.term == status.term
            && status.commit_index.saturating_sub(progress.index) <= rules.max_trailing_logs,
        stable_since_ms: 0,
    }
}

fn is_responsive(overdue: Option<Duration>, rules: &AutopilotConfig) -> bool {
    overdue.is_some_and(|overdue| overdue <= rules.last_contact_threshold)
}

/// Returns whether a member has been healthy for this long.
pub(super) fn is_stable(core: &Core, id: NodeId, duration: Duration) -> bool {
    evaluate(core);
    core.health_changes.lock().get(&id).is_some_and(|it| it.healthy && it.at.elapsed() >= duration)
}

/// Whether the cleanup may remove a voter.
fn may_shrink(health: &ClusterHealth, rules: &AutopilotConfig) -> bool {
    let has = |server: &ServerHealth, status: Status| server.serf_status == status.to_string();
    let staying = health.voters().filter(|it| !has(it, Status::Leaving) && !has(it, Status::Left));
    let has_quorum = health.voters().filter(|it| it.healthy).count() * 2 > health.voters().count();
    has_quorum && staying.count() as u64 > rules.min_quorum
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_only_what_the_quorum_can_spare() {
        let server = |status: &str| ServerHealth {
            server: RaftServer { voter: status != "learner", ..RaftServer::default() },
            serf_status: status.to_owned(),
            healthy: status == "alive",
            ..ServerHealth::default()
        };
        for (servers, min_quorum, expected) in [
            ("alive alive failed", 0, true),
            ("alive alive none", 2, true),
            ("alive alive failed", 3, false),
            ("alive alive failed learner", 3, false),
            ("alive alive failed failed", 0, false),
            ("alive alive alive left failed", 3, true),
            ("alive alive alive left failed", 4, false),
        ] {
            let health = ClusterHealth { servers: servers.split(' ').map(server).collect() };
            let rules = AutopilotConfig { min_quorum, ..AutopilotConfig::default() };
            assert_eq!(may_shrink(&health, &rules), expected, "{servers}");
        }
    }
}
