//! Membership changes (add, promote, replace, remove) and leadership transfer.
//!
//! All operations are idempotent, so that a reconciliation loop may repeat them: a change that is already in effect writes
//! nothing, a joint configuration that an earlier leader left behind is completed, and each call ends in bounded time. A
//! call that timed out may still take effect.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, ForwardReason, RaftError};
use openraft::{ChangeMembers, Instant as _, ServerState};
use tokio::time::{Instant, sleep, timeout};

use crate::consensus::{Consensus, MembershipError, forwarded_leader, to_node};
use crate::leader_health::{is_responsive, responsive_voters};
use crate::log::EntryId;
use crate::peer::{NodeId, Peer};
use crate::raft::watch::Published;
use crate::raft::{Membership, Node, Raft, Types, from_log_id};
use crate::recovery::RecoveredMembership;

type Change = ChangeMembers<NodeId, Node>;

/// Maximum duration of a membership change, in maximum election timeouts. A change needs up to two rounds to a majority, and
/// may have to wait for another change.
const CHANGE_TIMEOUTS: u32 = 10;

/// Maximum time to wait for a new member to catch up. After that the caller has to try again; replication goes on.
const CATCH_UP_MAX: Duration = Duration::from_secs(30);

/// Maximum number of entries that a successor may be behind. No writes are possible until it has caught up.
const TRANSFER_LAG_MAX: u64 = 1024;

/// The next step of a membership change.
enum Step {
    /// The membership is as wanted.
    Done,
    Change(Change),
    /// The change isn't possible at the moment, for this reason.
    Wait(String),
}

/// Whether a majority of the new voters must be responsive.
#[derive(Clone, Copy)]
enum Quorum {
    Required,
    Waived,
}

/// What becomes of the members whose vote a change ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FormerVoters {
    Removed,
    Learners,
}

impl Consensus {
    /// Adds a learner, and returns when it holds all entries that were in the log at the time of the call. For an existing
    /// member, updates address and name.
    ///
    /// Returns [`MembershipError::Behind`] if it has not caught up within 30 seconds. It stays a member, so the next call
    /// goes on waiting.
    pub async fn add_learner(&self, peer: Peer) -> Result<(), MembershipError> {
        let id = peer.id;
        let address = to_node(peer);
        self.change(|membership| plan_node(membership, id, &address)).await?;
        self.wait_caught_up(id).await
    }

    /// Updates the address and the name of a member, for a server that came back at another address. Does nothing if there
    /// is no such member.
    ///
    /// All members use the new address from then on.
    pub async fn update_peer(&self, peer: Peer) -> Result<(), MembershipError> {
        let id = peer.id;
        let address = to_node(peer);
        self.change(|membership| match membership.get_node(&id) {
            None => Step::Done,
            Some(_) => plan_node(membership, id, &address),
        })
        .await
    }

    /// Makes a server a voter, beside the current voters, and returns when the change is committed. First adds it as a
    /// learner if necessary, and waits until it has caught up, like [`add_learner`](Self::add_learner).
    pub async fn add_voter(&self, peer: Peer) -> Result<(), MembershipError> {
        let id = peer.id;
        self.add_learner(peer).await?;
        self.change(|membership| {
            let mut voters = target_voters(membership);
            voters.insert(id);
            self.plan_voters(membership, &voters, Quorum::Required)
        })
        .await
    }

