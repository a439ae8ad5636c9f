//! An immutable version of a journal, and what it covers.

use std::sync::Arc;

use model::Index;
use model::history::{
    ChangeFilter, Cursor, Gap, HistoryState, Kind, MissingReason, Purge, Record, RecordId,
};
use state::View;

use crate::directory::Layout;
use crate::handle::Shared;
use crate::place::{Order, Place, Span};
use crate::queue::Chunk;
use crate::scan::{Item, Scan};
use crate::segment::Segment;

/// The records of a journal up to the newest one of a view, with all purges applied.
///
/// Methods that return records or cursors read files, unless the records are [in memory](Self::is_in_memory).
#[derive(Clone)]
pub struct Reader {
    pub(crate) shared: Arc<Shared>,
    view: View,
    state: HistoryState,
    layout: Arc<Layout>,
    chunks: Vec<Arc<Chunk>>,
    /// The purges that the layout or the chunks may lack.
    pub(crate) purges: Arc<Vec<Purge>>,
}

impl std::fmt::Debug for Reader {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Reader").field(&self.coverage()).finish()
    }
}

/// What a journal has.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Coverage {
    /// The oldest retained record; the default if there is none.
    pub first: RecordId,
    /// The newest record of the view, even if it is in a gap.
    pub last: RecordId,
    /// The index up to which records have expired, or precede [`HistoryState::since`].
    pub expired: Index,
    /// The lost ranges above `expired`, ascending.
    pub gaps: Vec<Gap>,
    /// The size of the files.
    pub bytes: u64,
}

/// A range of indexes whose records are missing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Hole {
    /// [`MissingReason::Expired`] or [`MissingReason::Gap`].
    pub reason: MissingReason,
    /// The indexes.
    pub range: Gap,
}

impl Hole {
    pub(crate) fn gap(from: Index, to: Index) -> Self {
        Self { reason: MissingReason::Gap, range: Gap { from, to } }
    }

    fn expired(to: Index) -> Self {
        Self { reason: MissingReason::Expired, range: Gap { from: to.min(1), to } }
    }
}

/// Why a time names no record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TimeError {
    /// The time lies in this hole, or before history was enabled.
    Missing(Hole),
    /// A clock went backwards across the time, so it may mean either index.
    Ambiguous(Index, Index),
}

#[derive(Clone, Copy)]
pub(crate) enum Source<'a> {
    Segment(&'a Segment),
    Chunk(&'a Chunk),
}

/// A segment or a chunk, as far as a reader sees it.
#[derive(Clone, Copy)]
pub(crate) struct Piece<'a> {
    pub(crate) source: Source<'a>,
    pub(crate) span: &'a Span,
    /// The index of its last visible record.
    pub(crate) upto: Index,
}

impl Reader {
    pub(crate) fn new(shared: &Arc<Shared>, view: &View) -> Option<Self> {
        let state = view.history()?.clone();
        let current = shared.current();
        let queue = &current.queue;
        // A checkpoint is visible a moment before the queue has its purges.
        let is_informed = queue.since == state.since
            && state.purges.last().is_none_or(|purge| purge.index <= queue.newest_purge);
        let (purges, missed, chunks) = if is_informed {
            (&queue.purges, queue.missed_purge, queue.chunks.iter().cloned().collect())
        } else {
            (&state.purges, state.forgotten_purge, Vec::new())
        };
        let marker = current.layout.marker;
        let is_usable =
            marker.since == state.since && missed <= marker.purged && current.discard.is_none();
        let layout = if is_usable { Arc::clone(&current.layout) } else { Arc::default() };
        let purges = Arc::clone(purges);
        Some(Self { shared: Arc::clone(shared), view: view.clone(), state, layout, chunks, purges })
    }

