//! The records and purges that the state machine has handed over, and that the files don't have yet.

use std::collections::VecDeque;
use std::sync::Arc;

use model::Index;
use model::history::{HistoryState, Image, Purge, RecordId};
use state::history::WholeRecord;

use crate::place::Span;

/// The size from which a chunk is complete. A reader copies the list of chunks, and may cause a copy of the last one.
const CHUNK_BYTES: u64 = 256 << 10;

/// The memory of a record without its changes.
const RECORD_BYTES: u64 = 256;

/// The number of changes beyond which a record is large, and the part of its size that then counts against the limit.
///
/// Such a record holds the rows that its entry has removed or replaced. They take the room of the state's second copy, so an
/// operator can delete several large folders in a row without a gap.
const LARGE_CHANGES: u32 = 1024;
const LARGE_DIVISOR: u64 = 8;

/// The number of waiting purges beyond which they count as missed.
const PURGES_MAX: usize = 16 << 10;

/// Consecutive whole records.
#[derive(Debug, Clone)]
pub(crate) struct Chunk {
    pub(crate) span: Span,
    pub(crate) records: Vec<Arc<WholeRecord>>,
    pub(crate) bytes: u64,
    /// What it counts against the limit of the queue.
    load: u64,
}

/// Returns the estimated memory of a record.
pub(crate) fn weigh(record: &WholeRecord) -> u64 {
    RECORD_BYTES + record.weight() as u64
}

#[derive(Debug, Default)]
pub(crate) struct Queue {
    /// See [`HistoryState::since`]; 0 while history is disabled.
    pub(crate) since: Index,
    pub(crate) chunks: VecDeque<Arc<Chunk>>,
    /// Whether the last chunk takes further records.
    is_open: bool,
    pub(crate) bytes: u64,
    /// The sum of the loads of the chunks.
    load: u64,
    /// The purges that the files may lack, oldest first.
    pub(crate) purges: Arc<Vec<Purge>>,
    /// The index of the newest purge that was handed over.
    pub(crate) newest_purge: Index,
    /// The index of the newest purge that is unknown. Files that lack it must be discarded.
    pub(crate) missed_purge: Index,
    /// The newest record of a checkpoint that the files were not compared with yet.
    pub(crate) installed: Option<RecordId>,
}

impl Queue {
    /// Adds a record of this weight, and returns whether it begins a chunk.
    ///
    /// At most `bytes_max` wait beside the largest chunk. Beyond that the oldest records are dropped, and become a gap.
    pub(crate) fn push(&mut self, record: Arc<WholeRecord>, bytes: u64, bytes_max: u64) -> bool {
        let head = record.head();
        if head.previous.index == 0 {
            self.reset(head.index);
        }
        if let Some(Image::Purge(purge)) = head.changes.first().and_then(|it| it.after.image()) {
            self.add_purge(purge);
        }
        self.shed(bytes_max);
        let load = if head.total > LARGE_CHANGES { bytes / LARGE_DIVISOR } else { bytes };
        self.bytes += bytes;
        self.load += load;
        let span = Span::of(head, 0, head.total);
        if let Some(last) = self.chunks.back_mut()
            && self.is_open
            && last.bytes + bytes <= CHUNK_BYTES
            && last.span.is_followed_by(&span)
        {
            let last = Arc::make_mut(last);
            last.records.push(record);
            (last.span.end, last.bytes) = (span.end, last.bytes + bytes);
            last.load += load;
            return false;
        }
        self.chunks.push_back(Arc::new(Chunk { span, records: vec![record], bytes, load }));
        self.is_open = true;
        true
    }

    fn add_purge(&mut self, purge: &Purge) {
        if self.purges.len() >= PURGES_MAX {
            self.drop_records();
            (self.purges, self.missed_purge) = (Arc::default(), self.newest_purge);
        }
        Arc::make_mut(&mut self.purges).push(purge.clone());
        self.newest_purge = purge.index;
    }

    /// Drops the oldest chunks while too much waits. The newest records are those that consumers of the feed need.
    fn shed(&mut self, bytes_max: u64) {
        let largest = |queue: &Self| queue.chunks.iter().map(|chunk| chunk.load).max().unwrap_or(0);
        while self.load > bytes_max
            && self.load - largest(self) > bytes_max
            && let Some(oldest) = self.chunks.pop_front()
        {
            self.bytes -= oldest.bytes;
            self.load -= oldest.load;
            scheduler::drop_in_background(oldest);
        }
    }

    pub(crate) fn drop_records(&mut self) {
        self.bytes = 0;
        self.load = 0;
        if !self.chunks.is_empty() {
            scheduler::drop_in_background(std::mem::take(&mut self.chunks));
        }
    }

    /// Forgets everything, because history was enabled at this index, or disabled.
    pub(crate) fn reset(&mut self, since: Index) {
        self.drop_records();
        *self = Self { since, ..Self::default() };
    }

    /// Continues after a checkpoint with this state.
    pub(crate) fn install(&mut self, state: &HistoryState) {
        if self.since != state.since {
            self.reset(state.since);
        }
        if let Some((oldest, newest)) = self.chunks.front().zip(self.chunks.back()) {
            let last = newest.span.last();
            let is_ahead = last.index >= state.last.index && last != state.last;
            if is_ahead || oldest.span.first().index <= state.forgotten_purge {
                self.drop_records();
            }
        }
        self.purges = Arc::clone(&state.purges);
        self.newest_purge = state.purges.last().map_or(0, |purge| purge.index);
        (self.missed_purge, self.installed) = (state.forgotten_purge, Some(state.last));
    }

    /// Returns the chunks for the writer. They stay in the queue, unchanged, until it [removes](Self::remove) them.
    pub(crate) fn lend(&mut self) -> Vec<Arc<Chunk>> {
        self.is_open = false;
        self.chunks.iter().cloned().collect()
    }

    /// Removes the oldest chunk if it is this one.
    pub(crate) fn remove(&mut self, chunk: &Arc<Chunk>) {
        if self.chunks.pop_front_if(|oldest| Arc::ptr_eq(oldest, chunk)).is_some() {
            self.bytes -= chunk.bytes;
            self.load -= chunk.load;
        }
    }
}
