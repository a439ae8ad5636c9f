//! Lets notices of commits ride on the next append request.

use std::time::Duration;

use futures::stream::{self, Stream, StreamExt as _};
use openraft::raft::AppendEntriesRequest;
use tokio::time::{Instant, timeout_at};

use super::Types;

/// How long a notice waits for entries. Followers apply an entry up to this much later.
const NOTICE_DELAY: Duration = Duration::from_millis(5);

type Append = AppendEntriesRequest<Types>;

/// Drops each request without entries that another follows in time, since that one has its commit index.
///
/// A heartbeat is the only request of its stream, and so doesn't wait.
pub(super) fn coalesce(requests: impl Stream<Item = Append> + Unpin) -> impl Stream<Item = Append> {
    stream::unfold(requests.fuse(), |mut requests| async move {
        let mut request = requests.next().await?;
        let deadline = Instant::now() + NOTICE_DELAY;
        while request.entries.is_empty()
            && let Ok(Some(next)) = timeout_at(deadline, requests.next()).await
        {
            request = next;
        }
        Some((request, requests))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::log::EntryId;
    use crate::raft::{Entry, Vote, to_log_id};

    #[tokio::test(start_paused = true)]
    async fn a_notice_waits_for_entries_and_then_goes_alone() {
        let id = |index| to_log_id(EntryId { term: 1, index });
        // The pause before each request, its number of entries, and its commit index.
        let requests = stream::iter([(0, 0, 1), (3, 1, 2), (0, 0, 3), (3, 0, 4), (20, 0, 5)]);
        let requests = requests.then(|(pause, count, commit)| async move {
            tokio::time::sleep(Duration::from_millis(pause)).await;
            let entries =
                vec![Entry { log_id: id(9), payload: openraft::EntryPayload::Blank }; count];
            let (vote, leader_commit) = (Vote::new_committed(1, 1), Some(id(commit)));
            Append { vote, prev_log_id: None, entries, leader_commit }
        });
        let start = Instant::now();
        let sent = coalesce(Box::pin(requests));
        let sent = sent.map(|it| (start.elapsed().as_millis(), it.leader_commit.unwrap().index));
        assert_eq!(sent.collect::<Vec<_>>().await, [(3, 2), (8, 4), (26, 5)]);
    }
}
