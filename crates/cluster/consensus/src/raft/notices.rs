//! Lets notices of commits ride on the next append request, while the log is busy.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::Types;

/// How long a notice waits for entries. Followers apply an entry up to this much later.
///
/// A log that has had no request for as long is idle. Its next entries are unlikely to be followed by more in time.
const NOTICE_DELAY: Duration = Duration::from_millis(5);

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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::EntryId;
    use crate::raft::{Entry, Vote, to_log_id};

    /// Takes the pause before each request, its number of entries, and its commit index. Returns the times and the commit
    /// indexes of those that are sent.
    async fn sent(requests: &[(u64, usize, u64)]) -> Vec<(u128, u64)> {
        let id = |index| to_log_id(EntryId { term: 1, index });
        let requests = stream::iter(requests).then(|&(pause, count, commit)| async move {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let entries =
                vec![Entry { log_id: id(9), payload: openraft::EntryPayload::Blank }; count];
            let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(id(commit)));
            Append { vote, prev_log_id: None, entries, leader_commit }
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
    async fn only_the_first_notice_after_an_idle_time_goes_at_once() {
        let requests = [(50, 1, 0), (1, 0, 1), (1, 1, 1), (1, 0, 2), (1, 1, 2)];
        assert_eq!(sent(&requests).await, [(50, 0), (51, 1), (52, 1), (54, 2)]);
    }
}
