//! Autopilot: tracks the health of the servers, delays promotions, and forces failed servers to leave.
//!
//! `peers.rs` makes the resulting changes of the Raft configuration.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use consensus::{NodeId, Peer};
use gossip::{Gossip, Member, Status};
use locks::{Mutex, MutexGuard};
use model::{AutopilotConfig, ClusterHealth, RaftServer, ServerHealth, StateLookup as _};
use tokio::time::Instant;

use super::comparison::duty::Comparisons;
use super::votes::choice::Condition;
use crate::generation::{self, Generations};
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::local::directory::{self, ServerInfo};

/// The interval between evaluations, as in Consul.
const INTERVAL: Duration = Duration::from_secs(2);

/// How long a Raft member that gossip doesn't know is silent before it counts as dead. Gossip forgets failed members when
/// all agents restart, and would take about as long to declare a failure.
pub(super) const UNKNOWN_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a voter is silent before a standby takes its vote. Gossip needs longer for that in a large pool.
const SILENCE_MAX: Duration = Duration::from_secs(10);

/// How long a healthy server may lack committed entries without acknowledging any.
const STALL_MAX: Duration = Duration::from_secs(5);

/// How long a dead voter without a successor stays, and how many voters remain at least, if the cleanup is only a default.
/// A reboot or a move then changes no vote.
const DEFAULT_CLEANUP_DELAY: Duration = Duration::from_secs(3600);
const DEFAULT_CLEANUP_VOTERS_MIN: u64 = 3;

/// Judges the health of the servers.
pub(crate) struct Autopilot {
    local: Arc<LocalServer>,
    leadership: Arc<LeaderTracker>,
    generations: Arc<Generations>,
    comparisons: Arc<Comparisons>,
    /// The last change of each Raft member's health.
    changes: Mutex<BTreeMap<NodeId, Change>>,
}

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

