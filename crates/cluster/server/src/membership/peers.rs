//! Reconciles the Raft configuration with the servers that gossip knows.
//!
//! An alive server joins as a learner, catches up, and becomes a voter. A server that lost its disk
//! returns under its old name or address with a new id, and replaces the old id in a single change.
//! A server that left or was revoked is removed. A failed voter stays, because it may return with
//! its log, until a new server takes its vote (`promotion.rs`) or autopilot cleans up.
//! With the setting `voters`, a server only becomes a learner here, and `votes.rs` gives the votes.
//!
//! The plan depends only on the current state, so it can be recomputed after any failure.
//! `consensus` executes it and refuses changes that would leave no responsive quorum.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use consensus::{MembershipError, NodeId, Peer};
use gossip::{Event, Events, Gossip, Status};
use model::{Operation, OperationResponse, Peers};
use rpc::{CallError, Hop, OperateOptions, Request, Response};

use super::autopilot::Autopilot;
use super::promotion::{self, PromotionError};
use super::reconcile::Catalog;
use super::votes::quota::{self, Prospect, Quota};
use super::{INTERVAL, RETRY};
use crate::local::config::BootstrapMode;
use crate::local::directory::{self, ServerInfo};
use crate::local::{LocalServer, revoked};

/// The pause after a change, which may make another one due, and while a promotion waits.
const SOON: Duration = Duration::from_secs(1);

/// How long a running server stays out after an operator has removed it. Meanwhile it fails the requests that reach it.
const READMISSION_DELAY: Duration = Duration::from_secs(10);

/// Reconciles the Raft configuration while this server is the leader.
pub(super) async fn run(catalog: &Catalog<'_>, gossip: &Gossip, foreign: &mut BTreeSet<NodeId>) {
    let Catalog { local, autopilot, .. } = *catalog;
    let mut events = gossip.subscribe();
    let mut reconciler = PeerReconciler {
        local,
        autopilot,
        catalog,
        foreign,
        reaped: BTreeSet::new(),
        warnings: BTreeSet::new(),
    };
    loop {
        // A new server can take long to catch up, while a leaving server waits for its removal.
        // Events therefore cancel the current pass, and the next pass plans again.
        let server_changes = tokio::select! {
            biased;
            server_changes = server_changes(local, &mut events) => server_changes,
            pause = reconciler.reconcile(gossip) => {
                tokio::select! {
                    biased;
                    server_changes = server_changes(local, &mut events) => server_changes,
                    () = tokio::time::sleep(pause) => continue,
                    () = change_by_operator(local) => continue,
                }
            }
        };
        match server_changes {
            Some(reaped) => reconciler.reaped.extend(reaped),
            // Gossip has ended; so will this server.
            None => std::future::pending().await,
        }
    }
}

/// Waits for a configuration that no pass has made: a joint one, which a request leaves that is cancelled halfway, or one
/// without a server that may still run.
async fn change_by_operator(local: &LocalServer) {
    let planned = local.consensus.membership_id();
    loop {
        tokio::time::sleep(SOON).await;
        if local.consensus.is_changing_voters() {
            return;
        }
        if local.consensus.membership_id() != planned {
            return tokio::time::sleep(READMISSION_DELAY).await;
        }
    }
}

/// Waits for an event about a server and drains the queue. Returns the ids of reaped servers that are to be removed, or
/// `None` if gossip has stopped.
async fn server_changes(local: &LocalServer, events: &mut Events) -> Option<Vec<NodeId>> {
    let mut reaped = Vec::new();
    while !concerns_servers(local, events.next().await?, &mut reaped) {}
    while let Some(event) = events.try_next() {
        concerns_servers(local, event, &mut reaped);
    }
    Some(reaped)
}

