//! The records that a destination lacks, and when to upload them.

use std::collections::VecDeque;
use std::time::Duration;

use model::Index;
use model::history::Cursor;
use tokio::time::Instant;

use super::source::Page;

/// How long changes of sessions and checks wait for another change.
const LAZY_DELAY: Duration = Duration::from_secs(60);

/// For how many intervals a standby leaves a due change to the leader.
const STANDBY_INTERVALS: u32 = 3;

/// What decides the time of an upload, apart from the records.
#[derive(Debug, Clone, Copy)]
pub(super) struct Pace {
    pub(super) interval: Duration,
    pub(super) is_leading: bool,
    /// Whether the destination lacks records that a sync waits for, or that are older than this run.
    pub(super) is_awaited: bool,
    /// When the previous upload began.
    pub(super) uploaded_at: Option<Instant>,
}

/// Consecutive pages, each with the time at which it was read. Only the last one can end within a record.
pub(super) struct Batch {
    /// The position before the first page, up to which the destination is complete.
    start: Cursor,
    /// The index up to which the destination is known to have the records; it may lie within the pages, or beyond them.
    stored: Index,
    pages: VecDeque<(Page, Instant)>,
    bytes: usize,
    /// The size at which it takes no further page.
    bytes_max: usize,
}

impl Batch {
    pub(super) fn new(start: Cursor, stored: Index, bytes_max: usize) -> Self {
        Self { start, stored, pages: VecDeque::new(), bytes: 0, bytes_max }
    }

    pub(super) fn start(&self) -> Cursor {
        self.start
    }

    /// Returns where the next read continues.
    pub(super) fn end(&self) -> Cursor {
        self.pages.back().map_or(self.start, |(page, _)| page.end)
    }

    pub(super) fn is_empty(&self) -> bool {
        self.pages.is_empty()
    }

    /// Returns whether it takes no further page. The rest of a large record is read while it is uploaded.
    pub(super) fn is_full(&self) -> bool {
        self.bytes >= self.bytes_max || self.end().position != Cursor::END
    }

    /// Returns whether further records can't bring the upload forward.
    pub(super) fn is_urgent(&self) -> bool {
        self.urgent_since().is_some()
    }

    fn urgent_since(&self) -> Option<Instant> {
        let is_full = self.is_full();
        let found = self.pages.iter().find(|(page, _)| is_full || page.last_urgent > self.stored);
        found.map(|(_, read_at)| *read_at)
    }

    pub(super) fn push(&mut self, page: Page, now: Instant) {
        if page.is_whole() && page.end.record.index <= self.stored {
            self.start = page.end;
        } else {
            self.bytes += page.records.len();
            self.pages.push_back((page, now));
        }
    }

    /// Drops the pages up to a record that the destination has.
    pub(super) fn confirm(&mut self, stored: Cursor) {
        self.stored = self.stored.max(stored.record.index);
        let is_stored = |(page, _): &(Page, Instant)| page.end.record.index <= stored.record.index;
        for (page, _) in self.pages.drain(..self.pages.partition_point(is_stored)) {
            self.bytes -= page.records.len();
            self.start = Cursor::after(page.end.timeline, page.end.record);
        }
        if self.is_empty() && stored.record.index > self.start.record.index {
            self.start = stored;
        }
    }

    /// Drops the beginning of a record whose rest can't be read.
    pub(super) fn drop_incomplete(&mut self) {
        if self.end().position != Cursor::END {
            self.bytes -= self.pages.pop_back().map_or(0, |(page, _)| page.records.len());
        }
    }

    /// Returns the pages of the next object. A large record has its own, so that the others need no server any more.
    pub(super) fn next_object(&self) -> Vec<&Page> {
        let whole = self.pages.partition_point(|(page, _)| page.is_whole());
        self.pages.iter().take(whole.max(1)).map(|(page, _)| page).collect()
    }

    /// Returns when to upload; `None` if it is empty.
    pub(super) fn due(&self, pace: Pace) -> Option<Instant> {
        let read_at = self.pages.front()?.1;
        let latest = read_at + LAZY_DELAY;
        let ready = self.urgent_since().map_or(latest, |since| since.min(latest));
        Some(match pace.uploaded_at {
            _ if !pace.is_leading => ready + pace.interval * STANDBY_INTERVALS,
            _ if pace.is_awaited => read_at,
            Some(previous) if !self.is_full() => ready.max(previous + pace.interval),
            Some(_) | None => ready,
        })
    }
}

#[cfg(test)]
mod tests {
    use model::history::RecordId;
    use uuid::Uuid;

    use super::*;

    const BYTES_MAX: usize = 1000;

    fn cursor(index: Index) -> Cursor {
        Cursor::after(Uuid::nil(), RecordId { index, time_ms: index })
    }

    /// Reads one page per second: `k` changes a key, `s` a session, `b` is big, and `p` the first part of a record.
    fn batch(pages: &str, began: Instant) -> Batch {
        let mut batch = Batch::new(cursor(0), 0, BYTES_MAX);
        for (index, kind) in (1..).zip(pages.chars()) {
            let page = Page {
                records: vec![0; if kind == 'b' { BYTES_MAX } else { 1 }],
                first: index,
                end: Cursor {
                    position: if kind == 'p' { 1 } else { Cursor::END },
                    ..cursor(index)
                },
                last_whole: index,
                last_urgent: if kind == 'k' { index } else { 0 },
                purged: Vec::new(),
                has_more: false,
            };
            batch.push(page, began + Duration::from_secs(index));
        }
        batch
    }

    #[test]
    fn when_a_batch_is_due() {
        let (began, second) = (Instant::now(), Duration::from_secs(1));
        // The pages, the confirmed index, the previous upload, and the seconds for the leader and a standby.
        for (pages, stored, previous, expected) in [
            ("", 0, None, [None, None]),
            ("k", 0, None, [Some(1), Some(7)]),
            ("kk", 0, Some(0), [Some(2), Some(7)]),
            ("ss", 0, Some(0), [Some(61), Some(67)]),
            ("ssk", 0, Some(0), [Some(3), Some(9)]),
            ("ksk", 1, None, [Some(3), Some(9)]),
            ("ks", 1, None, [Some(62), Some(68)]),
            ("kk", 5, None, [None, None]),
            ("sb", 0, Some(1), [Some(1), Some(7)]),
            ("sp", 0, Some(1), [Some(1), Some(7)]),
        ] {
            let mut batch = batch(pages, began);
            batch.confirm(cursor(stored));
            assert_eq!(batch.start(), cursor(stored));
            let due = [true, false].map(|is_leading| {
                let uploaded_at = previous.map(|seconds| began + second * seconds);
                let pace =
                    Pace { interval: 2 * second, is_leading, is_awaited: false, uploaded_at };
                let due = batch.due(pace);
                due.map(|due| (due - began).as_secs())
            });
            assert_eq!(due, expected, "{pages}");
        }
    }

    #[test]
    fn a_large_record_has_its_own_object() {
        let mut batch = batch("kkp", Instant::now());
        assert_eq!(batch.next_object().len(), 2);
        batch.confirm(cursor(2));
        assert_eq!(batch.next_object()[0].first, 3);
        batch.drop_incomplete();
        assert!(batch.is_empty() && !batch.is_full());
        assert_eq!(batch.end(), cursor(2));
    }
}