impl Autopilot {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        generations: Arc<Generations>,
        comparisons: Arc<Comparisons>,
    ) -> Self {
        Self { local, leadership, generations, comparisons, changes: Mutex::default() }
    }

    fn changes(&self) -> MutexGuard<'_, BTreeMap<NodeId, Change>> {
        self.changes.lock()
    }

    /// Returns the rules that an operator has written, or else those of this server's configuration.
    pub(crate) fn config(&self) -> AutopilotConfig {
        let config = &self.local.config;
        let of_files =
            AutopilotConfig { is_cleanup_default: !config.is_cleanup_explicit, ..config.autopilot };
        self.local.state.view().autopilot().unwrap_or(of_files)
    }

    /// Whether a new server takes the vote of a dead one.
    pub(super) fn replaces_dead_servers(&self) -> bool {
        let rules = self.config();
        rules.cleanup_dead_servers || rules.is_cleanup_default
    }

    /// Evaluates the servers periodically while this server is the leader.
    pub(crate) async fn run(&self) {
        loop {
            scheduler::grid::sleep(INTERVAL).await;
            let (health, rules) = (self.evaluate(), self.config());
            if rules.cleanup_dead_servers
                && self.local.gate.is_serving()
                && let Some(gossip) = &self.local.gossip
            {
                self.clean_up(gossip, &health, &rules).await;
            }
        }
    }

    /// Removes one dead Raft member, and forces the failed servers outside of the Raft configuration to leave.
    async fn clean_up(&self, gossip: &Gossip, health: &ClusterHealth, rules: &AutopilotConfig) {
        let status = self.local.consensus.status();
        let peers = || status.voters.iter().chain(&status.learners);
        let mut removable = peers().filter(|peer| {
            !status.voters.contains(peer) || may_shrink(health, rules, self.absence(gossip, peer))
        });
        if let Some(peer) = removable.find(|peer| self.is_dead(peer)) {
            tracing::info!("autopilot: removing failed server '{}'", peer.name);
            if let Err(error) = self.local.consensus.remove(peer.id).await {
                tracing::warn!("autopilot: cannot remove failed server '{}': {error}", peer.name);
            }
        }
        let status = self.local.consensus.status();
        let alive = generation::generations_in(gossip, &self.local.config.datacenter);
        for server in directory::servers(gossip, &self.local.config.datacenter) {
            let mut peers = status.voters.iter().chain(&status.learners);
            // The leader of another generation would take the departure for an operator's, and give up a voter.
            let other = self.generations.other_of(gossip, &server.name);
            if server.status == Status::Failed
                && other.is_none_or(|it| !alive.contains_key(&it))
                && !peers.any(|peer| Some(peer.id) == server.id || peer.name == server.name)
            {
                tracing::info!("autopilot: forcing failed server '{}' to leave", server.name);
                force_leave(&self.local, gossip, &server.name).await;
            }
        }
    }

    /// Whether both gossip and Raft have lost a member.
    pub(super) fn is_dead(&self, peer: &Peer) -> bool {
        let Some(gossip) = &self.local.gossip else { return false };
        if is_responsive(self.local.consensus.progress(peer.id).overdue, &self.config()) {
            return false;
        }
        if awaits_takeover(gossip, peer) {
            return false;
        }
        // A server that is starting has neither its id in gossip nor shown its certificate.
        let is_starting = |it: &ServerInfo| {
            it.id.is_none() && it.name == peer.name && it.address.to_string() == peer.address
        };
        let starting = directory::claimed_servers(gossip, &self.local.config.datacenter);
        let starting = starting.into_iter().filter(is_starting);
        let known = directory::servers(gossip, &self.local.config.datacenter);
        let known = known.into_iter().filter(|it| it.id == Some(peer.id));
        let statuses: Vec<Status> = known.chain(starting).map(|it| it.status).collect();
        if !statuses.is_empty() {
            return statuses.contains(&Status::Failed) && !statuses.contains(&Status::Alive);
        }
        let silence = self.local.consensus.silence_of(peer.id);
        silence.or_else(|| self.observed_for(peer)) >= Some(UNKNOWN_TIMEOUT)
    }

    /// Returns how long this leader has seen a member in its present health.
    fn observed_for(&self, peer: &Peer) -> Option<Duration> {
        let change = self.changes().get(&peer.id).copied();
        change.filter(|it| it.term == self.leadership.term()).map(|it| it.at.elapsed())
    }

    /// Returns how long a member is known to have been away. Gossip remembers that across elections.
    fn absence(&self, gossip: &Gossip, peer: &Peer) -> Duration {
        let since_failure = || {
            let member = gossip.member(&peer.name).filter(|it| it.status == Status::Failed);
            member.map(|it| it.since.elapsed()).max(self.observed_for(peer))
        };
        self.local.consensus.silence_of(peer.id).or_else(since_failure).unwrap_or_default()
    }

    /// Returns the current health of the servers, and records its changes. Only the leader knows it.
    pub(crate) fn evaluate(&self) -> ClusterHealth {
        let (status, rules) = (self.local.consensus.status(), self.config());
        let mut changes = self.changes();
        let before = std::mem::take(&mut *changes);
        let evaluate = |peer: &Peer| {
            let health = self.server_health(peer, &status, &rules);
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
                wall_ms: self.local.clock.now_ms(),
                stall,
            });
            changes.insert(peer.id, Change { stall, ..change });
            ServerHealth { healthy, stable_since_ms: change.wall_ms, ..health }
        };
        ClusterHealth {
            servers: status.voters.iter().chain(&status.learners).map(evaluate).collect(),
        }
    }

    fn server_health(
        &self,
        peer: &Peer,
        status: &consensus::Status,
        rules: &AutopilotConfig,
    ) -> ServerHealth {
        let members = self.local.gossip.as_ref().map(directory::server_members).unwrap_or_default();
        let is_peer = |member: &&Member| {
            ServerInfo::from_member(member).is_some_and(|it| it.id == Some(peer.id))
        };
        // A renamed server is known under both names for a while.
        let member = members
            .iter()
            .filter(is_peer)
            .min_by_key(|it| (it.status != Status::Alive, it.name != peer.name));
        let progress = self.local.consensus.progress(peer.id);
        let name = member.map_or(&peer.name, |member| &member.name);
        let node = self.local.state.view().node(&name.as_str().into());
        ServerHealth {
            meta: node.map(|node| node.shown_meta().into_owned()).unwrap_or_default(),
            server: RaftServer {
                node: name.clone(),
                node_id: directory::node_id_of_peer(&self.local, peer),
                last_index: progress.index,
                address: self.local.addresses.resolve(peer.clone()).address,
                leader: peer.id == self.local.consensus.id(),
                voter: status.voters.contains(peer),
            },
            serf_status: member
                .map_or_else(|| "none".to_owned(), |member| member.status.to_string()),
            version: member.map_or("", directory::version).to_owned(),
            last_contact: progress.overdue,
            last_term: progress.term,
            last_index: progress.index,
            healthy: member.is_some_and(|member| member.status == Status::Alive)
                && !self.comparisons.differs(peer.id)
                && is_responsive(progress.overdue, rules)
                && progress.term == status.term
                && status.commit_index.saturating_sub(progress.index) <= rules.max_trailing_logs,
            stable_since_ms: 0,
        }
    }

    /// Returns whether a member has been healthy for this long.
    pub(super) fn is_stable(&self, id: NodeId, duration: Duration) -> bool {
        self.evaluate();
        self.changes().get(&id).is_some_and(|it| it.healthy && it.at.elapsed() >= duration)
    }

    /// Returns how fit a member is for a vote, by its health at the last [evaluation](Self::evaluate).
    pub(super) fn condition(&self, gossip: &Gossip, peer: &Peer) -> Condition {
        if peer.id == self.local.consensus.id() {
            let is_leaving = gossip.local().status != Status::Alive;
            return if is_leaving { Condition::Lost } else { Condition::Stable };
        }
        let is_absent = self.absence(gossip, peer) >= SILENCE_MAX && !awaits_takeover(gossip, peer);
        if is_absent || self.is_dead(peer) {
            return Condition::Lost;
        }
        let rules = self.config();
        if !is_responsive(self.local.consensus.progress(peer.id).overdue, &rules) {
            return Condition::Silent;
        }
        let change = self.changes().get(&peer.id).copied();
        let Some(change) = change.filter(|change| change.healthy) else {
            return Condition::Unhealthy;
        };
        if change.at.elapsed() >= rules.server_stabilization_time {
            Condition::Stable
        } else {
            Condition::Healthy
        }
    }
}