fn concerns_servers(local: &LocalServer, event: Event, reaped: &mut Vec<NodeId>) -> bool {
    let (member, is_reaped) = match event {
        Event::Joined(member)
        | Event::Updated(member)
        | Event::Leaving(member)
        | Event::Left(member)
        | Event::Failed(member) => (member, false),
        Event::Reaped(member) => (member, true),
        Event::User(_) => return false,
        Event::Missed(_) => return true,
    };
    let Some(server) = ServerInfo::from_member(&member) else {
        return false;
    };
    if server.datacenter != local.config.datacenter {
        return false;
    }
    // A voter that gossip forgets after days of failure has not left. One that is pruned has.
    let votes = || local.consensus.status().voters.iter().any(|it| Some(it.id) == server.id);
    if is_reaped && (server.status == Status::Left || !votes()) {
        reaped.extend(server.id);
    }
    true
}

/// The state kept between reconciliation passes.
struct PeerReconciler<'a> {
    local: &'a LocalServer,
    autopilot: &'a Autopilot,
    catalog: &'a Catalog<'a>,
    /// The servers that were found in another cluster, in any term.
    foreign: &'a mut BTreeSet<NodeId>,
    /// Raft members that gossip has reaped, except failed voters.
    reaped: BTreeSet<NodeId>,
    /// The previous pass's warnings, which are not logged again.
    warnings: BTreeSet<String>,
}