    /// Sets the voters to exactly these members, and removes all other voters.
    ///
    /// Refused if no majority of the new voters is responsive: the change could never be committed, and would block all
    /// further writes.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>) -> Result<(), MembershipError> {
        self.change(|membership| self.plan_voters(membership, &voters, Quorum::Required)).await
    }

    /// Changes the voters from `before` to `after` in one change. The members that lose their vote stay as learners.
    ///
    /// Refused if another change has come first, or if no majority of the new voters is responsive.
    pub async fn move_votes(
        &self,
        before: &BTreeSet<NodeId>,
        after: &BTreeSet<NodeId>,
    ) -> Result<(), MembershipError> {
        self.change_with(FormerVoters::Learners, |membership| {
            let voters = target_voters(membership);
            if voters != *before && voters != *after {
                return Step::Wait(String::from("the voters have changed meanwhile"));
            }
            self.plan_voters(membership, after, Quorum::Required)
        })
        .await
    }

    /// Removes a member. Does nothing if there is no such member.
    ///
    /// Refused if no majority of the remaining voters is responsive, see [`force_remove`](Self::force_remove).
    pub async fn remove(&self, id: NodeId) -> Result<(), MembershipError> {
        self.change(|membership| self.plan_removal(membership, id, Quorum::Required)).await
    }

    /// Removes a member even if no majority of the remaining voters is responsive. No writes are possible until enough of
    /// them are back, so this is for operators who know that they will be.
    pub async fn force_remove(&self, id: NodeId) -> Result<(), MembershipError> {
        self.change(|membership| self.plan_removal(membership, id, Quorum::Waived)).await
    }

    /// Replaces a member by another, for example a server that lost its disk and came back with a new id. Adds the new one
    /// as a learner, waits until it has caught up, and then swaps the voters in one change.
    ///
    /// If the old member is already gone, the new one still becomes a voter.
    pub async fn replace(&self, old: NodeId, new: Peer) -> Result<(), MembershipError> {
        if old == new.id {
            return self.update_peer(new).await;
        }
        if old == self.id() {
            return Err(MembershipError::Refused(String::from(
                "the leader cannot replace itself; transfer leadership first",
            )));
        }
        let id = new.id;
        self.add_learner(new).await?;
        self.change(|membership| {
            let mut voters = target_voters(membership);
            voters.remove(&old);
            voters.insert(id);
            self.plan_voters(membership, &voters, Quorum::Required)
        })
        .await?;
        // The old member may have been a learner.
        self.remove(old).await
    }

    /// Returns whether the membership is a joint configuration: a change of the voters is under way, or was interrupted.
    pub fn is_changing_voters(&self) -> bool {
        let metrics = self.raft().latest();
        metrics.membership_config.membership().get_joint_config().len() > 1
    }

    /// Completes an interrupted change of the voters, if there is one. Until then, each write needs a majority of both the
    /// old and the new voters (Raft paper, section 6).
    pub async fn finish_change(&self) -> Result<(), MembershipError> {
        self.change(|membership| match membership.get_joint_config().len() {
            0 | 1 => Step::Done,
            // Naming no voters keeps the target of the newest change, even if another one overtakes this call.
            _ => Step::Change(ChangeMembers::AddVoterIds(BTreeSet::new())),
        })
        .await
    }

    /// Returns the age of the newest request of this leader to which a member has responded; `None` if there is none.
    pub fn silence_of(&self, id: NodeId) -> Option<Duration> {
        if id == self.id() {
            return Some(Duration::ZERO);
        }
        let acked = self.raft().latest().heartbeat.as_ref().and_then(|acked| *acked.get(&id)?);
        acked.map(|acked| acked.elapsed())
    }

    /// Transfers leadership to this voter, and returns when this server no longer leads.
    ///
    /// Refused if the voter is unresponsive or far behind, since no writes are possible during the transfer. If it doesn't
    /// take over in time, the others hold an election.
    pub async fn transfer_leadership(&self, to: NodeId) -> Result<(), MembershipError> {
        let candidates = self.successors()?;
        if to == self.id() {
            return Ok(());
        }
        if !candidates.iter().any(|(_, id)| *id == to) {
            return Err(MembershipError::Refused(format!(
                "server {to} is not a responsive, up-to-date voter"
            )));
        }
        self.transfer_to(to).await
    }

    /// Transfers leadership to the most up-to-date voter, and returns its id when this server no longer leads.
    pub async fn transfer_to_any(&self) -> Result<NodeId, MembershipError> {
        let (_, to) = self.successors()?.pop().ok_or_else(|| {
            MembershipError::Refused(String::from("no other voter is responsive and up to date"))
        })?;
        self.transfer_to(to).await?;
        Ok(to)
    }

    async fn transfer_to(&self, to: NodeId) -> Result<(), MembershipError> {
        let raft = self.raft();
        let term = raft.latest().current_term;
        // Voids the lease before another leader can be elected.
        self.health().mark_transferred(term);
        raft.trigger().transfer_leader(to).await.map_err(|_| MembershipError::Stopped)?;
        // The successor has one election timeout to take over. After that, the others start an election within another.
        let wait = raft.wait(Some(self.config().election_timeout_max * 4));
        wait.metrics(
            |metrics| metrics.state != ServerState::Leader || metrics.current_term != term,
            "another leader",
        )
        .await
        .map(drop)
        .map_err(|_| MembershipError::TimedOut)
    }

    /// Returns the voters that may take over: responsive and not far behind, the most up-to-date one last.
    fn successors(&self) -> Result<Vec<(Option<EntryId>, NodeId)>, MembershipError> {
        let raft = self.raft();
        let last = self.log().bounds().1.map_or(0, |last| last.index);
        let metrics = raft.latest();
        if metrics.state != ServerState::Leader {
            return Err(self.not_leader());
        }
        let mut found =
            responsive_voters(&metrics, self.links(), self.config().election_timeout_max);
        found.retain(|(held, _)| held.map_or(0, |held| held.index) + TRANSFER_LAG_MAX >= last);
        Ok(found)
    }

    fn not_leader(&self) -> MembershipError {
        MembershipError::NotLeader { leader: self.leadership().borrow().leader.clone() }
    }

    /// Makes the changes that `plan` asks for, until it asks for none.
    async fn change(&self, plan: impl Fn(&Membership) -> Step) -> Result<(), MembershipError> {
        self.change_with(FormerVoters::Removed, plan).await
    }

    async fn change_with(
        &self,
        former: FormerVoters,
        plan: impl Fn(&Membership) -> Step,
    ) -> Result<(), MembershipError> {
        let limit = self.config().election_timeout_max * CHANGE_TIMEOUTS;
        let changed = timeout(limit, self.change_unbounded(former, plan)).await;
        changed.unwrap_or(Err(MembershipError::TimedOut))
    }

    async fn change_unbounded(
        &self,
        former: FormerVoters,
        plan: impl Fn(&Membership) -> Step,
    ) -> Result<(), MembershipError> {
        let started = Instant::now();
        let retain = former == FormerVoters::Learners;
        loop {
            let seen = self.raft().with_raft_state(|state| {
                let effective = state.membership_state.effective();
                let is_settled = effective.log_id() == state.membership_state.committed().log_id();
                let is_leader = state.server_state == ServerState::Leader;
                (is_leader, is_settled, effective.membership().clone())
            });
            let (is_leader, is_settled, membership) =
                seen.await.map_err(|_| MembershipError::Stopped)?;
            if !is_leader {
                return Err(self.not_leader());
            }
            // An earlier change must be committed first.
            let step = if is_settled {
                plan(&membership)
            } else {
                Step::Wait(String::from("another change is in progress"))
            };
            match step {
                Step::Done => return Ok(()),
                Step::Wait(reason) if is_settled => {
                    // A new leader hasn't received responses from all members yet.
                    if started.elapsed() > self.config().election_timeout_max {
                        return Err(MembershipError::Refused(reason));
                    }
                }
                Step::Wait(_) => {}
                Step::Change(change) => match self.raft().change_membership(change, retain).await {
                    Ok(_) => return Ok(()),
                    Err(error) => may_retry(error)?,
                },
            }
            sleep(self.config().heartbeat_interval).await;
        }
    }

    /// Returns when a member holds all entries that are in the log at the time of the call.
    async fn wait_caught_up(&self, id: NodeId) -> Result<(), MembershipError> {
        if id == self.id() {
            return Ok(());
        }
        let wanted = self.log().bounds().1;
        let held = |metrics: &openraft::RaftMetrics<Types>| {
            let replication = metrics.replication.as_ref()?;
            replication.get(&id).copied().flatten().map(from_log_id)
        };
        let wait = self.raft().wait(Some(CATCH_UP_MAX));
        let is_settled = |metrics: &openraft::RaftMetrics<Types>| {
            metrics.state != ServerState::Leader || held(metrics) >= wanted
        };
        match wait.metrics(is_settled, "caught up").await {
            Ok(metrics) if metrics.state == ServerState::Leader => Ok(()),
            Ok(_) => Err(MembershipError::OutcomeUnknown),
            Err(openraft::metrics::WaitError::ShuttingDown) => Err(MembershipError::Stopped),
            Err(openraft::metrics::WaitError::Timeout(..)) => Err(MembershipError::Behind {
                id,
                held: held(&self.raft().latest()).map_or(0, |held| held.index),
                wanted: wanted.map_or(0, |wanted| wanted.index),
            }),
        }
    }

    fn plan_removal(&self, membership: &Membership, id: NodeId, quorum: Quorum) -> Step {
        let is_voter = membership.voter_ids().any(|voter| voter == id);
        if is_voter {
            let mut voters = target_voters(membership);
            voters.remove(&id);
            self.plan_voters(membership, &voters, quorum)
        } else if membership.get_node(&id).is_some() {
            Step::Change(ChangeMembers::RemoveNodes(BTreeSet::from([id])))
        } else {
            Step::Done
        }
    }

    fn plan_voters(
        &self,
        membership: &Membership,
        voters: &BTreeSet<NodeId>,
        quorum: Quorum,
    ) -> Step {
        // A joint configuration with two voter sets is an unfinished change.
        if matches!(&membership.get_joint_config()[..], [only] if only == voters) {
            return Step::Done;
        }
        let responding = self.count_responsive(voters);
        if matches!(quorum, Quorum::Required) && responding * 2 <= voters.len() {
            return Step::Wait(format!(
                "of the {} servers that would vote, {responding} answer, which is no majority",
                voters.len()
            ));
        }
        Step::Change(ChangeMembers::ReplaceAllVoters(voters.clone()))
    }

    /// Returns how many of these servers are responsive, including this leader.
    fn count_responsive(&self, ids: &BTreeSet<NodeId>) -> usize {
        let metrics = self.raft().latest();
        let max_silence = self.config().election_timeout_max;
        let answers =
            |id| id == self.id() || is_responsive(&metrics, self.links(), id, max_silence);
        ids.iter().filter(|id| answers(**id)).count()
    }
}

