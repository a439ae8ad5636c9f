//! One view with its records: resolves points and cursors in it, and names what is missing.

use std::sync::Arc;

use journal::{Hole, Item, Order, Place, Reader, Scan, TimeError};
use model::history::{
    ChangeFilter, Cursor, Gap, Image, Kind, Missing, MissingReason, Origin, Point, Refusal,
};
use model::{Error, Index};
use scheduler::Priority;
use tokio::sync::Semaphore;

use crate::local::LocalServer;

/// The most bytes of earlier versions that one request needs.
pub(super) const VERSIONS_MAX: usize = 256 << 20;

/// The part of a server's memory that one request may collect of them. Small keys take twice their estimate.
const VERSIONS_SHARE: u64 = 6;

/// The most bytes that a response of changes or records has, unless a single change is larger.
pub(super) const RESPONSE_MAX: usize = 4 << 20;

/// The most bytes that are scanned for one such response.
const SCAN_MAX: u64 = 64 << 20;

/// The most bytes that are scanned on the event loop.
const INLINE_SCAN_MAX: u64 = 128 << 10;

/// Why a computation has no result.
#[derive(Debug)]
pub(super) enum Stop {
    /// History can't serve the request.
    Refused(Refusal),
    /// The request is invalid or denied.
    Failed(Error),
    /// The result depends on whether the view is the newest, which only the leader can confirm.
    Unconfirmed,
    /// It is too much work for the event loop.
    TooLong,
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

/// An exclusive lower bound.
#[derive(Clone, Copy)]
pub(super) struct Start {
    pub(super) place: Place,
    /// The same place as a cursor; `None` if the record before it is unknown.
    pub(super) cursor: Option<Cursor>,
}

impl Start {
    pub(super) fn after(index: Index) -> Self {
        Self { place: Place::after(index), cursor: None }
    }
}

impl From<Cursor> for Start {
    fn from(cursor: Cursor) -> Self {
        Self { place: cursor.into(), cursor: Some(cursor) }
    }
}

/// The records up to one view.
#[derive(Clone)]
pub(super) struct Lookup {
    pub(super) reader: Reader,
    /// The wall clock at the start of the request, from which ages count.
    pub(super) now_ms: u64,
    /// Whether the view has all that was committed when the request began.
    pub(super) is_confirmed: bool,
    /// A cursor that this server has issued during the request, and that needs no check.
    pub(super) resumed: Option<Cursor>,
    /// The most bytes of earlier versions that it may collect.
    pub(super) versions_max: usize,
    is_inline: bool,
}

impl Lookup {
    pub(super) fn new(local: &LocalServer, reader: Reader, now_ms: u64) -> Self {
        let memory_bytes = local.capacity.smallest_memory().map_or(u64::MAX, |(_, bytes)| bytes);
        let share = usize::try_from(memory_bytes / VERSIONS_SHARE).unwrap_or(usize::MAX);
        let versions_max = share.min(VERSIONS_MAX);
        Self { reader, now_ms, is_confirmed: false, resumed: None, versions_max, is_inline: false }
    }

    /// Runs `work` in the background, after it has got one of the `permits`.
    pub(super) async fn offload<T: Send + 'static>(
        self,
        permits: Option<&Arc<Semaphore>>,
        work: impl FnOnce(&Self) -> T + Send + 'static,
    ) -> T {
        let work = move || work(&self);
        match permits {
            Some(permits) => scheduler::offload_in_turn(permits, work).await,
            None => scheduler::offload(Priority::Low, work).await,
        }
    }

    /// Returns a copy for the event loop, if a read that continues at this cursor needs no file.
    pub(super) fn inline_after(&self, cursor: Cursor) -> Option<Self> {
        let skips_record = cursor.position == Cursor::END && self.is_known(cursor);
        let after = cursor.record.index.saturating_sub(Index::from(!skips_record));
        self.reader.is_in_memory(after).then(|| Self { is_inline: true, ..self.clone() })
    }

    /// Fails on the event loop.
    pub(super) fn require_background(&self) -> Result<(), Stop> {
        if self.is_inline { Err(Stop::TooLong) } else { Ok(()) }
    }

    /// Returns whether a scan has read all that one response may.
    pub(super) fn is_exhausted(&self, scan: &Scan<'_>) -> Result<bool, Stop> {
        if scan.bytes_scanned() > INLINE_SCAN_MAX {
            self.require_background()?;
        }
        Ok(scan.bytes_scanned() >= SCAN_MAX)
    }

    /// Fails unless the view is known to be the newest.
    pub(super) fn require_confirmed(&self) -> Result<(), Stop> {
        if self.is_confirmed { Ok(()) } else { Err(Stop::Unconfirmed) }
    }

    /// Returns whether the cluster has reached this index.
    pub(super) fn has_reached(&self, index: Index) -> Result<bool, Stop> {
        let has_reached = index <= self.reader.view().index();
        if !has_reached {
            self.require_confirmed()?;
        }
        Ok(has_reached)
    }

