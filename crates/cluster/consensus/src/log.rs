//! The segmented log: append, truncate the tail, drop the head.
//!
//! [`Log`] is the shared handle: it queues operations for the [`writer`] and returns at once, and reads recent entries from
//! memory. The writer takes the queued operations as a group, and syncs each group once.
//! [`recover`] validates the files at a start.
//! The format is described in `docs/internals/data-directory.md`.

pub(crate) mod damage;
pub(crate) mod record;
pub(crate) mod recover;
pub(crate) mod segment;
mod spare;
mod torn;
pub(crate) mod writer;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use locks::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Notify, oneshot};
use tokio::time::Instant;

pub(crate) use record::{Body, Entry, EntryId};
use record::{Decoded, Record};
use segment::Segment;

use crate::disk::{Disk, File};
use crate::metrics;
use crate::space::SpaceState;

/// Called when an operation is on disk, or has failed.
pub(crate) type Callback = Box<dyn FnOnce(io::Result<()>) + Send>;

/// Returns a callback, and a future that resolves to its argument.
pub(crate) fn completion() -> (Callback, impl Future<Output = io::Result<()>>) {
    let (sender, receiver) = oneshot::channel();
    let done: Callback = Box::new(move |outcome| {
        // The caller may have stopped waiting.
        let _ = sender.send(outcome);
    });
    (
        done,
        async move { receiver.await.unwrap_or_else(|_| Err(io::Error::other("the log is closed"))) },
    )
}

/// Sizes of segments and of the cache, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Sizes {
    /// Size of the first segment in an empty directory.
    pub(crate) first_segment: u64,
    /// Size of the other segments.
    pub(crate) segment: u64,
    /// Size of the entries kept in memory.
    pub(crate) cache: usize,
}

/// An operation for the writer. Operations are performed in order.
pub(crate) enum Operation {
    Append {
        entries: Vec<Entry>,
        done: Callback,
    },
    /// Truncates the log after this entry.
    TruncateAfter {
        keep: Option<EntryId>,
        done: Callback,
    },
    /// Drops the entries up to this one, which needn't exist.
    DropThrough {
        id: EntryId,
        done: Callback,
    },
    /// Replaces a small file.
    Replace {
        file: &'static str,
        bytes: Vec<u8>,
        done: Callback,
    },
    /// Removes a small file.
    Remove {
        file: &'static str,
        done: Callback,
    },
    /// Waits for the operations before it.
    Barrier {
        done: Callback,
    },
}

/// Shared handle on the log, for appending and reading.
#[derive(Clone)]
pub(crate) struct Log {
    shared: Arc<Shared>,
}

struct Shared {
    disk: Arc<dyn Disk>,
    sizes: Sizes,
    space: SpaceState,
    state: Mutex<State>,
    /// Wakes the writer if it is a thread.
    wake_thread: Condvar,
    /// Wakes the writer if it is a task.
    wake_task: Notify,
    /// Notified once, when the writer has failed.
    failed: Notify,
    /// Notified when a segment can't be read.
    damaged: Notify,
}

#[derive(Default)]
struct State {
    /// The last entry that was dropped from the head.
    dropped: Option<EntryId>,
    /// The last entry, on disk or not.
    last: Option<EntryId>,
    /// The newest entries, up to `last` and without gaps.
    cache: VecDeque<Entry>,
    cache_bytes: usize,
    /// End of the entries that can be read from segments.
    written_end: u64,
    segments: VecDeque<Segment>,
    committed: Option<EntryId>,
    queue: Vec<Operation>,
    /// Time of the writer's last progress while operations are pending.
    stalled_since: Option<Instant>,
    /// How long the last group took to write and sync.
    last_sync: Option<Duration>,
    is_writer_idle: bool,
    is_closing: bool,
    /// Whether a full disk is a failure, because the member is shutting down.
    is_stopping: bool,
    failure: Option<String>,
    /// The number of the newest segment that couldn't be read, and why.
    damage: Option<(u64, String)>,
    counts: Counts,
}

/// Counters since the start.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    /// Groups that were synced.
    pub(crate) syncs: u64,
    /// Entries in them.
    pub(crate) entries: u64,
    /// Bytes in them.
    pub(crate) bytes: u64,
}

/// Approximate memory overhead of an entry in bytes.
const ENTRY_OVERHEAD: usize = 64;

/// Bytes to read from a segment at a time, unless a single record is larger.
const READ_BYTES: u64 = 256 << 10;