/// Writes the membership that an operator recovered into the log as soon as this server leads, so that servers that join
/// later learn of it.
pub(crate) async fn write_recovered_membership(
    raft: Raft,
    recovered: RecoveredMembership,
    pause: Duration,
) {
    let mut has_failed = false;
    loop {
        let seen = raft.with_raft_state(|state| {
            let effective = state.membership_state.effective();
            let id = effective.log_id().map(from_log_id);
            let is_leader = state.server_state == ServerState::Leader;
            (is_leader, id, effective.membership().clone())
        });
        let Ok((is_leader, id, membership)) = seen.await else {
            return;
        };
        if id.is_some_and(|id| !recovered.covers(id)) {
            return;
        }
        if is_leader {
            let nodes = membership.nodes();
            let nodes = nodes.map(|(id, node)| (*id, node.clone())).collect();
            // The next iteration finds out whether it succeeded.
            let change = raft.change_membership(ChangeMembers::SetNodes(nodes), true);
            let written = timeout(pause * RENEWAL_HEARTBEATS, change).await;
            if !matches!(written, Ok(Ok(_))) && !std::mem::replace(&mut has_failed, true) {
                tracing::warn!("the members of raft/peers.json are not in the log yet, retrying");
            }
        }
        sleep(pause * RENEWAL_HEARTBEATS).await;
    }
}