impl PeerReconciler<'_> {
    /// Runs one pass. Returns the pause until the next one.
    ///
    /// Cancel-safe.
    async fn reconcile(&mut self, gossip: &Gossip) -> Duration {
        let me = Peer {
            id: self.local.consensus.id(),
            address: self.local.config.raft_address(),
            name: self.local.config.node_name.clone(),
        };
        let mut servers = directory::servers(gossip, &self.local.config.datacenter);
        // Its proof of being a server may be older than its revocation.
        servers.retain(|server| !revoked::is_barred(self.local, &server.name));
        let status = self.local.consensus.status();
        let members = Members {
            me: &me,
            voters: &status.voters,
            learners: &status.learners,
            replaces_dead: self.autopilot.replaces_dead_servers(),
        };
        // Clear the mark of a server that is back. Otherwise it could be removed at its next start,
        // when gossip sees it before its id.
        let is_known = |id: &NodeId| servers.iter().any(|server| server.id == Some(*id));
        let is_member = |id: &NodeId| members.all().any(|peer| peer.id == *id);
        self.reaped.retain(|id| is_member(id) && !is_known(id));
        let mut steps = if self.local.consensus.is_changing_voters() {
            vec![Step::Finish]
        } else {
            // The log of a release before 0.5.0 may have added a revoked server again.
            let barred = members.all().filter(|peer| revoked::is_barred(self.local, &peer.name));
            let gone = barred.map(|peer| peer.id).chain(self.reaped.iter().copied());
            plan(&members, &servers, &gone.collect())
        };
        // A learner that gets no vote here needs a step only for a new name or address.
        steps.retain(|step| {
            let Step::Promote(peer) = step else { return true };
            self.promotes(peer.id) || !status.learners.contains(peer)
        });
        // Steps that wait for a server to catch up come last.
        steps.sort_by_key(|step| match step {
            Step::Finish | Step::Remove(_) | Step::UpdateAddress(_) | Step::Refuse(..) => 0,
            Step::Promote(_) | Step::Replace(..) | Step::Add(_) => 1,
        });
        let mut pause = INTERVAL;
        let mut warnings = BTreeSet::new();
        for step in steps {
            let result = self.execute(gossip, &members, &step).await;
            pause = pause.min(result.as_ref().map_or_else(StepError::pause, |()| SOON));
            if let Err(error) = result {
                let warning = format!("{step}: {error}");
                match error {
                    _ if self.warnings.contains(&warning) => {}
                    // Every new server waits for that.
                    StepError::Promotion(PromotionError::Unstable(_)) => {
                        tracing::info!("{warning}")
                    }
                    _ => tracing::warn!("{warning}"),
                }
                warnings.insert(warning);
            }
        }
        self.warnings = warnings;
        pause
    }

    async fn execute(
        &mut self,
        gossip: &Gossip,
        members: &Members<'_>,
        step: &Step,
    ) -> Result<(), StepError> {
        let consensus = &self.local.consensus;
        match step {
            Step::Finish => consensus.finish_change().await?,
            Step::UpdateAddress(peer) => {
                tracing::info!("server '{}' is now at {}", peer.name, peer.address);
                // First, because only the configuration remembers the former name.
                if let Some(former) =
                    members.all().find(|it| it.id == peer.id && it.name != peer.name)
                {
                    let forgotten = self.catalog.forget_former_name(gossip, former, &peer.name);
                    forgotten.await.map_err(StepError::FormerName)?;
                }
                consensus.update_peer(peer.clone()).await?;
            }
            Step::Add(server) => {
                self.check_new_server(members, server).await?;
                tracing::info!("adding server '{}' at {}", server.name, server.address);
                if let Some(peer) = server.peer() {
                    self.admit(gossip, peer).await?;
                }
            }
            Step::Promote(peer) => self.admit(gossip, peer.clone()).await?,
            Step::Replace(old, server) => {
                if members.learners.iter().all(|learner| Some(learner.id) != server.id) {
                    self.check_new_server(members, server).await?;
                    tracing::info!(
                        "server '{}' at {} rejoined without its log; replacing its old Raft id",
                        server.name,
                        server.address
                    );
                }
                if let Some(peer) = server.peer() {
                    self.replace(members, *old, peer).await?;
                }
            }
            Step::Remove(peer) => {
                let voters = members.voters.iter().filter(|voter| voter.id != peer.id);
                tracing::info!(
                    "removing server '{}' at {}, which left, or was reaped or revoked; {} voters remain",
                    peer.name,
                    peer.address,
                    voters.count()
                );
                consensus.remove(peer.id).await?;
            }
            Step::Refuse(_, reason) => return Err(StepError::Refused(reason.clone())),
        }
        Ok(())
    }

    /// Whether a pass gives the server with this id an additional vote. Each promotion may change that for the next server.
    fn promotes(&self, id: NodeId) -> bool {
        quota::prospect(self.local, self.catalog.generations, id) == Prospect::Promotion
    }

    /// Makes a server a learner, and a voter unless it stands by or the votes have a quota.
    async fn admit(&self, gossip: &Gossip, peer: Peer) -> Result<(), StepError> {
        let consensus = &self.local.consensus;
        // A joint configuration lists too many voters for that decision. The next pass makes it.
        if !consensus.is_changing_voters() && self.promotes(peer.id) {
            promotion::promote(consensus, self.autopilot, gossip, peer).await?;
        } else {
            consensus.add_learner(peer).await?;
        }
        Ok(())
    }

    /// Puts a server in the place of its former id.
    async fn replace(
        &self,
        members: &Members<'_>,
        old: NodeId,
        new: Peer,
    ) -> Result<(), MembershipError> {
        let consensus = &self.local.consensus;
        let has_voted = members.voters.iter().any(|voter| voter.id == old);
        let has_quota =
            quota::of_cluster(self.local, &consensus.status(), Some(new.id)) != Quota::All;
        if has_voted && !has_quota {
            return consensus.replace(old, new).await;
        }
        if !has_voted {
            consensus.remove(old).await?;
        }
        // With a quota, an old voter is lost like any other, and a standby takes its vote.
        consensus.add_learner(new).await
    }

    /// Fails if `server` lacks a server's certificate, or belongs to another cluster, whose log would conflict with ours.
    async fn check_new_server(
        &mut self,
        members: &Members<'_>,
        server: &ServerInfo,
    ) -> Result<(), StepError> {
        if server.id.is_some_and(|id| self.local.too_old.contains(id)) {
            return Err(StepError::TooOld);
        }
        if let Some(check) = self.local.rpc.server_name_check() {
            check.verify(server.address).await?;
        }
        let request = Request::Operate(Operation::Peers, OperateOptions::default());
        let response = self.local.rpc.call(&server.address(), Hop::First, request).await?;
        let Response::Operate(OperationResponse::Peers(peers)) = response else {
            return Err(StepError::UnexpectedResponse);
        };
        if !peers.ids.is_empty() && self.is_foreign(server, !is_same_cluster(members, &peers)) {
            return Err(StepError::OtherCluster(peers.servers));
        }
        let gossip = self.local.gossip.as_ref();
        if let Some(id) = gossip.and_then(|it| self.catalog.generations.other_of(it, &server.name))
        {
            return Err(StepError::OtherGeneration(id));
        }
        Ok(())
    }

    /// Whether a server is, or ever was, found in another cluster.
    ///
    /// Both clusters may add the same new server, and then look like one.
    fn is_foreign(&mut self, server: &ServerInfo, seems_foreign: bool) -> bool {
        self.foreign.extend(server.id.filter(|_| seems_foreign));
        seems_foreign || server.id.is_some_and(|id| self.foreign.contains(&id))
    }
}