impl Log {
    pub(crate) fn new(disk: Arc<dyn Disk>, sizes: Sizes, recovered: recover::RecoveredLog) -> Self {
        let state = State {
            dropped: recovered.dropped,
            last: recovered.last,
            written_end: recovered.last.map_or(0, |last| last.index + 1),
            segments: recovered.segments,
            committed: recovered.committed,
            ..State::default()
        };
        let shared = Shared {
            space: SpaceState::new(&disk, sizes.segment),
            disk,
            sizes,
            state: Mutex::new(state),
            wake_thread: Condvar::new(),
            wake_task: Notify::new(),
            failed: Notify::new(),
            damaged: Notify::new(),
        };
        Self { shared: Arc::new(shared) }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.shared.state.lock()
    }

    /// Returns the last dropped entry, which is before the first one in the log, and the last entry.
    pub(crate) fn bounds(&self) -> (Option<EntryId>, Option<EntryId>) {
        let state = self.state();
        (state.dropped, state.last.max(state.dropped))
    }

    pub(crate) fn committed(&self) -> Option<EntryId> {
        self.state().committed
    }

    pub(crate) fn space(&self) -> &SpaceState {
        &self.shared.space
    }

    /// Makes the writer fail rather than wait for space, so that those who wait for it can end.
    pub(crate) fn stop_waiting(&self) {
        self.state().is_stopping = true;
    }

    pub(crate) fn counts(&self) -> Counts {
        self.state().counts
    }