    pub(super) fn missing(&self, reason: MissingReason, from: Index, to: Index) -> Stop {
        let (range, cursor) = (Gap { from, to }, self.reader.state().end());
        Stop::Refused(Refusal::Missing(Missing { reason, range, cursor }))
    }

    pub(super) fn hole(&self, Hole { reason, range }: Hole) -> Stop {
        self.missing(reason, range.from, range.to)
    }

    /// Returns the refusal of an index of another timeline.
    pub(super) fn other_timeline(&self, index: Index) -> Stop {
        let first = self.reader.state().timeline.first_index;
        self.missing(MissingReason::Timeline, index.min(first), first)
    }

    /// Returns the refusal of keys that are not recorded.
    pub(super) fn excluded(&self) -> Stop {
        let state = self.reader.state();
        self.missing(
            MissingReason::Excluded,
            state.timeline.first_index,
            self.reader.view().index(),
        )
    }

    /// Fails unless an index belongs to the current timeline.
    pub(super) fn require_current_timeline(&self, index: Index) -> Result<(), Stop> {
        let state = self.reader.state();
        if index < state.since {
            Err(self.missing(MissingReason::Expired, 1, state.since - 1))
        } else if index < state.timeline.first_index {
            Err(self.other_timeline(index))
        } else {
            Ok(())
        }
    }

    fn is_known(&self, cursor: Cursor) -> bool {
        self.resumed == Some(cursor) || self.reader.state().end() == cursor
    }

    /// Checks that the cluster has the record of a client's cursor. Returns it with the timeline of that record.
    pub(super) fn verify(&self, cursor: Cursor) -> Result<Cursor, Stop> {
        if self.is_known(cursor) {
            return Ok(cursor);
        }
        let index = cursor.record.index;
        let is_current = cursor.timeline == self.reader.state().timeline.id;
        if self.has_reached(index)? {
            match self.reader.record_at(index) {
                Ok(found) if found.record == cursor.record => {
                    return Ok(Cursor { timeline: found.timeline, ..cursor });
                }
                Err(hole) if is_current || hole.reason == MissingReason::Gap => {
                    return Err(self.hole(hole));
                }
                Ok(_) | Err(_) => {}
            }
        }
        self.require_confirmed()?;
        Err(if is_current {
            self.missing(MissingReason::Diverged, index, index)
        } else {
            self.other_timeline(index)
        })
    }

    /// Returns the place after a point. An index that the cluster has not reached comes from a history that it has lost.
    pub(super) fn start_after(&self, point: Point) -> Result<Start, Stop> {
        let found = match point {
            Point::Index(index) if !self.has_reached(index)? => {
                return Err(self.missing(MissingReason::Diverged, index, index));
            }
            Point::Index(index) => match self.reader.record_at(index) {
                Err(hole) if hole.range.to <= index => return Ok(Start::after(index)),
                found => found,
            },
            Point::Time(time_ms) => self.record_at_time(time_ms)?,
            Point::Age(age_ms) => self.record_at_time(self.now_ms.saturating_sub(age_ms))?,
        };
        match found {
            Ok(cursor) => Ok(cursor.into()),
            Err(hole) if self.precedes_first_write(hole) => Ok(Start::after(hole.range.to)),
            Err(hole) => Err(self.hole(hole)),
        }
    }

    /// Returns the place before a point.
    pub(super) fn end_before(&self, point: Point) -> Result<Place, Stop> {
        let time_ms = match point {
            Point::Index(index) => return Ok(Place::before(index)),
            Point::Time(time_ms) => time_ms,
            Point::Age(age_ms) => self.now_ms.saturating_sub(age_ms),
        };
        let found = self.record_at_time(time_ms.saturating_sub(1))?;
        Ok(found.map_or_else(|hole| Place::after(hole.range.to), Place::from))
    }

    fn record_at_time(&self, time_ms: u64) -> Result<Result<Cursor, Hole>, Stop> {
        match self.reader.record_at_time(time_ms) {
            Ok(cursor) => Ok(Ok(cursor)),
            Err(TimeError::Missing(hole)) => Ok(Err(hole)),
            Err(TimeError::Ambiguous(one, other)) => {
                Err(Stop::Refused(Refusal::AmbiguousTime(one, other)))
            }
        }
    }

    /// Returns whether a hole only has the indexes before the first write of a new cluster, so that nothing is missing.
    fn precedes_first_write(&self, hole: Hole) -> bool {
        let since = self.reader.state().since;
        let filter = ChangeFilter { kinds: vec![Kind::History], ..ChangeFilter::default() };
        let is_bootstrap = |item| {
            let Item::Part(part) = item else { return false };
            let mut images = part.changes.iter().filter_map(|change| change.after.image());
            images.any(|it| matches!(it, Image::Timeline(it) if it.origin == Origin::Bootstrap))
        };
        let (after, before) = (Place::before(since), Place::after(since));
        hole.range.to < since
            && self.reader.scan(after, before, Order::Ascending, &filter).any(is_bootstrap)
    }
}
