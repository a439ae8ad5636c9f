//! The files of a journal: segments in the order of their indexes, of which the last may be open, and the marker.

use std::io;
use std::sync::Arc;

use consensus::Disk;
use model::Index;
use state::history::WholeRecord;

use crate::builder::Builder;
use crate::format::{self, SEGMENT_SUFFIX};
use crate::handle::Shared;
use crate::limits::Limits;
use crate::place::Span;
use crate::segment::Segment;

/// The end of the names of unfinished files, which a start removes.
const TEMPORARY_SUFFIX: &str = ".tmp";

const MARKER_PREFIX: &str = "state-";

/// What holds for all segments. It is the name of an empty file, so it changes atomically and on a full disk.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Marker {
    /// The index at which their history was enabled; 0 if there is no journal.
    pub(crate) since: Index,
    /// The index up to which records were removed by retention.
    pub(crate) expired: Index,
    /// The index up to which purges have been applied.
    pub(crate) purged: Index,
}

impl Marker {
    fn name(self) -> String {
        format!("{MARKER_PREFIX}{}-{}-{}", self.since, self.expired, self.purged)
    }

    fn parse(name: &str) -> Option<Self> {
        let mut numbers = name.strip_prefix(MARKER_PREFIX)?.split('-');
        let mut number = || numbers.next()?.parse().ok();
        let marker = Self { since: number()?, expired: number()?, purged: number()? };
        (marker.since != 0 && marker.name() == name).then_some(marker)
    }
}

/// An immutable version of the files.
#[derive(Debug, Clone, Default)]
pub(crate) struct Layout {
    pub(crate) marker: Marker,
    pub(crate) segments: Vec<Arc<Segment>>,
}

impl Layout {
    pub(crate) fn bytes(&self) -> u64 {
        self.segments.iter().map(|segment| segment.bytes).sum()
    }

    /// Returns the index of the newest record; 0 if there is none.
    pub(crate) fn last_index(&self) -> Index {
        self.segments.last().map_or(0, |segment| segment.span().last().index)
    }
}

/// The only value that changes the files. Each method publishes its change to readers.
pub(crate) struct Directory {
    shared: Arc<Shared>,
    layout: Layout,
    /// The end of the journal. It is the last segment of the layout, except between `append` and `flush`.
    open: Option<Builder>,
}

impl Directory {
    /// Reads the summaries, and repairs the segments without one.
    pub(crate) fn load(shared: Arc<Shared>) -> io::Result<Self> {
        let disk = Arc::clone(&shared.disk);
        disk.lock()?;
        let names = disk.list()?;
        let marker = names.iter().find_map(|name| Marker::parse(name)).unwrap_or_default();
        let mut this = Self { shared, layout: Layout { marker, segments: Vec::new() }, open: None };
        for name in &names {
            if name.ends_with(SEGMENT_SUFFIX) && marker.since != 0 {
                this.load_segment(name)?;
            } else if name.ends_with(SEGMENT_SUFFIX)
                || name.ends_with(TEMPORARY_SUFFIX)
                || Marker::parse(name).is_some_and(|other| other != marker)
            {
                disk.remove(name)?;
            }
        }
        this.remove_refuted()?;
        this.publish();
        Ok(this)
    }

    fn load_segment(&mut self, name: &str) -> io::Result<()> {
        let file = self.disk().open(name)?;
        let (segment, builder) = match Segment::load(&*file) {
            Ok(segment) => (Some(segment), None),
            Err(_) => {
                let mut builder = Builder::resume(file, Index::MAX)?;
                (builder.as_mut().map(Builder::flush).transpose()?, builder)
            }
        };
        let Some(segment) = segment.filter(|segment| segment.name() == name) else {
            return self.disk().remove(name);
        };
        // A segment that can't be closed stays readable, without its index of names.
        let _ = self.close();
        self.layout.segments.push(Arc::new(segment));
        self.open = builder;
        Ok(())
    }

    pub(crate) fn disk(&self) -> &dyn Disk {
        &*self.shared.disk
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Returns whether the segment at this position is the open one.
    pub(crate) fn is_open(&self, position: usize) -> bool {
        self.open.is_some() && position + 1 == self.layout.segments.len()
    }

    fn publish(&self) {
        let layout = Arc::new(self.layout.clone());
        // The old version closes files, so it is dropped after the lock.
        let _old = std::mem::replace(&mut self.shared.current().layout, layout);
    }

    pub(crate) fn set_marker(&mut self, marker: Marker) -> io::Result<()> {
        let old = self.layout.marker;
        if marker == old {
            return Ok(());
        }
        let renamed = match (old.since, marker.since) {
            (0, _) => Err(io::ErrorKind::NotFound.into()),
            (_, 0) => ignore_missing(self.disk().remove(&old.name())),
            _ => self.disk().rename(&old.name(), &marker.name()),
        };
        match renamed {
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                self.disk().create(&marker.name())?;
            }
            other => other?,
        }
        self.layout.marker = marker;
        self.publish();
        Ok(())
    }

    /// Appends whole records above all that it has, without a sync.
    pub(crate) fn append(
        &mut self,
        records: &[Arc<WholeRecord>],
        limits: Limits,
    ) -> io::Result<()> {
        let appended = records.iter().try_for_each(|record| self.push(record, limits));
        let flushed = appended.and_then(|()| self.flush());
        if flushed.is_err() {
            self.abandon();
        }
        flushed
    }