/// Why a step was not completed.
#[derive(Debug, thiserror::Error)]
enum StepError {
    #[error("its release is too old")]
    TooOld,
    #[error(transparent)]
    Certificate(#[from] rpc::ServerNameError),
    #[error(transparent)]
    Membership(#[from] MembershipError),
    #[error(transparent)]
    Promotion(#[from] PromotionError),
    #[error("cannot deregister its former name: {0}")]
    FormerName(model::Error),
    #[error("cannot query its Raft peers: {0}")]
    Call(#[from] CallError),
    #[error("unexpected response type")]
    UnexpectedResponse,
    #[error(
        "it belongs to another cluster, whose servers are {}; to join this one it needs an empty data directory, and must not use -bootstrap",
        .0.join(", ")
    )]
    OtherCluster(Vec<String>),
    #[error("it has the data of generation {0}")]
    OtherGeneration(protocol::GenerationId),
    #[error("{0}")]
    Refused(String),
}

impl StepError {
    /// Returns the pause until the step is worth another attempt.
    fn pause(&self) -> Duration {
        match self {
            Self::Membership(_) | Self::Promotion(_) | Self::FormerName(_) => SOON,
            Self::Call(_)
            | Self::Certificate(_)
            | Self::UnexpectedResponse
            | Self::OtherCluster(_)
            | Self::OtherGeneration(_)
            | Self::TooOld => RETRY,
            Self::Refused(_) => INTERVAL,
        }
    }
}

/// The current Raft configuration.
struct Members<'a> {
    /// This server, with its current name and address.
    me: &'a Peer,
    voters: &'a [Peer],
    learners: &'a [Peer],
    /// Whether a new server may take the vote of a dead one.
    replaces_dead: bool,
}

impl Members<'_> {
    fn all(&self) -> impl Iterator<Item = &Peer> {
        self.voters.iter().chain(self.learners)
    }
}

/// One step of a reconciliation plan.
#[derive(Debug, Clone, PartialEq, Eq)]
enum Step {
    /// Complete an interrupted change of the voters.
    Finish,
    /// Record this member's current address and name.
    UpdateAddress(Peer),
    /// Add this server, as a voter unless it stands by.
    Add(ServerInfo),
    /// Give this member a vote as soon as it has caught up, unless it stands by.
    Promote(Peer),
    /// Replace the old id of a server that lost its disk.
    Replace(NodeId, ServerInfo),
    /// Remove this member.
    Remove(Peer),
    /// Refuse to add the named server, for the given reason.
    Refuse(String, String),
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Finish => f.write_str("cannot complete the last change of the voters"),
            Self::UpdateAddress(peer) => {
                write!(f, "cannot update the address of server '{}' to {}", peer.name, peer.address)
            }
            Self::Add(server) => {
                write!(f, "cannot add server '{}' at {} yet", server.name, server.address)
            }
            Self::Promote(peer) => {
                write!(f, "cannot promote server '{}' at {} to voter yet", peer.name, peer.address)
            }
            Self::Replace(_, server) => write!(
                f,
                "cannot replace the old Raft id of server '{}' at {} yet",
                server.name, server.address
            ),
            Self::Remove(peer) => {
                write!(f, "cannot remove server '{}' at {}", peer.name, peer.address)
            }
            Self::Refuse(name, _) => write!(f, "not adding server '{name}'"),
        }
    }
}

