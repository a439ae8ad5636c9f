//! Delays the notices of commits while the log is busy: they ride on the next append request, and a follower applies several
//! entries at once.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use locks::Mutex;
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::Types;

/// How long a notice waits for entries. Followers apply an entry up to this much later.
///
/// A log that has had no request for as long is idle. Its next entries are unlikely to be followed by more in time.
pub(super) const NOTICE_DELAY: Duration = Duration::from_millis(5);

type Append = AppendEntriesRequest<Types>;

/// Drops each request without entries that another follows in time, since that one has its commit index.
///
/// The notice for the entries that have ended an idle time doesn't wait. Nor does a heartbeat, the only request of its stream.
pub(super) fn coalesce(requests: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    stream::unfold((requests.fuse(), false), |(mut requests, was_idle)| async move {
        let began = Instant::now();
        let mut request = requests.next().await?;
        let arrived = Instant::now();
        if !request.entries.is_empty() {
            let is_idle = arrived - began >= NOTICE_DELAY;
            return Some((request, (requests, is_idle)));
        }
        while !was_idle
            && request.entries.is_empty()
            && let Ok(Some(next)) = timeout_at(arrived + NOTICE_DELAY, requests.next()).await
        {
            request = next;
        }
        Some((request, (requests, false)))
    })
}

/// When a follower last took a commit index from its leader.
#[derive(Debug, Default)]
pub(crate) struct LastNotice(Mutex<Option<Instant>>);

impl LastNotice {
    /// Returns whether the follower ignores the commit index of a request, because it has just taken one and another will
    /// follow. An entry is applied in a batch with a quarter of the CPU time that it takes alone.
    pub(crate) fn skips(&self, request: &Append, arrived: Instant) -> bool {
        let last_entry = request.entries.last().map(|entry| entry.log_id);
        let awaits_commit = last_entry > request.leader_commit;
        let mut taken = self.0.lock();
        if awaits_commit && taken.is_some_and(|taken| arrived < taken + NOTICE_DELAY) {
            return true;
        }
        *taken = Some(arrived);
        false
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::EntryId;
    use crate::raft::{Entry, Vote, to_log_id};

    /// Returns a request with copies of the entry 9.
    fn request(count: usize, commit: u64) -> Append {
        let id = |index| to_log_id(EntryId { term: 1, index });
        let entries = vec![Entry { log_id: id(9), payload: openraft::EntryPayload::Blank }; count];
        let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(id(commit)));
        Append { vote, prev_log_id: None, entries, leader_commit }
    }

    /// Takes the pause before each request, its number of entries, and its commit index. Returns the times and the commit
    /// indexes of those that are sent.
    async fn sent(requests: &[(u64, usize, u64)]) -> Vec<(u128, u64)> {
        let requests = stream::iter(requests).then(|&(pause, count, commit)| async move {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            request(count, commit)
        });
        let start = Instant::now();
        let sent = coalesce(Box::pin(requests));
        let timed = |sent: Append| (start.elapsed().as_millis(), sent.leader_commit.unwrap().index);
        sent.map(timed).collect().await
    }

    #[tokio::test(start_paused = true)]
    async fn a_notice_waits_for_entries_and_then_goes_alone() {
        let requests = [(0, 0, 1), (3, 1, 2), (0, 0, 3), (3, 0, 4), (20, 0, 5)];
        assert_eq!(sent(&requests).await, [(3, 2), (8, 4), (26, 5)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_follower_skips_only_a_notice_that_another_will_follow() {
        let (last, start) = (LastNotice::default(), Instant::now());
        for (arrived, count, commit, skips) in [
            (0, 1, 1, false),
            (2, 1, 2, true),
            (4, 1, 3, true),
            (5, 1, 4, false),
            (6, 0, 5, false),
            (7, 1, 9, false),
        ] {
            let at = start + Duration::from_millis(arrived);
            assert_eq!(last.skips(&request(count, commit), at), skips, "at {arrived} ms");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn only_the_first_notice_after_an_idle_time_goes_at_once() {
        let requests = [(50, 1, 0), (1, 0, 1), (1, 1, 1), (1, 0, 2), (1, 1, 2)];
        assert_eq!(sent(&requests).await, [(50, 0), (51, 1), (52, 1), (54, 2)]);
    }
}
