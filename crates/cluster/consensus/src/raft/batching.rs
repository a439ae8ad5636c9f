//! Sends entries in batches to a follower that the quorum doesn't need.
//!
//! A message and its sync cost a follower about as much for one entry as for twenty. So while the log is busy and the other
//! voters keep up, a follower gets one message in each [`NOTICE_DELAY`]. An entry is committed by a majority of disks as
//! always. If one of the others falls behind, a write waits for the end of that pause, and the follower takes its place.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::stream::{self, Stream, StreamExt as _};
use locks::Mutex;
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, sleep_until};

use super::notices::NOTICE_DELAY;
use super::{LogId, Membership, Types};
use crate::peer::NodeId;

type Append = AppendEntriesRequest<Types>;

/// Decides which followers of this server may pause. Clones share the state.
#[derive(Clone, Debug)]
pub(crate) struct Batching {
    local: NodeId,
    state: Arc<Mutex<State>>,
}

#[derive(Debug, Default)]
struct State {
    /// One set of voters, or two while they are being changed.
    voters: Vec<BTreeSet<NodeId>>,
    followers: BTreeMap<NodeId, Follower>,
}

#[derive(Debug)]
struct Follower {
    acknowledged: LogId,
    pauses_until: Option<Instant>,
}

/// The entries of a request.
#[derive(Clone, Copy, Debug)]
struct Batch {
    first: LogId,
    last: LogId,
    /// When the next batch is due if the follower pauses; `None` if it must not.
    next_due: Option<Instant>,
}

impl Batch {
    /// Describes a request that is sent now, and was awaited since `began`.
    fn of(request: &Append, began: Instant) -> Option<Self> {
        let (first, last) = (request.entries.first()?.log_id, request.entries.last()?.log_id);
        let now = Instant::now();
        // After an idle time, the notice of the commit must not wait.
        let was_idle = now - began >= NOTICE_DELAY;
        let is_catching_up = request.leader_commit > Some(last);
        let next_due = (!was_idle && !is_catching_up).then(|| now + NOTICE_DELAY);
        Some(Self { first, last, next_due })
    }
}

impl Batching {
    pub(crate) fn new(local: NodeId) -> Self {
        Self { local, state: Arc::default() }
    }

    /// Updates the voters from the current membership.
    pub(crate) fn update(&self, membership: &Membership) {
        let mut state = self.state.lock();
        state.voters.clone_from(membership.get_joint_config());
        state.followers.retain(|id, _| membership.get_node(id).is_some());
    }

    /// Passes on the requests for a follower, with its pauses. `written_end` returns the end of the log on this server's disk.
    ///
    /// The caller must ask for a request only when the one before is acknowledged. The library reads the entries at that
    /// moment, so a request has all that have gathered in the pause.
    pub(super) fn pace<Requests, WrittenEnd>(
        self,
        follower: NodeId,
        requests: Requests,
        written_end: WrittenEnd,
    ) -> impl Stream<Item = Append>
    where
        Requests: Stream<Item = Append> + Unpin,
        WrittenEnd: Fn() -> u64,
    {
        let start = (self, requests, written_end, None);
        stream::unfold(start, move |(batching, mut requests, written_end, sent)| async move {
            if let Some(batch) = sent
                && let Some(due) = batching.acknowledge(follower, batch, written_end())
            {
                sleep_until(due).await;
            }
            let began = Instant::now();
            let request = requests.next().await?;
            let sent = Batch::of(&request, began);
            Some((request, (batching, requests, written_end, sent)))
        })
    }