/// Heartbeat intervals between two checks whether this server leads.
const RENEWAL_HEARTBEATS: u32 = 4;

/// Returns the current voters, or the new ones of a joint configuration.
fn target_voters(membership: &Membership) -> BTreeSet<NodeId> {
    let configs = membership.get_joint_config();
    configs.last().cloned().unwrap_or_default()
}

fn plan_node(membership: &Membership, id: NodeId, address: &Node) -> Step {
    if membership.get_node(&id) == Some(address) {
        Step::Done
    } else {
        Step::Change(ChangeMembers::SetNodes(BTreeMap::from([(id, address.clone())])))
    }
}

/// Returns `Ok` if a failed change may be retried, otherwise its error.
fn may_retry(error: RaftError<Types, ClientWriteError<Types>>) -> Result<(), MembershipError> {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            // Nothing was written. The next heartbeats decide whether this server still leads.
            if forward.reason == ForwardReason::LeaseExpired {
                return Ok(());
            }
            Err(MembershipError::NotLeader { leader: forwarded_leader(forward) })
        }
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) | RaftError::Fatal(_) => {
            Err(MembershipError::OutcomeUnknown)
        }
        // Another change was committed first, perhaps between the two steps of this one.
        RaftError::APIError(ClientWriteError::PreconditionFailed(_)) => Ok(()),
        RaftError::APIError(ClientWriteError::ChangeMembershipError(error)) => match error {
            error @ (ChangeMembershipError::EmptyMembership(_)
            | ChangeMembershipError::LearnerNotFound(_)) => {
                Err(MembershipError::Refused(error.to_string()))
            }
            // Another change is not committed yet, or this leader's own first entry.
            _ => Ok(()),
        },
    }
}