/// Returns the steps that make the Raft configuration match gossip.
fn plan(members: &Members<'_>, servers: &[ServerInfo], reaped: &BTreeSet<NodeId>) -> Vec<Step> {
    let me = members.me;
    let Identities { by_id, duplicates } = identities(servers);
    let mut steps = Vec::new();
    // Servers that take the place of another.
    let mut replacements = BTreeSet::new();
    let mut staying: Vec<&Peer> = Vec::new();
    for peer in members.all() {
        if peer.id == me.id {
            if peer != me {
                steps.push(Step::UpdateAddress(me.clone()));
            }
            staying.push(peer);
            continue;
        }
        let known = by_id.get(&peer.id);
        // A server that has just started advertises no id yet: match it by name and address.
        let without_id = servers.iter().find(|server| {
            known.is_none()
                && server.id.is_none()
                && server.name == peer.name
                && server.address.to_string() == peer.address
        });
        let is_gone = match known.copied().or(without_id) {
            Some(server) => server.status == Status::Left,
            None => reaped.contains(&peer.id),
        };
        if is_gone {
            steps.push(Step::Remove(peer.clone()));
            continue;
        }
        let votes = |id: NodeId| members.voters.iter().any(|peer| peer.id == id);
        // If gossip does not know this id, look for servers with the same name or address.
        let is_vacant =
            known.is_none_or(|server| members.replaces_dead && server.status == Status::Failed);
        let mut candidates = servers.iter().filter(|server| {
            is_vacant
                && server.is_alive()
                && (server.name == peer.name || server.address.to_string() == peer.address)
        });
        // A successor that is a learner already is left from an interrupted replacement.
        let successor = candidates.clone().find(|server| {
            server.id.is_some_and(|id| {
                !votes(id) && !replacements.contains(&id) && !duplicates.contains(&id)
            })
        });
        match successor {
            // The successor already votes: the disk was lost twice, or a change was interrupted.
            // The name must match, because two voters may have swapped addresses while gossip knows
            // only one of them.
            None if candidates
                .any(|server| server.name == peer.name && server.id.is_some_and(votes)) =>
            {
                steps.push(Step::Remove(peer.clone()));
            }
            Some(server) => {
                replacements.extend(server.id);
                steps.push(Step::Replace(peer.id, server.clone()));
            }
            None => staying.push(peer),
        }
    }
    for server in servers.iter().filter(|server| server.is_alive()) {
        let Some(peer) = server.peer().filter(|peer| peer.id != me.id) else {
            continue;
        };
        if replacements.contains(&peer.id) {
            continue;
        }
        let refuse = |reason: String| Step::Refuse(server.name.clone(), reason);
        if duplicates.contains(&peer.id) {
            steps.push(refuse(
                "another server has the same id; is its data directory a copy?".to_owned(),
            ));
        } else if members.voters.iter().any(|voter| voter.id == peer.id) {
            if !members.voters.contains(&peer) {
                steps.push(Step::UpdateAddress(peer));
            }
        } else if members.learners.iter().any(|learner| learner.id == peer.id) {
            steps.push(Step::Promote(peer));
        } else if let Some(other) = also_bootstraps(server, servers) {
            steps.push(refuse(format!(
                "'{}' and '{other}' are both in bootstrap mode, and only one server may be",
                server.name
            )));
        } else if let Some(other) = staying.iter().find(|other| other.address == peer.address) {
            steps.push(refuse(format!("server '{}' has the same address", other.name)));
        } else {
            steps.push(Step::Add(server.clone()));
        }
    }
    steps
}

