//! Reads the changes of a range, and skips what a filter excludes as early as possible.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::io;
use std::iter::once;
use std::mem::{replace, take};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use memchr::memmem;
use model::history::{ChangeFilter, Cursor, Kind, Record, RowChange};
use state::history::WholeRecord;

use crate::builder::BLOCK_BYTES;
use crate::format::{Block, kind_bit};
use crate::names::Pattern;
use crate::place::{Order, Place, Span};
use crate::purge;
use crate::reader::{Hole, Piece, Reader, Source};
use crate::segment::{Segment, SegmentFile};

/// The number of changes of a queued record that are examined at a time.
const WINDOW: u32 = 256;

/// What a scan finds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Item {
    /// Consecutive selected changes of one record: about 64 KiB at most, or a single one.
    ///
    /// In a descending scan the parts come newest first, but the changes of each are ascending.
    Part(Record),
    /// Everything up to this cursor, or down to it, has been returned or skipped. A later scan may continue there.
    ///
    /// It comes after each block and each segment that ends within the range. When the scan ends, it has covered the range.
    Passed(Cursor),
    /// Records that are missing here: expired, in a gap, or found damaged. The scan continues after it.
    Hole(Hole),
}

type Items<'a> = Box<dyn Iterator<Item = Item> + Send + 'a>;

/// An iterator over the changes of a range. One step reads about one block of 64 KiB.
pub struct Scan<'a> {
    items: Items<'a>,
    selection: Arc<Selection<'a>>,
}

impl std::fmt::Debug for Scan<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Scan").field("bytes_scanned", &self.bytes_scanned()).finish_non_exhaustive()
    }
}

impl<'a> Scan<'a> {
    pub(crate) fn new(
        reader: &'a Reader,
        after: Place,
        before: Place,
        order: Order,
        filter: &ChangeFilter,
    ) -> Self {
        let (patterns, filter) = (patterns(filter), filter.clone());
        let (bytes, selected) = Default::default();
        let selection =
            Arc::new(Selection { reader, after, before, order, filter, patterns, bytes, selected });
        let (low, high) = (after.passed_index(), before.reached_index());
        let holes = reader.holes(low, high).into_iter().map(|hole| (hole.range.to, Err(hole)));
        let pieces = reader.pieces().filter(|it| low < it.upto && it.span.first().index <= high);
        let mut steps: Vec<_> = pieces.map(|piece| (piece.upto, Ok(piece))).chain(holes).collect();
        steps.sort_by_key(|(end, _)| *end);
        let own = Arc::clone(&selection);
        let items = order.arrange(steps.into_iter()).flat_map(move |(_, step)| match step {
            Ok(piece) => PieceScan { selection: Arc::clone(&own), piece }.items(),
            Err(hole) => Box::new(once(Item::Hole(hole))),
        });
        Self { items: Box::new(items), selection }
    }

    /// Returns the bytes that it has read from files and from the queue.
    pub fn bytes_scanned(&self) -> u64 {
        self.selection.bytes.load(Ordering::Relaxed)
    }
}

impl Iterator for Scan<'_> {
    type Item = Item;

    fn next(&mut self) -> Option<Item> {
        self.items.next()
    }
}

/// Returns the kinds that a filter allows.
fn kinds(filter: &ChangeFilter) -> &[Kind] {
    if filter.kinds.is_empty() { &Kind::ALL } else { &filter.kinds }
}

/// Returns patterns of which each selected name matches one; none if the filter allows all names.
fn patterns(filter: &ChangeFilter) -> Vec<Pattern> {
    let (text, is_prefix) =
        filter.name.as_ref().map_or((&filter.prefix, true), |name| (name, false));
    let mut patterns = Vec::new();
    for kind in kinds(filter).iter().filter(|_| !text.is_empty()) {
        let pattern = Pattern { text: kind.normalize(text).as_ref().into(), is_prefix };
        if !patterns.contains(&pattern) {
            patterns.push(pattern);
        }
    }
    patterns
}

struct Selection<'a> {
    reader: &'a Reader,
    after: Place,
    before: Place,
    order: Order,
    filter: ChangeFilter,
    patterns: Vec<Pattern>,
    bytes: AtomicU64,
    /// The number of changes so far whose kind and name match.
    selected: AtomicU64,
}