    fn push(&mut self, whole: &WholeRecord, limits: Limits) -> io::Result<()> {
        let record = whole.head();
        let span = Span::of(record, 0, record.total);
        let is_complete = |open: &Builder| {
            open.summary().is_some_and(|summary| !summary.span.is_followed_by(&span))
                || is_due(open, record.at_ms, limits)
        };
        if self.open.as_ref().is_some_and(is_complete) {
            self.close()?;
        }
        let open = match &mut self.open {
            Some(open) => open,
            None => {
                let file = self.shared.disk.create(&format::segment_name(record.index))?;
                self.open.insert(Builder::new(file))
            }
        };
        open.push_whole(whole).inspect_err(|_| {
            if open.summary().is_none() {
                // The next start removes it otherwise.
                let _ = self.shared.disk.remove(&format::segment_name(record.index));
            }
        })
    }

    /// Gives up the open segment after an error. A later [`truncate`](Self::truncate) finds its intact end.
    fn abandon(&mut self) {
        let first = self.open.take().and_then(|open| Some(open.summary()?.span.first()));
        match (first, self.layout.segments.last()) {
            (Some(first), Some(last)) if last.span().first() == first => last.suspect(),
            // The next start repairs it otherwise.
            (Some(first), _) => drop(self.disk().remove(&format::segment_name(first.index))),
            (None, _) => {}
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        if let Some(open) = &mut self.open {
            let segment = open.flush()?;
            self.put(segment);
        }
        Ok(())
    }

    /// Adds a segment, or replaces the version of it.
    fn put(&mut self, segment: Segment) {
        let (segments, first) = (&mut self.layout.segments, segment.span().first().index);
        match segments.binary_search_by_key(&first, |other| other.span().first().index) {
            Ok(position) => segments[position] = Arc::new(segment),
            Err(position) => segments.insert(position, Arc::new(segment)),
        }
        self.publish();
    }

    /// Closes the open segment if it is large or old at this time of the log.
    pub(crate) fn close_if_due(&mut self, now_ms: u64, limits: Limits) -> io::Result<()> {
        let is_due = self.open.as_ref().is_some_and(|open| is_due(open, now_ms, limits));
        if is_due { self.close() } else { Ok(()) }
    }

    fn close(&mut self) -> io::Result<()> {
        self.flush()?;
        if let Some(open) = self.open.take() {
            let segment = open.close()?;
            self.put(segment);
        }
        Ok(())
    }

    /// Makes all records and all names durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        if let Some(open) = &mut self.open {
            open.sync().inspect_err(|_| self.abandon())?;
        }
        self.disk().sync_dir()
    }

    pub(crate) fn remove(&mut self, position: usize) -> io::Result<()> {
        let segment = &self.layout.segments[position];
        segment.pin(self.disk());
        ignore_missing(self.disk().retire(&segment.name()))?;
        if self.is_open(position) {
            self.open = None;
        }
        self.layout.segments.remove(position);
        self.publish();
        Ok(())
    }

    pub(crate) fn remove_all(&mut self) -> io::Result<()> {
        (0..self.layout.segments.len()).try_for_each(|_| self.remove(0))
    }

    /// Removes the segments that a later one shows to be of another history.
    fn remove_refuted(&mut self) -> io::Result<()> {
        let mut pairs = self.layout.segments.windows(2);
        let last = pairs.rposition(|pair| pair[0].span().is_refuted_by(pair[1].span()));
        (0..last.map_or(0, |last| last + 1)).try_for_each(|_| self.remove(0))
    }

    /// Verifies a segment, and keeps its records up to `upto` that precede any damage.
    pub(crate) fn truncate(&mut self, position: usize, upto: Index) -> io::Result<()> {
        let builder = match self.disk().open(&self.layout.segments[position].name()) {
            Ok(file) => {
                if self.is_open(position) {
                    self.open = None;
                }
                Builder::resume(file, upto)?
            }
            Err(error) => ignore_missing(Err(error)).map(|()| None)?,
        };
        let Some(mut builder) = builder else { return self.remove(position) };
        let segment = builder.flush()?;
        self.put(segment);
        if position + 1 == self.layout.segments.len() {
            self.open = Some(builder);
        } else {
            self.put(builder.close()?);
        }
        Ok(())
    }

    /// Makes a temporary file a segment: a new one, or the successor of the one with the same first index.
    pub(crate) fn adopt(&mut self, temporary: &str, mut builder: Builder) -> io::Result<()> {
        let mut segment = builder.flush()?;
        let (segments, name) = (&self.layout.segments, segment.name());
        let position = segments.iter().position(|other| other.name() == name);
        let mut open = None;
        if position.is_some_and(|position| self.is_open(position)) {
            builder.sync()?;
            open = Some(builder);
        } else {
            segment = builder.close()?;
            if segment.span().first().index > self.layout.last_index() {
                self.close()?;
            }
        }
        if let Some(position) = position {
            self.layout.segments[position].pin(self.disk());
        }
        self.disk().rename(temporary, &name)?;
        self.open = open.or(self.open.take());
        self.put(segment);
        self.remove_refuted()?;
        self.disk().sync_dir()
    }
}

fn is_due(open: &Builder, now_ms: u64, limits: Limits) -> bool {
    let age_ms = open.summary().map_or(0, |summary| now_ms.saturating_sub(summary.at_ms.0));
    open.len() >= limits.segment_bytes() || age_ms > limits.segment_age_ms()
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result
        .or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}