/// The servers in gossip, indexed by Raft id.
struct Identities<'a> {
    /// The server that represents each id.
    by_id: BTreeMap<NodeId, &'a ServerInfo>,
    /// Ids that several alive servers advertise.
    duplicates: BTreeSet<NodeId>,
}

/// Indexes servers by id, preferring alive ones.
///
/// Gossip lists a renamed server under both names for days. The status of the old name, which an
/// operator may force to leave, must not affect the server.
fn identities(servers: &[ServerInfo]) -> Identities<'_> {
    let weight = |server: &ServerInfo| match server.status {
        Status::Alive => 3,
        Status::Leaving => 2,
        Status::Failed => 1,
        Status::Left => 0,
    };
    let mut by_id: BTreeMap<NodeId, &ServerInfo> = BTreeMap::new();
    let mut duplicates = BTreeSet::new();
    for server in servers {
        let Some(id) = server.id else {
            continue;
        };
        if let Some(other) = by_id.get(&id) {
            if other.is_alive() && server.is_alive() {
                duplicates.insert(id);
            }
            if weight(other) >= weight(server) {
                continue;
            }
        }
        by_id.insert(id, server);
    }
    Identities { by_id, duplicates }
}

/// Another server that is in bootstrap mode like this one.
fn also_bootstraps<'a>(server: &ServerInfo, servers: &'a [ServerInfo]) -> Option<&'a str> {
    if server.bootstrap_mode != BootstrapMode::Bootstrap {
        return None;
    }
    // A renamed server does not conflict with its old name.
    let is_same = |other: &ServerInfo| other.name == server.name || other.id == server.id;
    let mut others = servers.iter().filter(|other| !is_same(other));
    let other = others.find(|other| other.bootstrap_mode == BootstrapMode::Bootstrap)?;
    Some(&other.name)
}

/// Whether a server with these peers has no cluster or belongs to this one.
///
/// A removed server still knows some current members. Addresses prove nothing: a server that lost
/// its disk and bootstrapped its own cluster has a known address. Ids are generated with the data
/// directory, so two clusters never share one.
fn is_same_cluster(members: &Members<'_>, peers: &Peers) -> bool {
    peers.ids.is_empty() || members.all().any(|peer| peers.ids.contains(&peer.id))
}

#[cfg(test)]
mod tests {
    use std::slice::from_ref;

    use super::*;

    fn known(name: &str, id: u64, last: u8, status: Status) -> ServerInfo {
        ServerInfo {
            name: name.to_owned(),
            address: format!("10.0.0.{last}:8300").parse().unwrap(),
            datacenter: "dc1".to_owned(),
            id: (id != 0).then_some(id),
            bootstrap_mode: BootstrapMode::Join,
            status,
        }
    }

    fn alive(name: &str, id: u64, last: u8) -> ServerInfo {
        known(name, id, last, Status::Alive)
    }

    fn peer(name: &str, id: u64, last: u8) -> Peer {
        alive(name, id, last).peer().unwrap()
    }

    /// What server `a`, whose id is 1, plans.
    fn planned(
        voters: &[Peer],
        learners: &[Peer],
        servers: &[ServerInfo],
        reaped: &[u64],
    ) -> Vec<Step> {
        let members = Members { me: &peer("a", 1, 1), voters, learners, replaces_dead: true };
        plan(&members, servers, &reaped.iter().copied().collect())
    }

    #[test]
    fn alive_servers_become_voters() {
        let (a, b) = (peer("a", 1, 1), peer("b", 2, 2));
        let both = [alive("a", 1, 1), alive("b", 2, 2)];
        let add = [Step::Add(alive("b", 2, 2))];
        let (only_a, only_b) = (from_ref(&a), from_ref(&b));
        assert_eq!(planned(only_a, &[], &both, &[]), add);
        let promote = [Step::Promote(b.clone())];
        assert_eq!(planned(only_a, only_b, &both, &[]), promote);
        assert_eq!(planned(&[a.clone(), b.clone()], &[], &both, &[]), []);
        // The server advertises no id yet.
        let silent = [alive("a", 1, 1), alive("b", 0, 2)];
        assert_eq!(planned(&[a], &[], &silent, &[]), []);
    }