/// The scan of one segment or chunk.
#[derive(Clone)]
struct PieceScan<'a> {
    selection: Arc<Selection<'a>>,
    piece: Piece<'a>,
}

impl<'a> PieceScan<'a> {
    fn before(&self) -> Place {
        self.selection.before.min(Place::after(self.piece.upto))
    }

    fn count(&self, bytes: u64) {
        self.selection.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    fn items(self) -> Items<'a> {
        let order = self.selection.order;
        match self.piece.source {
            Source::Segment(segment) => self.segment(segment),
            Source::Chunk(chunk) => {
                let (low, high) =
                    (self.selection.after.passed_index(), self.before().reached_index());
                let is_within = move |index| low < index && index <= high;
                let records =
                    chunk.records.iter().filter(move |record| is_within(record.id().index));
                Box::new(order.arrange(records).flat_map(move |record| self.clone().queued(record)))
            }
        }
    }

    fn queued(self, whole: &'a WholeRecord) -> impl Iterator<Item = Item> + Send + use<'a> {
        let record = whole.head();
        let windows = self.selection.order.arrange(0..record.total.div_ceil(WINDOW));
        windows.flat_map(move |window| {
            let start = window * WINDOW;
            let positions = start..record.total.min(start.saturating_add(WINDOW));
            let changes = LazyCell::new(|| whole.changes(positions.clone()));
            let load = |position: u32| {
                let change = &changes[(position - start) as usize];
                self.count(state::history::weight(change) as u64);
                Ok(self.is_selected(change.kind, &change.name).then(|| change.clone()))
            };
            self.select(record, positions.clone(), load).unwrap_or_default()
        })
    }

    fn segment(self, segment: &'a Segment) -> Items<'a> {
        let reader = self.selection.reader;
        let Ok(file) = segment.open(&*reader.shared.disk) else {
            let hole = reader.damaged(segment, segment.span().after() + 1, self.piece.upto);
            return Box::new(once(Item::Hole(hole)));
        };
        let (blocks, passed) = (self.clone().blocks(file.clone()), self.passed(segment.span()));
        Box::new(blocks.flat_map(move |block| self.clone().block(&file, block)).chain(passed))
    }

    /// Returns the blocks that may have a selected change, in the order of the scan. Each must be read before the next.
    ///
    /// The segment's index takes time for each matching name, also for those outside of the range. Searching it for each page
    /// of a large record would be quadratic. So a scan that continues within a segment reads on while its blocks have matches.
    fn blocks(self, file: SegmentFile<'a>) -> impl Iterator<Item = &'a Block> + Send + use<'a> {
        let Selection { after, order, filter, patterns, .. } = &*self.selection;
        let blocks = &file.segment.summary.blocks[..];
        let numbers = file.segment.blocks_between(*after, self.before());
        let kinds = kinds(filter).iter().fold(0, |bits, kind| bits | kind_bit(*kind));
        let needs_index = !patterns.is_empty() && numbers.len() > 1;
        let authored = if numbers.len() > 1 { self.search_author(&file) } else { None };
        let span = file.segment.span();
        let mut is_continuing = match order {
            Order::Ascending => Place::from(span.start) < *after,
            Order::Descending => self.selection.before < Place::from(span.end),
        };
        let (mut named, mut selected) = (None, self.selection.selected.load(Ordering::Relaxed));
        let numbers = order.arrange(numbers).filter(move |number| {
            let has_author = authored.as_ref().is_none_or(|authored| authored.contains(number));
            has_author && blocks[*number].kinds & kinds != 0
        });
        let may_match = move |number: &usize| {
            let earlier = replace(&mut selected, self.selection.selected.load(Ordering::Relaxed));
            let reads_on = take(&mut is_continuing) || (named.is_none() && selected > earlier);
            if !needs_index || reads_on {
                return true;
            }
            let named: &Option<BTreeSet<usize>> = named.get_or_insert_with(|| self.search(&file));
            named.as_ref().is_none_or(|named| named.contains(number))
        };
        numbers.filter(may_match).map(move |number| &blocks[number])
    }

    /// Returns the numbers of the blocks with a matching name; `None` if the segment has no usable index.
    fn search(&self, file: &SegmentFile<'a>) -> Option<BTreeSet<usize>> {
        self.unless_damaged(file, file.search(&self.selection.patterns, |bytes| self.count(bytes)))
    }

    /// Like [`Self::search`], for the filter's author; also `None` if it names none.
    fn search_author(&self, file: &SegmentFile<'a>) -> Option<BTreeSet<usize>> {
        let accessor = self.selection.filter.accessor?;
        self.unless_damaged(file, file.search_author(accessor, |bytes| self.count(bytes)))
    }

    fn unless_damaged(
        &self,
        file: &SegmentFile<'a>,
        found: io::Result<Option<BTreeSet<usize>>>,
    ) -> Option<BTreeSet<usize>> {
        found.unwrap_or_else(|_| {
            // The records may be intact, and are read without the index.
            self.selection.reader.damaged(file.segment, 0, 0);
            None
        })
    }

    fn block(self, file: &SegmentFile<'a>, block: &Block) -> Items<'a> {
        let Selection { reader, order, patterns, .. } = &*self.selection;
        let (reader, order, segment) = (*reader, *order, file.segment);
        self.count(block.extent.len);
        let may_match = |bytes: &[u8]| {
            patterns.is_empty() || patterns.iter().any(|it| memmem::find(bytes, &it.text).is_some())
        };
        let Ok((parts, images)) = file.block(block, may_match) else {
            let hole = reader.damaged(segment, block.start.index, block.end.index);
            return Box::new(once(Item::Hole(hole)));
        };
        Box::new(order.arrange(parts.into_iter()).flat_map(move |part| {
            let load = |position: u32| {
                let change = &part.changes[(position - part.offset) as usize];
                let load = || images.load(change, |bytes| self.count(bytes));
                self.is_selected(change.kind, &change.name).then(load).transpose()
            };
            self.select(&part.head(), part.offset..part.end(), load).unwrap_or_else(|_| {
                vec![Item::Hole(reader.damaged(segment, part.id.index, part.id.index))]
            })
        }))
    }

    fn is_selected(&self, kind: Kind, name: &[u8]) -> bool {
        let is_selected = self.selection.filter.matches_name(kind, name);
        if is_selected {
            self.selection.selected.fetch_add(1, Ordering::Relaxed);
        }
        is_selected
    }

    /// Returns the items for some positions of a record. `load` returns the change at a position if it is selected.
    fn select(
        &self,
        record: &Record,
        positions: Range<u32>,
        load: impl Fn(u32) -> io::Result<Option<RowChange>>,
    ) -> io::Result<Vec<Item>> {
        let Selection { reader, after, order, filter, .. } = &*self.selection;
        let span = Span::of(record, positions.start, positions.end);
        let (bounds, index) = (*after..self.before(), record.index);
        if Place::from(span.end) <= bounds.start || bounds.end <= Place::from(span.start) {
            return Ok(Vec::new());
        }
        let is_author = filter.accessor.is_none_or(|it| record.stamp.accessor == Some(it));
        let (mut parts, mut bytes) = (Vec::<Record>::new(), 0);
        for position in
            positions.filter(|&position| is_author && bounds.contains(&Place { index, position }))
        {
            let Some(mut change) = load(position)? else { continue };
            purge::apply(&reader.purges, reader.view(), index, &mut change);
            let weight = state::history::weight(&change) as u64;
            bytes += weight;
            match parts.last_mut() {
                Some(part) if part.end() == position && bytes <= BLOCK_BYTES => {
                    part.changes.push(change)
                }
                _ => {
                    parts.push(record.part(position, vec![change]));
                    bytes = weight;
                }
            }
        }
        Ok(order.arrange(parts.into_iter()).map(Item::Part).chain(self.passed(&span)).collect())
    }

    /// Returns the item for the end of a span, unless that is outside of the range.
    fn passed(&self, span: &Span) -> Option<Item> {
        let cursor = match self.selection.order {
            Order::Ascending => span.end,
            Order::Descending => span.start,
        };
        (self.selection.after..=self.before())
            .contains(&cursor.into())
            .then_some(Item::Passed(cursor))
    }
}
