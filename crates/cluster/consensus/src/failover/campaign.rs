//! An election before the Raft library's timeout, among followers that are free to replace their leader.
//!
//! The library starts no pre-vote while its own lease runs, so the round is counted here.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt as _};
use rand::RngExt as _;
use tokio::time::{Instant, sleep, sleep_until};

use super::Failover;
use crate::lease::Rival;
use crate::peer::NodeId;
use crate::raft::codec::Candidacy;
use crate::raft::network::to_peer;
use crate::raft::runtime::SeededRng;
use crate::raft::{Membership, Vote};

/// The longest pause between two rounds of pre-votes, in steps.
const PAUSE_STEPS_MAX: u32 = 4;

/// The steps for which a server that has got a pre-vote is left to win.
const RIVAL_STEPS: u32 = 3;

/// The steps after which an election without a winner is repeated. They double each time.
const ELECTION_STEPS: u32 = 5;

impl Failover {
    /// Stands for election until there is a leader, or the library's own timeout has passed.
    pub(super) async fn campaign(&self, leader: Vote) {
        let (step, absent) = (self.step, leader.leader_id.voted_for);
        let end = Instant::now() + self.config.election_timeout_max * 2;
        // All leases end together. Taking turns avoids split votes, and the first turn waits for the others' leases.
        let voters = self.view().await.map(|(_, membership, _)| membership).unwrap_or_default();
        let earlier = voters.voter_ids().filter(|id| *id != absent && *id < self.id).count();
        sleep(step / 4 + step * u32::try_from(earlier).unwrap_or(0)).await;
        let (mut pause, mut election) = (step / 2, step * ELECTION_STEPS);
        while self.granted.released() == Some(leader) && Instant::now() < end {
            if let Some(until) = self.granted.rival().map(|rival| self.left_to(rival))
                && Instant::now() < until
            {
                sleep_until(until + jitter(step)).await;
                continue;
            }
            let Some((vote, membership, request)) = self.view().await else { return };
            let is_voter = membership.voter_ids().any(|id| id == self.id);
            if (vote.committed && vote != leader) || !is_voter || self.lost_tail.is_incomplete() {
                return;
            }
            let rival = self.granted.rival();
            let has_quorum = self.poll(&membership, request, absent).await;
            // Of two servers that have supported each other, the one with the lower id stands.
            let yields =
                self.granted.rival().is_some_and(|it| Some(it) != rival && it.id < self.id);
            if has_quorum && !yields && self.stand(leader, vote).await {
                sleep(election + jitter(election)).await;
                election *= 2;
            } else {
                sleep(pause + jitter(step / 2)).await;
                pause = (pause * 2).min(step * PAUSE_STEPS_MAX);
            }
        }
    }

    /// Asks for pre-votes as soon as no lease from before this server's start can last, in case all servers have restarted.
    ///
    /// The followers of a living leader refuse them. It ends with the first election or leader, or with the library's timeout.
    pub(super) async fn campaign_after_start(&self) {
        let Some((at_start, ..)) = self.view().await else { return };
        if at_start.leader_id.term == 0 {
            return;
        }
        let end = Instant::now() + self.config.election_timeout_max;
        sleep_until(self.network.stands_from).await;
        while Instant::now() < end {
            sleep(self.step / 2 + jitter(self.step * PAUSE_STEPS_MAX)).await;
            let Some((vote, membership, _)) = self.view().await else { return };
            let is_voter = membership.voter_ids().any(|id| id == self.id);
            let may_stand =
                is_voter && !self.lost_tail.is_incomplete() && !self.network.fence.is_raised();
            if vote != at_start || vote.committed || !may_stand {
                return;
            }
            // It fails only when this server has stopped.
            let _ = self.raft.trigger().elect(true).await;
        }
    }

    /// Returns until when this server doesn't compete with a rival.
    fn left_to(&self, rival: Rival) -> Instant {
        let pause =
            if rival.has_vote { self.config.election_timeout_min } else { self.step * RIVAL_STEPS };
        rival.at + pause
    }

    /// Returns the library's vote and membership, and the request for a pre-vote.
    async fn view(&self) -> Option<(Vote, Membership, Candidacy)> {
        let (id, log) = (self.id, self.network.log.clone());
        let view = self.raft.with_raft_state(move |state| {
            let vote = *state.vote_ref();
            let last = log.bounds().1.map(crate::raft::to_log_id);
            let request = Candidacy::new(Vote::new(vote.leader_id.term + 1, id), last);
            (vote, state.membership_state.effective().membership().clone(), request)
        });
        view.await.ok()
    }

    /// Returns whether a majority of each set of voters would elect this server.
    async fn poll(&self, membership: &Membership, request: Candidacy, absent: NodeId) -> bool {
        let others = membership.voter_ids().filter(|id| ![self.id, absent].contains(id));
        let ask = |id| {
            let peer = to_peer(id, membership.get_node(&id)?);
            Some(async move {
                let timeout = self.config.heartbeat_interval;
                let answer = self.network.pre_vote(&peer, request, timeout).await;
                answer.is_ok_and(|answer| answer.vote_granted).then_some(id)
            })
        };
        let mut answers: FuturesUnordered<_> = others.filter_map(ask).collect();
        let mut granted = BTreeSet::from([self.id]);
        while let Some(voter) = answers.next().await {
            granted.extend(voter);
            let is_majority =
                |set: &BTreeSet<_>| set.intersection(&granted).count() * 2 > set.len();
            if membership.get_joint_config().iter().all(is_majority) {
                return true;
            }
        }
        false
    }

    /// Votes for this server, unless it has renewed the lease or changed its vote meanwhile.
    async fn stand(&self, leader: Vote, vote: Vote) -> bool {
        let _no_appends = self.append_lock.write().await;
        let is_free = self.view().await.is_some_and(|(now, ..)| now == vote)
            && self.granted.released() == Some(leader)
            && !self.lost_tail.is_incomplete();
        // The second call returns when the library has handled the first.
        is_free && self.raft.trigger().elect(false).await.is_ok() && self.view().await.is_some()
    }
}

fn jitter(max: Duration) -> Duration {
    max.mul_f64(SeededRng.random())
}