    #[test]
    fn failed_servers_stay_until_left_or_reaped() {
        let voters = [peer("a", 1, 1), peer("b", 2, 2)];
        let remove = [Step::Remove(voters[1].clone())];
        let with =
            |status| planned(&voters, &[], &[alive("a", 1, 1), known("b", 2, 2, status)], &[]);
        assert_eq!(with(Status::Failed), []);
        assert_eq!(with(Status::Leaving), []);
        assert_eq!(with(Status::Left), remove);
        // Gossip does not know the server, perhaps only so far.
        assert_eq!(planned(&voters, &[], &[alive("a", 1, 1)], &[]), []);
        assert_eq!(planned(&voters, &[], &[alive("a", 1, 1)], &[2]), remove);
        // The server was reaped and has returned.
        let back = [alive("a", 1, 1), alive("b", 2, 2)];
        assert_eq!(planned(&voters, &[], &back, &[2]), []);
        let without_id = [alive("a", 1, 1), known("b", 0, 2, Status::Left)];
        assert_eq!(planned(&voters, &[], &without_id, &[]), remove);
        // The server was reaped and is starting, without an id yet.
        let silent = [alive("a", 1, 1), alive("b", 0, 2)];
        assert_eq!(planned(&voters, &[], &silent, &[2]), []);
    }

    #[test]
    fn a_wiped_server_replaces_its_old_id() {
        let voters = [peer("a", 1, 1), peer("b", 2, 2), peer("c", 3, 3)];
        let others = [alive("a", 1, 1), alive("c", 3, 3)];
        let with = |server: ServerInfo| {
            let servers = [&others[..], &[server]].concat();
            planned(&voters, &[], &servers, &[])
        };
        for back in [alive("b", 9, 2), alive("b", 9, 7), alive("d", 9, 2)] {
            assert_eq!(with(back.clone()), [Step::Replace(2, back)]);
        }
        assert_eq!(with(known("b", 9, 2, Status::Failed)), []);
        // The address belongs to another alive server.
        let conflict = with(alive("d", 9, 3));
        std::assert_matches!(&conflict[..], [Step::Refuse(name, _)] if name == "d", "{conflict:?}");
        // A stale learner from between two disk losses.
        let servers = [&others[..], &[alive("b", 9, 2)]].concat();
        let now = [peer("a", 1, 1), peer("b", 9, 2), peer("c", 3, 3)];
        let gone = [peer("b", 8, 2)];
        assert_eq!(planned(&now, &gone, &servers, &[]), [Step::Remove(gone[0].clone())]);
        // A change that a previous leader left unfinished.
        let servers = [&others[..], &[alive("b", 9, 2)]].concat();
        let learners = [peer("b", 9, 2)];
        assert_eq!(
            planned(&voters, &learners, &servers, &[]),
            [Step::Replace(2, alive("b", 9, 2))]
        );
        // Another name at the address of a server that has failed.
        let servers = [&others[..], &[known("b", 2, 2, Status::Failed), alive("d", 9, 2)]].concat();
        assert_eq!(planned(&voters, &[], &servers, &[]), [Step::Replace(2, alive("d", 9, 2))]);
    }

    #[test]
    fn changed_addresses_are_updated() {
        let voters = [peer("a", 1, 7), peer("b", 2, 2)];
        let servers = [alive("a", 1, 1), alive("b", 2, 8)];
        let moves = [Step::UpdateAddress(peer("a", 1, 1)), Step::UpdateAddress(peer("b", 2, 8))];
        assert_eq!(planned(&voters, &[], &servers, &[]), moves);
    }