    /// Returns the time since the writer's last progress, or zero if nothing is pending.
    pub(crate) fn stalled_for(&self) -> Duration {
        let since = self.state().stalled_since;
        since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Returns how long the last write with a single sync took; `None` before the first one.
    pub(crate) fn last_sync(&self) -> Option<Duration> {
        self.state().last_sync
    }

    /// Returns the index after the last entry that is on disk.
    pub(crate) fn written_end(&self) -> u64 {
        self.state().written_end
    }

    /// Waits until the writer fails, and returns the reason.
    pub(crate) async fn failed(&self) -> String {
        loop {
            let mut failed = pin!(self.shared.failed.notified());
            // Registered before the check, so that no failure is missed.
            failed.as_mut().enable();
            if let Some(failure) = self.state().failure.clone() {
                return failure;
            }
            failed.await;
        }
    }

    /// Marks the entries up to this one as committed. The mark is written with the next entries, or when the log has been
    /// idle for a moment.
    pub(crate) fn mark_committed(&self, id: EntryId) {
        let mut state = self.state();
        state.committed = state.committed.max(Some(id));
    }

    /// Appends entries. They can be read at once; `done` is called when they are on disk.
    pub(crate) fn append(&self, entries: Vec<Entry>, done: Callback) {
        let mut state = self.state();
        for entry in &entries {
            state.last = Some(entry.id);
            state.cache_bytes += entry.body.bytes().len() + ENTRY_OVERHEAD;
            state.cache.push_back(entry.clone());
        }
        self.queue(state, Operation::Append { entries, done });
    }

    /// Truncates the log after `keep`; `done` is called when that is durable.
    pub(crate) fn truncate_after(&self, keep: Option<EntryId>, done: Callback) {
        let mut state = self.state();
        let index = keep.map_or(0, |keep| keep.index + 1);
        while state.cache.back().is_some_and(|entry| entry.id.index >= index) {
            state.pop_newest();
        }
        metrics::count_between(&metrics::TAIL_TRUNCATIONS, keep, state.last);
        state.last = keep;
        self.queue(state, Operation::TruncateAfter { keep, done });
    }

    /// Drops the entries up to this one. Later entries stay if they follow it without a gap.
    pub(crate) fn drop_through(&self, id: EntryId, done: Callback) {
        let mut state = self.state();
        while state.cache.front().is_some_and(|entry| entry.id.index <= id.index) {
            state.pop_oldest();
        }
        metrics::count_between(&metrics::HEAD_TRUNCATIONS, state.dropped, state.last.min(Some(id)));
        state.dropped = state.dropped.max(Some(id));
        if state.last.is_none_or(|last| last.index <= id.index) {
            state.last = Some(id);
        }
        self.queue(state, Operation::DropThrough { id, done });
    }

    /// Replaces a small file atomically and durably.
    pub(crate) fn replace(&self, file: &'static str, bytes: Vec<u8>, done: Callback) {
        metrics::STABLE_SETS.increment(1);
        self.queue(self.state(), Operation::Replace { file, bytes, done });
    }

    /// Removes a small file durably. Does nothing if there is none.
    pub(crate) fn remove(&self, file: &'static str, done: Callback) {
        self.queue(self.state(), Operation::Remove { file, done });
    }

    /// Returns when all operations that were queued before are on disk.
    pub(crate) async fn barrier(&self) -> io::Result<()> {
        let (done, passed) = completion();
        self.queue(self.state(), Operation::Barrier { done });
        passed.await
    }

    /// Makes the writer finish the queued operations and end.
    pub(crate) fn close(&self) {
        let mut state = self.state();
        state.is_closing = true;
        self.wake(state);
    }

    fn queue(&self, mut state: MutexGuard<'_, State>, operation: Operation) {
        if let Some(failure) = state.failure.clone() {
            drop(state);
            operation.fail(&failure);
        } else if state.is_closing {
            drop(state);
            operation.fail("the log is closed");
        } else {
            // The queue is bounded by its producers: each waits for the result of its operation, and the Raft library
            // bounds the entries in flight.
            state.queue.push(operation);
            state.stalled_since.get_or_insert_with(Instant::now);
            self.wake(state);
        }
    }

    fn wake(&self, mut state: MutexGuard<'_, State>) {
        let waits = std::mem::take(&mut state.is_writer_idle);
        drop(state);
        if waits {
            self.shared.wake_thread.notify_one();
            self.shared.wake_task.notify_one();
        }
    }

    /// Reads the entries from `start` to `end` (exclusive), up to about `bytes_max` bytes but at least one entry.
    pub(crate) fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut entries = Vec::new();
        let mut bytes = 0;
        let mut next = start;
        while next < end && (entries.is_empty() || bytes < bytes_max) {
            let span = {
                let state = self.state();
                if state.dropped.is_some_and(|dropped| next <= dropped.index) {
                    return Err(io::Error::new(
                        io::ErrorKind::NotFound,
                        format!("log entry {next} has been dropped"),
                    ));
                }
                let oldest = state.cache.front().map_or(u64::MAX, |entry| entry.id.index);
                if next >= oldest {
                    let skip = usize::try_from(next - oldest).unwrap_or(usize::MAX);
                    for entry in state.cache.iter().skip(skip) {
                        if entry.id.index >= end || (!entries.is_empty() && bytes >= bytes_max) {
                            break;
                        }
                        bytes += entry.body.bytes().len() + ENTRY_OVERHEAD;
                        entries.push(entry.clone());
                    }
                    return Ok(entries);
                }
                state.span(next, end.min(oldest))
            };
            let Some(span) = span else { break };
            next += span.offsets.len() as u64;
            let before = entries.len();
            let read = span.read(|entry| {
                bytes += entry.body.bytes().len() + ENTRY_OVERHEAD;
                entries.push(entry);
            });
            metrics::record_read(&entries[before..]);
            read.inspect_err(|error| self.report_damage(span.sequence, error))?;
        }
        Ok(entries)
    }

    /// Returns the first index from which the entries before `end` take at most `bytes` on disk; `end` if even the last of
    /// them takes more.
    pub(crate) fn first_within(&self, end: u64, bytes: u64) -> u64 {
        let state = self.state();
        let mut start = end;
        let mut left = bytes;
        for segment in state.segments.iter().rev() {
            let first = segment.header.first_index;
            let count = segment
                .offsets
                .len()
                .min(usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX));
            if count == 0 {
                continue;
            }
            let to = segment.offsets.get(count).map_or(segment.end, |offset| u64::from(*offset));
            let fits = |offset: u32| to.saturating_sub(u64::from(offset)) <= left;
            let too_many = segment.offsets[..count].partition_point(|offset| !fits(*offset));
            start = first + too_many as u64;
            if too_many > 0 {
                break;
            }
            left -= to.saturating_sub(u64::from(segment.offsets[0]));
        }
        start
    }

    /// Returns the last entry of the newest segment that begins at or before an index, and whether that is the open one.
    pub(crate) fn end_of_segment(&self, index: u64) -> Option<(u64, bool)> {
        let segments = &self.state().segments;
        let position = segments.iter().rposition(|it| it.header.first_index <= index)?;
        Some((segments[position].next_index().saturating_sub(1), position + 1 == segments.len()))
    }

    /// Returns the id of the entry at an index; `None` if it is not in the log.
    pub(crate) fn id_at(&self, index: u64) -> io::Result<Option<EntryId>> {
        {
            let state = self.state();
            if state.dropped.is_some_and(|dropped| dropped.index == index) {
                return Ok(state.dropped);
            }
            let is_inside = state.dropped.is_none_or(|dropped| dropped.index < index)
                && state.last.is_some_and(|last| index <= last.index);
            if !is_inside {
                return Ok(None);
            }
        }
        Ok(self.read(index, index + 1, 0)?.first().map(|entry| entry.id))
    }
}

