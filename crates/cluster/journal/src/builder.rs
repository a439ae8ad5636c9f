//! Writes a segment.

use std::borrow::Cow;
use std::io::{self, Read};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use consensus::disk::File;
use consensus::{Disk, MemoryDisk};
use model::Index;
use model::history::{Cursor, Kind, Record, Slot};
use state::history::WholeRecord;

use crate::format::{
    self, Block, Extent, MAGIC, Output, StoredChange, StoredPart, StoredSlot, Summary, Tag, damaged,
};
use crate::names::{self, Fingerprint, Pattern};
use crate::place::Span;
use crate::segment::Segment;

/// The size from which a part or a block is complete.
pub(crate) const BLOCK_BYTES: u64 = 64 << 10;

/// An open segment. After an error it must be dropped.
#[derive(Debug)]
pub(crate) struct Builder {
    output: Output,
    /// `None` before the first part. Its lists of names are incomplete.
    summary: Option<Summary>,
    names: names::Table,
    is_suspect: Arc<AtomicBool>,
    /// The length at which it was resumed, until its first sync.
    resumed_len: u64,
}

impl Builder {
    /// Begins a segment in an empty file.
    pub(crate) fn new(file: Arc<dyn File>) -> Self {
        let (mut names, is_suspect) = (names::Table::default(), Arc::default());
        let (mark, block) = names::AUTHORS_MARK;
        names.add(&mark.into(), block);
        Self { output: Output::new(file, 0), summary: None, names, is_suspect, resumed_len: 0 }
    }

    /// Truncates a file after its last whole record that is at most `upto` and precedes any damage, and continues it.
    ///
    /// Returns `None` if there is no such record.
    pub(crate) fn resume(file: Arc<dyn File>, upto: Index) -> io::Result<Option<Self>> {
        let (mut len, mut last) = (0, None::<Span>);
        // An error marks the end of what is intact.
        let _ = for_each_part(&*file, |part, end| {
            let span = part.span();
            let follows = last.map_or(part.offset == 0, |last| last.is_followed_by(&span));
            last = Some(span);
            let is_kept = follows && part.id.index <= upto;
            if is_kept && span.end.position == Cursor::END {
                len = end;
            }
            is_kept
        });
        if len == 0 {
            return Ok(None);
        }
        if len < file.len()? {
            file.set_len(len)?;
        }
        let output = Output::new(Arc::clone(&file), len);
        let mut builder = Self { output, resumed_len: len, ..Self::new(Arc::clone(&file)) };
        for_each_part(&*file, |part, end| {
            let block = builder.next_block();
            for change in &part.changes {
                builder.names.add(&change.name, block);
            }
            builder.register(&part, end);
            true
        })?;
        Ok(Some(builder))
    }

    pub(crate) fn len(&self) -> u64 {
        self.output.len()
    }

    pub(crate) fn summary(&self) -> Option<&Summary> {
        self.summary.as_ref()
    }

    /// Returns whether this record, or part of one, may come next.
    pub(crate) fn accepts(&self, part: &Record) -> bool {
        let next = Span::of(part, part.offset, part.end());
        self.summary().map_or(part.offset == 0, |summary| summary.span.is_followed_by(&next))
    }

    /// Appends a record, or a part of one, that it [accepts](Self::accepts).
    pub(crate) fn push(&mut self, record: &Record) -> io::Result<()> {
        self.push_parts(record, record.offset..record.end(), [Cow::Borrowed(record)])
    }

    /// Like [`Self::push`]. The file gets the same bytes as from a single part with all changes.
    pub(crate) fn push_whole(&mut self, whole: &WholeRecord) -> io::Result<()> {
        self.push_parts(whole.head(), 0..whole.head().total, whole.parts())
    }