    /// Returns a reader of all that the files have, for comparisons of ids; `None` if they have nothing.
    pub(crate) fn of_files(shared: &Arc<Shared>, layout: &Layout) -> Option<Self> {
        let end = layout.segments.last()?.span().end;
        let timeline = model::history::Timeline {
            id: end.timeline,
            origin: model::history::Origin::Enable,
            first_index: layout.marker.since,
            exclude_prefixes: Vec::new(),
        };
        let state = HistoryState {
            since: layout.marker.since,
            timeline: Arc::new(timeline),
            last: end.record,
            purges: Arc::default(),
            forgotten_purge: 0,
        };
        let (view, layout) = (shared.store.view(), Arc::new(layout.clone()));
        let (chunks, purges) = Default::default();
        Some(Self { shared: Arc::clone(shared), view, state, layout, chunks, purges })
    }

    /// Returns the view that it was made for.
    pub fn view(&self) -> &View {
        &self.view
    }

    /// Returns a warning if size, and not age, has removed the last records that have expired.
    pub fn cut_short(&self) -> Option<model::history::CutShort> {
        let Coverage { first, last, .. } = self.coverage();
        let span_ms = if first.index == 0 { 0 } else { last.time_ms.saturating_sub(first.time_ms) };
        let current = self.shared.current();
        current.reach.warning(
            std::time::Duration::from_millis(span_ms),
            current.limits,
            &self.state.timeline,
        )
    }

    /// Returns that view's state of history.
    pub fn state(&self) -> &HistoryState {
        &self.state
    }