    #[test]
    fn a_second_bootstrap_server_is_refused() {
        let bootstrap =
            |server: ServerInfo| ServerInfo { bootstrap_mode: BootstrapMode::Bootstrap, ..server };
        let servers = [bootstrap(alive("a", 1, 1)), bootstrap(alive("b", 2, 2))];
        let steps = planned(&[peer("a", 1, 1)], &[], &servers, &[]);
        std::assert_matches!(&steps[..], [Step::Refuse(name, _)] if name == "b", "{steps:?}");
        let before = ServerInfo { status: Status::Left, ..bootstrap(alive("z", 2, 2)) };
        let servers = [alive("a", 1, 1), bootstrap(alive("b", 2, 2)), before];
        let steps = planned(&[peer("a", 1, 1)], &[], &servers, &[]);
        std::assert_matches!(&steps[..], [Step::Add(_)], "{steps:?}");
    }

    #[test]
    fn a_renamed_server_stays() {
        let voters = [peer("a", 1, 1), peer("b", 2, 2)];
        for (old, new) in [("web", "beta"), ("b", "web")] {
            let now = peer(new, 2, 2);
            for status in [Status::Failed, Status::Leaving, Status::Left] {
                let mut servers = [alive("a", 1, 1), known(old, 2, 2, status), alive(new, 2, 2)];
                servers.sort_by(|a, b| a.name.cmp(&b.name));
                let steps = planned(&voters, &[], &servers, &[]);
                assert_eq!(steps, [Step::UpdateAddress(now.clone())], "{old} is {status:?}");
                // The old name is eventually reaped.
                let known = [alive("a", 1, 1), alive(new, 2, 2)];
                let steps = planned(&[voters[0].clone(), now.clone()], &[], &known, &[2]);
                assert_eq!(steps, []);
                // It left under its old name and comes back under another.
                let steps = planned(&voters[..1], &[], &servers, &[]);
                assert_eq!(steps, [Step::Add(alive(new, 2, 2))]);
            }
        }
        // One that fails may come back under the name that it had last.
        let gone =
            [alive("a", 1, 1), known("b", 2, 2, Status::Failed), known("web", 2, 2, Status::Left)];
        assert_eq!(planned(&voters, &[], &gone, &[]), []);
    }

    #[test]
    fn swapped_addresses_remove_no_voter() {
        let voters = [peer("a", 1, 1), peer("b", 2, 2), peer("c", 3, 3)];
        // Two servers swapped addresses, and the leader knows only one of them so far.
        let servers = [alive("a", 1, 1), alive("c", 3, 2)];
        let steps = planned(&voters, &[], &servers, &[]);
        assert_eq!(steps, [Step::UpdateAddress(peer("c", 3, 2))]);
        let steps = planned(&voters, &[], &servers, &[2]);
        let remove = Step::Remove(voters[1].clone());
        assert_eq!(steps, [remove, Step::UpdateAddress(peer("c", 3, 2))]);
    }

    #[test]
    fn clusters_are_told_apart_by_ids() {
        let (voters, learners) = ([peer("a", 1, 1), peer("b", 2, 2)], [peer("c", 3, 3)]);
        let members =
            Members { me: &voters[0], voters: &voters, learners: &learners, replaces_dead: true };
        let with = |ids: &[u64]| {
            let peers = Peers {
                leader: String::new(),
                servers: ids.iter().map(|_| voters[1].address.clone()).collect(),
                ids: ids.to_vec(),
            };
            is_same_cluster(&members, &peers)
        };
        assert!(with(&[]) && with(&[9, 2]) && with(&[3]));
        // It lost its disk and bootstrapped: the address is known, the id is not.
        assert!(!with(&[9]));
    }

    #[test]
    fn a_copied_data_directory_is_not_added() {
        let servers = [alive("a", 1, 1), alive("b", 2, 2), alive("c", 2, 3)];
        let steps = planned(&[peer("a", 1, 1)], &[], &servers, &[]);
        std::assert_matches!(&steps[..], [Step::Refuse(..), Step::Refuse(..)], "{steps:?}");
    }
}