    /// Appends the consecutive parts that have these positions of a record.
    fn push_parts<'a>(
        &mut self,
        head: &Record,
        positions: Range<u32>,
        parts: impl IntoIterator<Item = Cow<'a, Record>>,
    ) -> io::Result<()> {
        if self.summary().is_some_and(|it| it.span.end.timeline != head.timeline) {
            self.names.forget_images();
        }
        let (mut part, mut bytes) = (StoredPart::new(head, positions.start), 0);
        for given in parts {
            for change in &given.changes {
                let (name, block) = (change.name.clone(), self.next_block());
                let newest = &mut self.names.add(&name, block).newest_image;
                let before = store(&mut self.output, &change.before, newest)?;
                newest.take_if(|(known, _)| matches!(known, Fingerprint::Key(_)));
                let after = store(&mut self.output, &change.after, newest)?;
                bytes += name.len() as u64 + before.len() + after.len();
                part.changes.push(StoredChange { kind: change.kind, name, before, after });
                if bytes >= BLOCK_BYTES || part.end() == positions.end {
                    self.append(&part)?;
                    (part.offset, bytes) = (part.end(), 0);
                    part.changes.clear();
                }
            }
        }
        Ok(())
    }

    /// Returns the number of the block that gets the next part.
    fn next_block(&self) -> u32 {
        let blocks = self.summary().map_or(&[][..], |summary| &summary.blocks);
        let has_room = blocks.last().is_some_and(|block| block.extent.len < BLOCK_BYTES);
        u32::try_from(blocks.len() - usize::from(has_room)).unwrap_or(u32::MAX)
    }

    fn append(&mut self, part: &StoredPart) -> io::Result<()> {
        let end = self.output.append(Tag::Part, part)?.end();
        self.register(part, end);
        if self.names.is_full() { self.write_names() } else { Ok(()) }
    }

    /// Adds a part whose frame ends at `end` to the summary, and its author to the names.
    fn register(&mut self, part: &StoredPart, end: u64) {
        if let Some(accessor) = part.accessor {
            let block = self.next_block();
            self.names.add(&names::of_author(accessor), block);
        }
        let (span, time_ms) = (part.span(), part.id.time_ms);
        let summary = self.summary.get_or_insert_with(|| Summary {
            span,
            at_ms: (part.at_ms, part.at_ms),
            blocks: Vec::new(),
            names: Vec::new(),
        });
        (summary.span.end, summary.at_ms.1) = (span.end, part.at_ms);
        let blocks = &mut summary.blocks;
        if blocks.last().is_none_or(|block| block.extent.len >= BLOCK_BYTES) {
            let offset = blocks.last().map_or(MAGIC.len() as u64, |block| block.extent.end());
            let (extent, start) = (Extent { offset, len: 0 }, span.start.into());
            blocks.push(Block {
                extent,
                start,
                end: start,
                times_ms: (time_ms, time_ms),
                kinds: 0,
            });
        }
        let number = blocks.len() - 1;
        let block = &mut blocks[number];
        (block.extent.len, block.end) = (end - block.extent.offset, span.end.into());
        block.times_ms = (block.times_ms.0.min(time_ms), block.times_ms.1.max(time_ms));
        for change in &part.changes {
            block.kinds |= format::kind_bit(change.kind);
        }
    }

    fn write_names(&mut self) -> io::Result<()> {
        let pages = self.names.write(&mut self.output)?;
        self.summary.iter_mut().for_each(|summary| summary.names.push(pages.clone()));
        Ok(())
    }

    /// Writes what is buffered, and returns the segment as it is. It must end with a whole record.
    pub(crate) fn flush(&mut self) -> io::Result<Segment> {
        self.output.flush()?;
        let summary = Summary { names: Vec::new(), ..self.summary().ok_or_else(empty)?.clone() };
        let (file, is_suspect) = (Arc::clone(&self.output.file), Arc::clone(&self.is_suspect));
        Ok(Segment::growing(summary, self.len(), file, is_suspect))
    }

    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.output.flush()?;
        let rewritten = rewrite(&*self.output.file, std::mem::take(&mut self.resumed_len));
        // A truncation must become durable also on a disk that is too full for writes.
        self.output.file.sync_data().and(rewritten)
    }

    /// Appends names and summary. A start trusts a segment that has its last frame, so all else is synced before that.
    pub(crate) fn close(mut self) -> io::Result<Segment> {
        self.write_names()?;
        let mut summary = self.summary.take().ok_or_else(empty)?;
        summary.blocks.shrink_to_fit();
        let offset = self.output.append(Tag::Summary, &summary)?.offset;
        self.sync()?;
        self.output.begin(Tag::End).extend(offset.to_le_bytes());
        self.output.finish()?;
        self.sync()?;
        Ok(Segment::closed(summary, self.len()))
    }
}