/// Whether a member still runs HashiCorp's program, as it does in a takeover in place until its turn comes.
fn awaits_takeover(gossip: &Gossip, peer: &Peer) -> bool {
    let member = gossip.member(&peer.name);
    member.is_some_and(|member| member.is_hashicorp && member.status != Status::Left)
}

/// Forces a server of this datacenter to leave both pools.
pub(super) async fn force_leave(local: &LocalServer, gossip: &Gossip, name: &str) {
    gossip.force_leave(name).await;
    if let Some(wan) = &local.wan {
        wan.force_leave(&format!("{name}.{}", local.config.datacenter)).await;
    }
}

fn is_responsive(overdue: Option<Duration>, rules: &AutopilotConfig) -> bool {
    overdue.is_some_and(|overdue| overdue <= rules.last_contact_threshold)
}

/// Whether the cleanup may remove a dead voter that has been away for `absence`.
fn may_shrink(health: &ClusterHealth, rules: &AutopilotConfig, absence: Duration) -> bool {
    let (delay, voters_min) = if rules.is_cleanup_default {
        (DEFAULT_CLEANUP_DELAY, rules.min_quorum.max(DEFAULT_CLEANUP_VOTERS_MIN))
    } else {
        (Duration::ZERO, rules.min_quorum)
    };
    let has = |server: &ServerHealth, status: Status| server.serf_status == status.to_string();
    let staying = health.voters().filter(|it| !has(it, Status::Leaving) && !has(it, Status::Left));
    let has_quorum = health.voters().filter(|it| it.healthy).count() * 2 > health.voters().count();
    absence >= delay && has_quorum && staying.count() as u64 > voters_min
}

#[cfg(test)]
mod tests {
    use super::*;

    fn health(servers: &str) -> ClusterHealth {
        let server = |status: &str| ServerHealth {
            server: RaftServer { voter: status != "learner", ..RaftServer::default() },
            serf_status: status.to_owned(),
            healthy: status == "alive",
            ..ServerHealth::default()
        };
        ClusterHealth { servers: servers.split(' ').map(server).collect() }
    }

    #[test]
    fn the_default_waits_an_hour_and_leaves_three_voters() {
        for (servers, min_quorum, seconds, expected) in [
            ("alive alive alive failed", 0, 3599, false),
            ("alive alive alive failed", 0, 3600, true),
            ("alive alive alive failed", 4, 3600, false),
            ("alive alive failed", 0, 1_000_000, false),
            ("alive alive failed", 2, 1_000_000, false),
        ] {
            let rules = AutopilotConfig {
                min_quorum,
                is_cleanup_default: true,
                ..AutopilotConfig::default()
            };
            let absence = Duration::from_secs(seconds);
            assert_eq!(may_shrink(&health(servers), &rules, absence), expected, "{servers}");
        }
    }

    #[test]
    fn removes_only_what_the_quorum_can_spare() {
        for (servers, min_quorum, expected) in [
            ("alive alive failed", 0, true),
            ("alive alive none", 2, true),
            ("alive alive failed", 3, false),
            ("alive alive failed learner", 3, false),
            ("alive alive failed failed", 0, false),
            ("alive alive alive left failed", 3, true),
            ("alive alive alive left failed", 4, false),
        ] {
            let rules = AutopilotConfig { min_quorum, ..AutopilotConfig::default() };
            let may_shrink = may_shrink(&health(servers), &rules, Duration::ZERO);
            assert_eq!(may_shrink, expected, "{servers}");
        }
    }
}