    /// Returns segments and chunks in ascending order. A replay makes the files and the queue overlap; the queue decides.
    pub(crate) fn pieces(&self) -> impl DoubleEndedIterator<Item = Piece<'_>> + Send {
        let last = self.state.last.index;
        let files_end = self.chunks.first().map_or(last, |chunk| chunk.span.after().min(last));
        let segments = self.layout.segments.iter();
        let segments = segments.map(move |it| (Source::Segment(it), it.span(), files_end));
        let chunks = self.chunks.iter().map(move |it| (Source::Chunk(it), &it.span, last));
        segments.chain(chunks).filter_map(|(source, span, end)| {
            let upto = span.last().index.min(end);
            (span.first().index <= upto).then_some(Piece { source, span, upto })
        })
    }

    fn expired(&self) -> Index {
        let oldest = self.pieces().next().map_or(self.state.last.index, |it| it.span.after());
        self.layout.marker.expired.min(oldest).max(self.state.since.saturating_sub(1))
    }

    /// Returns what it has.
    pub fn coverage(&self) -> Coverage {
        let expired = self.expired();
        Coverage {
            first: self.pieces().next().map(|piece| piece.span.first()).unwrap_or_default(),
            last: self.state.last,
            expired,
            gaps: self.holes(expired, Index::MAX).iter().map(|hole| hole.range).collect(),
            bytes: self.layout.bytes(),
        }
    }

    /// Returns the holes that overlap the indexes above `after` up to `upto`, whole and ascending.
    pub fn holes(&self, after: Index, upto: Index) -> Vec<Hole> {
        let mut covered = self.expired();
        let mut holes = vec![Hole::expired(covered)];
        let last = self.state.last.index;
        let ranges = self.pieces().map(|piece| (piece.span.after(), piece.upto));
        for (start, end) in ranges.chain([(last, last)]) {
            if covered < start {
                holes.push(Hole::gap(covered + 1, start));
            }
            covered = end;
        }
        holes.retain(|hole| after < upto && after < hole.range.to && hole.range.from <= upto);
        holes
    }

    /// Returns whether a scan of the records above this index reads no file.
    pub fn is_in_memory(&self, after: Index) -> bool {
        let newest = self.pieces().rfind(|piece| matches!(piece.source, Source::Segment(_)));
        newest.is_none_or(|piece| piece.upto <= after)
    }

    /// Returns the changes between two places.
    ///
    /// It applies the filter without decoding images, so [`ChangeFilter::service`] is left to the caller.
    pub fn scan(
        &self,
        after: Place,
        before: Place,
        order: Order,
        filter: &ChangeFilter,
    ) -> Scan<'_> {
        Scan::new(self, after, before, order, filter)
    }

    /// Returns the first part or hole of a scan.
    fn first_part(
        &self,
        after: Place,
        before: Place,
        order: Order,
    ) -> Option<Result<Record, Hole>> {
        self.scan(after, before, order, &ChangeFilter::default()).find_map(|item| match item {
            Item::Part(part) => Some(Ok(part)),
            Item::Hole(hole) => Some(Err(hole)),
            Item::Passed(_) => None,
        })
    }

    /// Returns the cursor after the last record at or before an index.
    ///
    /// # Errors
    /// The hole that has this record. The last record of a hole is known from its successor in the same timeline.
    pub fn record_at(&self, index: Index) -> Result<Cursor, Hole> {
        if index >= self.state.last.index {
            return Ok(self.state.end());
        }
        let place = Place::after(index);
        let hole = match self.first_part(Place::START, place, Order::Descending) {
            Some(Ok(part)) => return Ok(Cursor::after(part.timeline, part.id())),
            Some(Err(hole)) => hole,
            None => Hole::expired(self.expired()),
        };
        match self.first_part(place, Place::END, Order::Ascending) {
            Some(Ok(next)) if !starts_timeline(&next) => {
                Ok(Cursor::after(next.timeline, next.previous))
            }
            _ => Err(hole),
        }
    }

    /// Returns the cursor after the last record that is not after a time.
    ///
    /// # Errors
    /// [`TimeError`] if that record is missing, or if an earlier record is after the time.
    pub fn record_at_time(&self, time_ms: u64) -> Result<Cursor, TimeError> {
        let missing = |index: Index| {
            let hole = self.holes(index.saturating_sub(1), index).pop();
            TimeError::Missing(hole.unwrap_or_else(|| Hole::expired(self.expired())))
        };
        let later = self.find_time(Order::Ascending, |time| time > time_ms)?;
        let candidate = later.map_or(self.state.last, |later| later.previous);
        if let Some(later) = later
            && let Some(earlier) = self.find_time(Order::Descending, |time| time <= time_ms)?
            && earlier.first().index > later.first().index
        {
            return Err(TimeError::Ambiguous(candidate.index, earlier.first().index));
        }
        if candidate.index == 0 || candidate.time_ms > time_ms {
            return Err(missing(candidate.index));
        }
        self.record_at(candidate.index).map_err(TimeError::Missing)
    }

    /// Returns the first record in this order whose time is on one side of a threshold.
    fn find_time(
        &self,
        order: Order,
        is_wanted: impl Fn(u64) -> bool,
    ) -> Result<Option<Span>, TimeError> {
        for piece in order.arrange(self.pieces()) {
            let is_match =
                |it: &Span| it.first().index <= piece.upto && is_wanted(it.first().time_ms);
            let segment = match piece.source {
                Source::Segment(segment) => segment,
                Source::Chunk(chunk) => {
                    let spans = chunk
                        .records
                        .iter()
                        .map(|record| Span::of(record.head(), 0, record.head().total));
                    match order.arrange(spans).find(is_match) {
                        None => continue,
                        found => return Ok(found),
                    }
                }
            };
            let blocks = order.arrange(segment.summary.blocks.iter());
            for block in blocks.filter(|it| is_wanted(it.times_ms.0) || is_wanted(it.times_ms.1)) {
                let read =
                    segment.open(&*self.shared.disk).and_then(|it| it.block(block, |_| true));
                let (parts, _) = read.map_err(|_| {
                    TimeError::Missing(self.damaged(segment, block.start.index, block.end.index))
                })?;
                if let Some(span) = order.arrange(parts.iter().map(|it| it.span())).find(is_match) {
                    return Ok(Some(span));
                }
            }
        }
        Ok(None)
    }

    /// Reports a failed read to the writer, and returns its hole.
    pub(crate) fn damaged(&self, segment: &Segment, from: Index, to: Index) -> Hole {
        segment.suspect();
        self.shared.wake.notify_one();
        Hole::gap(from, to)
    }
}

fn starts_timeline(part: &Record) -> bool {
    part.changes.first().is_some_and(|it| it.kind == Kind::History && *it.name == *b"timeline")
}