impl std::fmt::Debug for Log {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let state = self.state();
        f.debug_struct("Log")
            .field("dropped", &state.dropped)
            .field("last", &state.last)
            .finish_non_exhaustive()
    }
}

impl State {
    /// Records progress of the writer. `is_done` means that it has performed all operations that it took.
    fn record_progress(&mut self, is_done: bool) {
        self.stalled_since =
            if is_done && self.queue.is_empty() { None } else { Some(Instant::now()) };
    }

    fn pop_oldest(&mut self) {
        if let Some(entry) = self.cache.pop_front() {
            self.cache_bytes -= entry.body.bytes().len() + ENTRY_OVERHEAD;
        }
    }

    fn pop_newest(&mut self) {
        if let Some(entry) = self.cache.pop_back() {
            self.cache_bytes -= entry.body.bytes().len() + ENTRY_OVERHEAD;
        }
    }

    /// Trims the cache to its maximum size. Entries that aren't on disk yet stay, since they can't be read elsewhere.
    fn trim_cache(&mut self, cache_bytes_max: usize) {
        while self.cache_bytes > cache_bytes_max
            && self.cache.front().is_some_and(|entry| entry.id.index < self.written_end)
        {
            self.pop_oldest();
        }
    }

    /// Returns the location of some entries from `start` on, in one segment.
    fn span(&self, start: u64, end: u64) -> Option<Span> {
        let segment = self.segments.iter().rev().find(|segment| segment.offset(start).is_some())?;
        let from = segment.offset(start)?;
        let mut offsets = vec![from];
        let mut index = start + 1;
        let mut to = segment.offset(index).map_or(segment.end, u64::from);
        while index < end
            && to - u64::from(from) < READ_BYTES
            && let Some(offset) = segment.offset(index)
        {
            offsets.push(offset);
            index += 1;
            to = segment.offset(index).map_or(segment.end, u64::from);
        }
        Some(Span {
            file: Arc::clone(&segment.file),
            sequence: segment.header.sequence,
            start,
            offsets,
            end: to,
        })
    }
}

/// Location of consecutive entries in one segment.
struct Span {
    file: Arc<dyn File>,
    sequence: u64,
    start: u64,
    offsets: Vec<u32>,
    end: u64,
}

impl Span {
    fn read(&self, mut take: impl FnMut(Entry)) -> io::Result<()> {
        let from = u64::from(self.offsets[0]);
        // Bounded by READ_BYTES and one record.
        let mut bytes = vec![0; usize::try_from(self.end - from).map_err(io::Error::other)?];
        self.file.read_at(from, &mut bytes)?;
        let bytes = Bytes::from(bytes);
        for (position, offset) in self.offsets.iter().enumerate() {
            let index = self.start + position as u64;
            let at = usize::try_from(u64::from(*offset) - from).map_err(io::Error::other)?;
            match record::decode(&bytes.slice(at..), self.sequence) {
                Decoded::Record { record: Record::Entry(entry), .. } if entry.id.index == index => {
                    // Copied, so that a small entry doesn't keep the whole buffer in memory.
                    take(Entry { id: entry.id, body: entry.body.unshared() });
                }
                Decoded::Record { .. } | Decoded::Empty | Decoded::Invalid(_) => {
                    return Err(io::Error::new(
                        io::ErrorKind::InvalidData,
                        format!("{} changed at offset {offset}", segment::file_name(self.sequence)),
                    ));
                }
            }
        }
        Ok(())
    }
}

impl Operation {
    fn fail(self, reason: &str) {
        let done = match self {
            Self::Append { done, .. }
            | Self::TruncateAfter { done, .. }
            | Self::DropThrough { done, .. }
            | Self::Replace { done, .. }
            | Self::Remove { done, .. }
            | Self::Barrier { done } => done,
        };
        done(Err(io::Error::other(String::from(reason))));
    }
}
