//! Adapter from the Raft library to the segmented log.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use futures::Stream;
use futures::stream;
use locks::Mutex;
use openraft::storage::{IOFlushed, RaftLogStorage};
use openraft::{EntryPayload, LogState, OptionalSend, RaftLogReader};

use super::codec::{self, Malformed};
use super::{Entry, LogId, Types, Vote, from_log_id, to_log_id};
use crate::durable;
use crate::election_pause::ElectionPause;
use crate::fence::{Cause, Fence};
use crate::log::{Log, completion};
use crate::recovery::RecoveredMembership;

/// Maximum size of the entries in one message or one read, unless a single entry is larger.
pub(super) const BATCH_BYTES: usize = 1 << 20;

/// The log and the vote. Clones share them.
#[derive(Clone, Debug)]
pub(crate) struct Storage {
    log: Log,
    vote: Arc<Mutex<Option<Vote>>>,
    /// Membership that replaces those in the log.
    recovered: Option<Arc<RecoveredMembership>>,
    fence: Fence,
    pause: ElectionPause,
}

impl Storage {
    pub(crate) fn new(
        log: Log,
        vote: Option<Vote>,
        recovered: Option<RecoveredMembership>,
        fence: Fence,
        pause: ElectionPause,
    ) -> Self {
        let vote = Arc::new(Mutex::new(vote));
        Self { recovered: recovered.map(Arc::new), log, vote, fence, pause }
    }

    /// Writes the last vote again.
    pub(crate) fn rewrite_vote(&self) {
        if let Some(vote) = *self.vote.lock() {
            self.log.replace(durable::VOTE_FILE, codec::encode_vote(&vote), Box::new(drop));
        }
    }

    fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let entries = self.log.read(start, end, bytes_max)?;
        entries
            .into_iter()
            .map(|entry| {
                let mut entry = codec::from_log_entry(entry).map_err(damaged)?;
                if let EntryPayload::Membership(membership) = &mut entry.payload
                    && let Some(recovered) = &self.recovered
                    && recovered.covers(from_log_id(entry.log_id))
                {
                    *membership = recovered.membership.clone();
                }
                Ok(entry)
            })
            .collect()
    }
}

fn damaged(Malformed(reason): Malformed) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("malformed log entry: {reason}"))
}

/// Returns the start and the exclusive end of a range.
fn bounds(range: &impl RangeBounds<u64>) -> (u64, u64) {
    let start = match range.start_bound() {
        Bound::Included(start) => *start,
        Bound::Excluded(start) => start.saturating_add(1),
        Bound::Unbounded => 0,
    };
    let end = match range.end_bound() {
        Bound::Included(end) => end.saturating_add(1),
        Bound::Excluded(end) => *end,
        Bound::Unbounded => u64::MAX,
    };
    (start, end)
}

impl RaftLogReader<Types> for Storage {
    async fn entries_stream<RB>(
        &mut self,
        range: RB,
    ) -> impl Stream<Item = io::Result<Entry>> + OptionalSend
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        let storage = &*self;
        // The library collects all entries before it applies them (its `core/sm/worker/reader.rs`), so a long backlog would be
        // one step of the event loop.
        stream::try_unfold(
            (start, VecDeque::new()),
            move |(next, mut read): (u64, VecDeque<Entry>)| async move {
                if read.is_empty() && next < end {
                    if next > start {
                        tokio::task::yield_now().await;
                    }
                    read = storage.read(next, end, BATCH_BYTES)?.into();
                }
                Ok(read.pop_front().map(|entry| (entry, (next + 1, read))))
            },
        )
    }

    async fn try_get_log_entries<RB>(&mut self, range: RB) -> io::Result<Vec<Entry>>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let (start, end) = bounds(&range);
        self.read(start, end, usize::MAX)
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        match self.read(start, end, BATCH_BYTES) {
            // An error would stop the server. The library takes no entries for a heartbeat, which `Connection` makes fail
            // until a checkpoint has replaced them.
            Err(_)
                if self.log.may_be_unreadable(start)
                    && self.log.committed().is_some_and(|committed| start <= committed.index) =>
            {
                Ok(Vec::new())
            }
            read => read,
        }
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        // With a committed vote, the library would neither vote nor stand for a maximum election timeout after the start
        // (`startup` in its `engine/engine_impl.rs`). No leader relies on a lease that long, and the request handler waits
        // out the real one.
        Ok(self.vote.lock().map(|vote| Vote { committed: false, ..vote }))
    }
}

impl RaftLogStorage<Types> for Storage {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> io::Result<LogState<Types>> {
        let (dropped, last) = self.log.bounds();
        Ok(LogState {
            last_purged_log_id: dropped.map(to_log_id),
            last_log_id: last.map(to_log_id),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        // Set first, so that `rewrite_vote` can't queue an older one behind it. The library reads it only at its start.
        let before = self.vote.lock().replace(*vote);
        if before == Some(*vote) {
            // The leader from before the start still leads.
            return Ok(());
        }
        let (done, saved) = completion();
        self.log.replace(durable::VOTE_FILE, codec::encode_vote(vote), done);
        // The same vote is on disk with all entries before it, and this only adds that it has won. The library handles no
        // heartbeat while it waits here, and the winner's entries are written after this anyway.
        let is_saved = before.is_some_and(|before| before.leader_id == vote.leader_id);
        if !is_saved {
            self.pause.around(saved).await?;
        }
        if vote.committed {
            self.pause.note_winner();
        }
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        if let Some(committed) = committed {
            self.log.mark_committed(from_log_id(committed));
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        Ok(self.log.committed().map(to_log_id))
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types>) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries = entries.into_iter().map(|entry| codec::to_log_entry(&entry)).collect();
        self.log.append(entries, Box::new(move |outcome| callback.io_completed(outcome)));
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> io::Result<()> {
        // The fence refuses the requests that lead here. This covers two of them that arrive at once.
        if let Some(committed) = self.log.committed()
            && last.is_none_or(|last| last.index < committed.index)
        {
            self.fence.raise(Cause::Contradicted(committed));
            return Err(io::Error::other(Cause::Contradicted(committed)));
        }
        let (done, cut) = completion();
        self.log.truncate_after(last.map(from_log_id), done);
        cut.await
    }

    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        // Not awaited: removing files takes time, and entries that reappear after a crash do no harm.
        self.log.drop_through(from_log_id(log_id), Box::new(drop));
        Ok(())
    }
}