/// Writes the first bytes of a file again.
///
/// After a failed sync, also one of an earlier process, Linux keeps the pages readable but never writes them
/// (<https://wiki.postgresql.org/wiki/Fsync_Errors>). A power loss would leave a hole that hides all later records.
fn rewrite(file: &dyn File, len: u64) -> io::Result<()> {
    let (mut input, mut buffer) = (Stream { file, offset: 0, len }, vec![0; 1 << 16]);
    while input.offset < len {
        let (offset, count) = (input.offset, input.read(&mut buffer)?);
        file.write_at(offset, &buffer[..count])?;
    }
    Ok(())
}

/// Appends an image, unless it is the newest one of its name.
fn store(
    output: &mut Output,
    slot: &Slot,
    newest: &mut Option<(Fingerprint, Extent)>,
) -> io::Result<StoredSlot> {
    let image = match slot {
        Slot::Absent => return Ok(StoredSlot::Absent),
        Slot::Purged => return Ok(StoredSlot::Purged),
        Slot::Present(image) => image,
    };
    let (payload, index) = (output.begin(Tag::Image), image.modify_index());
    let is_key = image.kind() == Kind::Kv;
    let fingerprint = if is_key {
        Fingerprint::Key(index)
    } else {
        state::history::encode_image(image, payload);
        Fingerprint::Row(index, payload.len(), crc32fast::hash(payload))
    };
    if let Some((_, extent)) = newest.filter(|(known, _)| *known == fingerprint) {
        return Ok(StoredSlot::Image(extent));
    }
    if is_key {
        state::history::encode_image(image, payload);
    }
    Ok(StoredSlot::Image(newest.insert((fingerprint, output.finish()?)).1))
}

fn empty() -> io::Error {
    io::Error::other("a segment has no record")
}

/// Verifies the frames of a file in order. Calls `visit` with each part and its end, until it returns `false`.
fn for_each_part(
    file: &dyn File,
    mut visit: impl FnMut(StoredPart, u64) -> bool,
) -> io::Result<()> {
    let stream = Stream { file, offset: 0, len: file.len()? };
    let (mut input, mut magic) = (io::BufReader::with_capacity(1 << 16, stream), [0; MAGIC.len()]);
    input.read_exact(&mut magic)?;
    if magic != *MAGIC {
        return Err(damaged("the file has another type"));
    }
    format::for_each_frame(input, |tag, content, end| {
        Ok(tag != Tag::Part as u8 || visit(format::decode(content)?, MAGIC.len() as u64 + end))
    })
}

struct Stream<'a> {
    file: &'a dyn File,
    offset: u64,
    len: u64,
}

impl Read for Stream<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let left = usize::try_from(self.len - self.offset).unwrap_or(usize::MAX);
        let len = left.min(out.len());
        self.file.read_at(self.offset, &mut out[..len])?;
        self.offset += len as u64;
        Ok(len)
    }
}

/// Reads bytes as a closed or a torn segment, and returns the number of its changes; for fuzzing.
///
/// # Errors
/// If the bytes are damaged.
#[doc(hidden)]
pub fn decode_segment(bytes: &[u8]) -> io::Result<usize> {
    let disk = MemoryDisk::new();
    let file = disk.create("input")?;
    file.write_at(0, bytes)?;
    let segment = match Segment::load(&*file) {
        Ok(segment) => segment,
        Err(error) => Builder::resume(file, Index::MAX)?.ok_or(error)?.close()?,
    };
    disk.rename("input", &segment.name())?;
    let (file, mut count) = (segment.open(&disk)?, 0);
    file.search(&[Pattern { text: "a".into(), is_prefix: true }], drop)?;
    for block in &segment.summary.blocks {
        let (parts, images) = file.block(block, |_| true)?;
        for change in parts.iter().flat_map(|part| &part.changes) {
            images.load(change, drop)?;
            count += 1;
        }
    }
    Ok(count)
}
