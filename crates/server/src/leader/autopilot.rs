//! Autopilot: tracks the health of the servers, delays promotions, and forces failed servers to leave.
//!
//! `peers.rs` makes the resulting changes of the Raft configuration.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use consensus::{NodeId, Peer};
use gossip::{Member, Status};
use model::{AutopilotConfig, ClusterHealth, RaftServer, ServerHealth};
use tokio::time::Instant;

use crate::core::Core;
use crate::directory::{self, ServerInfo};

/// The interval between evaluations, as in Consul.
const INTERVAL: Duration = Duration::from_secs(2);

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

/// Evaluates the servers periodically while this server is the leader.
pub(super) async fn run(core: &Core) {
    loop {
        tokio::time::sleep(INTERVAL).await;
        let health = evaluate(core);
        if let (Some(name), Some(gossip)) = (dead_server(&health, &config(core)), &core.gossip) {
            tracing::info!("autopilot: forcing failed server '{name}' to leave");
            gossip.force_leave(name).await;
            if let Some(wan) = &core.wan {
                wan.force_leave(&format!("{name}.{}", core.config.datacenter)).await;
            }
        }
    }
}

/// Returns the current health of the servers, and records its changes. Only the leader knows it.
pub(crate) fn evaluate(core: &Core) -> ClusterHealth {
    let (status, rules) = (core.consensus.status(), config(core));
    let mut changes = core.health_changes.lock();
    let before = std::mem::take(&mut *changes);
    let evaluate = |peer: &Peer| {
        let health = server_health(core, peer, &status, &rules);
        let (healthy, term) = (health.healthy, status.term);
        let last =
            before.get(&peer.id).copied().filter(|it| (it.healthy, it.term) == (healthy, term));
        let change = last.unwrap_or_else(|| Change {
            healthy,
            term,
            at: Instant::now(),
            wall_ms: core.clock.now_ms(),
        });
        changes.insert(peer.id, change);
        ServerHealth { stable_since_ms: change.wall_ms, ..health }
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

/// Returns the name of a server to remove. Both gossip and Raft must have lost it.
fn dead_server<'a>(health: &'a ClusterHealth, rules: &AutopilotConfig) -> Option<&'a str> {
    if !rules.cleanup_dead_servers {
        return None;
    }
    let has = |server: &ServerHealth, status: Status| server.serf_status == status.to_string();
    let staying = health.voters().filter(|it| !has(it, Status::Leaving) && !has(it, Status::Left));
    let has_quorum = health.voters().filter(|it| it.healthy).count() * 2 > health.voters().count();
    let may_shrink = has_quorum && staying.count() as u64 > rules.min_quorum;
    let dead = health.servers.iter().find(|it| {
        has(it, Status::Failed)
            && !is_responsive(it.last_contact, rules)
            && (may_shrink || !it.server.voter)
    });
    dead.map(|it| it.server.node.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removes_only_what_the_quorum_can_spare() {
        // `unheard` has failed in gossip but responds to Raft; `learner` has failed.
        let server = |name: &str| ServerHealth {
            server: RaftServer {
                node: name.to_owned(),
                voter: name != "learner",
                ..RaftServer::default()
            },
            serf_status: if matches!(name, "alive" | "left") { name } else { "failed" }.to_owned(),
            last_contact: matches!(name, "alive" | "unheard").then_some(Duration::ZERO),
            healthy: name == "alive",
            ..ServerHealth::default()
        };
        for (servers, min_quorum, expected) in [
            ("alive alive failed", 0, Some("failed")),
            ("alive alive failed", 3, None),
            ("alive alive unheard", 0, None),
            ("alive alive failed failed", 0, None),
            ("alive alive alive left failed", 3, Some("failed")),
            ("alive alive alive left failed", 4, None),
            ("alive learner", 3, Some("learner")),
        ] {
            let health = ClusterHealth { servers: servers.split(' ').map(server).collect() };
            let default = AutopilotConfig::default();
            let rules = AutopilotConfig { cleanup_dead_servers: true, min_quorum, ..default };
            assert_eq!(dead_server(&health, &rules), expected, "{servers}");
            assert_eq!(dead_server(&health, &default), None, "{servers}");
        }
    }
}