    /// Records that a follower has stored a batch. Returns the end of its pause, if a quorum of servers that don't pause has
    /// stored the first entry sooner.
    fn acknowledge(&self, follower: NodeId, batch: Batch, written_end: u64) -> Option<Instant> {
        let (mut state, now) = (self.state.lock(), Instant::now());
        let keeps_up = |id: NodeId| {
            if id == self.local {
                return written_end > batch.first.index;
            }
            let Some(other) = state.followers.get(&id) else { return false };
            let is_pausing = other.pauses_until.is_some_and(|until| until > now);
            id != follower && !is_pausing && other.acknowledged >= batch.first
        };
        let is_quorum = |voters: &BTreeSet<NodeId>| {
            voters.iter().filter(|id| keeps_up(**id)).count() * 2 > voters.len()
        };
        let is_needed = state.voters.is_empty() || !state.voters.iter().all(is_quorum);
        let pauses_until = batch.next_due.filter(|due| !is_needed && *due > now);
        state.followers.insert(follower, Follower { acknowledged: batch.last, pauses_until });
        pauses_until
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::log::EntryId;
    use crate::raft::{Entry, Vote, to_log_id};

    fn id(index: u64) -> LogId {
        to_log_id(EntryId { term: 1, index })
    }

    /// Returns the state of the leader 1.
    fn batching(voters: &[&[NodeId]]) -> Batching {
        let batching = Batching::new(1);
        batching.state.lock().voters =
            voters.iter().map(|set| set.iter().copied().collect()).collect();
        batching
    }

    /// Lets followers acknowledge the entry 7 in this order, and returns those that pause.
    fn pausing(voters: &[&[NodeId]], written_end: u64, order: &[NodeId]) -> Vec<NodeId> {
        let batching = batching(voters);
        let next_due = Some(Instant::now() + NOTICE_DELAY);
        let batch = Batch { first: id(7), last: id(7), next_due };
        let pauses = |id: &NodeId| batching.acknowledge(*id, batch, written_end).is_some();
        order.iter().copied().filter(pauses).collect()
    }

    #[tokio::test(start_paused = true)]
    async fn only_followers_beyond_the_quorum_pause() {
        assert_eq!(pausing(&[&[1, 2, 3]], 8, &[3, 2]), [2]);
        assert_eq!(pausing(&[&[1, 2, 3, 4, 5]], 8, &[2, 3, 4, 5]), [4, 5]);
        // A follower that pauses makes no other one dispensable.
        assert_eq!(pausing(&[&[1, 2, 3]], 8, &[3, 2, 3]), [2]);
        assert_eq!(pausing(&[&[1, 2, 3, 4, 5]], 8, &[2, 3, 4, 2, 3]), [4]);
        // Nor does a learner.
        assert_eq!(pausing(&[&[1, 2, 3]], 8, &[9, 2, 3, 9]), [3, 9]);
        // Both sets of voters need their majority.
        assert_eq!(pausing(&[&[1, 2, 3], &[1, 3, 4]], 8, &[2, 3, 4]), [4]);
        // The leader's disk is the slowest.
        assert!(pausing(&[&[1, 2, 3]], 7, &[2, 3]).is_empty());
        assert!(pausing(&[], 8, &[2, 3]).is_empty());
    }

    /// Takes the wait for each request, its only entry and its commit index. Returns when each is sent to the follower 3,
    /// while the follower 2 has all entries up to `other`.
    async fn sent(other: u64, requests: &[(u64, u64, u64)]) -> Vec<u128> {
        let batching = batching(&[&[1, 2, 3]]);
        batching.acknowledge(2, Batch { first: id(1), last: id(other), next_due: None }, 100);
        let requests = stream::iter(requests).then(|&(wait, index, commit)| async move {
            tokio::time::sleep(Duration::from_millis(wait)).await;
            let entries = vec![Entry { log_id: id(index), payload: openraft::EntryPayload::Blank }];
            let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(id(commit)));
            Append { vote, prev_log_id: None, entries, leader_commit }
        });
        let start = Instant::now();
        let sent = batching.pace(3, Box::pin(requests), || 100);
        sent.map(|_| start.elapsed().as_millis()).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_pauses_until_the_other_falls_behind() {
        assert_eq!(sent(2, &[(0, 1, 0), (0, 2, 1), (0, 3, 2), (0, 4, 3)]).await, [0, 5, 10, 10]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_does_not_pause_after_an_idle_time_or_while_it_catches_up() {
        assert_eq!(sent(9, &[(50, 1, 0), (0, 2, 1), (0, 3, 2)]).await, [50, 50, 55]);
        assert_eq!(sent(9, &[(0, 1, 3), (0, 2, 3), (0, 3, 3), (0, 4, 3)]).await, [0, 0, 0, 5]);
    }
}
