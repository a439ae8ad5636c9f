//! The bytes of a segment: a mark, and then checksummed frames whose first byte is a [`Tag`].

use std::io;
use std::sync::Arc;

use consensus::disk::File;
use model::history::{Cursor, Kind, Record, RecordId, Stamp};
use model::{Index, Text, Uuid};
use serde::{Deserialize, Serialize};
use wire::frame::{FrameReader, FrameWriter};

use crate::place::{Place, Span};

/// The file type and the version of the format.
pub(crate) const MAGIC: &[u8; 8] = b"conshis1";

/// The bytes of a frame before its content: length, checksum and tag.
const FRAME_HEAD_BYTES: u8 = 9;

/// The size of the frame with [`Tag::End`].
pub(crate) const END_BYTES: u64 = FRAME_HEAD_BYTES as u64 + 8;

/// What a frame holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(crate) enum Tag {
    /// An image, which later parts refer to.
    Image = 1,
    /// A [`StoredPart`].
    Part = 2,
    /// A page of sorted names.
    Names = 3,
    /// The [`Summary`] of a closed segment.
    Summary = 4,
    /// The offset of the summary. It is the last frame of a closed segment.
    End = 5,
}

/// A range of whole frames in a segment.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Extent {
    pub(crate) offset: u64,
    pub(crate) len: u64,
}

impl Extent {
    pub(crate) fn end(self) -> u64 {
        self.offset.saturating_add(self.len)
    }

    /// Reads it from a file of `file_len` bytes.
    pub(crate) fn read(self, file: &dyn File, file_len: u64) -> io::Result<Vec<u8>> {
        let len = usize::try_from(self.len).ok().filter(|_| self.end() <= file_len);
        let mut bytes = vec![0; len.ok_or_else(|| damaged("an offset is beyond the end"))?];
        file.read_at(self.offset, &mut bytes)?;
        Ok(bytes)
    }
}

/// One side of a change.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) enum StoredSlot {
    #[serde(rename = "a")]
    Absent,
    #[serde(rename = "p")]
    Purged,
    #[serde(rename = "i")]
    Image(Extent),
}

impl StoredSlot {
    /// Returns the size of its image.
    pub(crate) fn len(self) -> u64 {
        if let Self::Image(extent) = self { extent.len } else { 0 }
    }
}

#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredChange {
    pub(crate) kind: Kind,
    pub(crate) name: Text,
    pub(crate) before: StoredSlot,
    pub(crate) after: StoredSlot,
}

/// A part of a record, with references in place of its images.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StoredPart {
    pub(crate) id: RecordId,
    timeline: Uuid,
    previous: RecordId,
    pub(crate) at_ms: u64,
    pub(crate) accessor: Option<Uuid>,
    address: Text,
    operation: Text,
    pub(crate) offset: u32,
    total: u32,
    pub(crate) changes: Vec<StoredChange>,
}

impl StoredPart {
    /// Returns a part of this record that begins at `offset`, and has no changes yet.
    pub(crate) fn new(record: &Record, offset: u32) -> Self {
        Self {
            id: record.id(),
            timeline: record.timeline,
            previous: record.previous,
            at_ms: record.at_ms,
            accessor: record.stamp.accessor,
            address: record.stamp.address.clone(),
            operation: record.operation.clone(),
            offset,
            total: record.total,
            changes: Vec::with_capacity(1),
        }
    }

    /// Returns the record without changes.
    pub(crate) fn head(&self) -> Record {
        let Self { id, timeline, previous, at_ms, accessor, offset, total, .. } = *self;
        let stamp = Stamp { accessor, address: self.address.clone(), time_ms: id.time_ms };
        let (index, operation, changes) = (id.index, self.operation.clone(), Vec::new());
        Record { index, timeline, previous, at_ms, stamp, operation, offset, total, changes }
    }

    /// Returns the position after its last change.
    pub(crate) fn end(&self) -> u32 {
        self.offset.saturating_add(u32::try_from(self.changes.len()).unwrap_or(u32::MAX))
    }

    pub(crate) fn span(&self) -> Span {
        let start = Cursor { timeline: self.timeline, record: self.id, position: self.offset };
        Span::new(self.previous, start, self.end(), self.total)
    }
}

/// Consecutive frames that end with a part: the unit in which a segment is read.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct Block {
    pub(crate) extent: Extent,
    pub(crate) start: Place,
    pub(crate) end: Place,
    /// The earliest and the latest time of its records.
    pub(crate) times_ms: (u64, u64),
    /// A bit for the number of each kind that it has.
    pub(crate) kinds: u16,
}

/// Returns the bit of a kind in [`Block::kinds`].
pub(crate) fn kind_bit(kind: Kind) -> u16 {
    1 << kind as u8
}

/// What a segment has, and where.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Summary {
    pub(crate) span: Span,
    /// The clock of the log at its first and its last record.
    pub(crate) at_ms: (u64, u64),
    pub(crate) blocks: Vec<Block>,
    /// Its lists of sorted names, each as its pages; empty while the segment is open.
    pub(crate) names: Vec<Vec<Extent>>,
}

/// Returns the name of the segment that begins at this index.
pub(crate) fn segment_name(first: Index) -> String {
    format!("{first:020}{SEGMENT_SUFFIX}")
}

pub(crate) const SEGMENT_SUFFIX: &str = ".seg";

/// Returns the error for bytes that are not what was written.
pub(crate) fn damaged(cause: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, cause.to_string())
}

pub(crate) fn decode<'a, T: Deserialize<'a>>(content: &'a [u8]) -> io::Result<T> {
    wire::compact::from_slice(content).map_err(damaged)
}

/// Calls `visit` with the tag, the content and the end of each frame, until it returns `false`.
pub(crate) fn for_each_frame(
    input: impl io::Read,
    mut visit: impl FnMut(u8, &[u8], u64) -> io::Result<bool>,
) -> io::Result<()> {
    let (mut frames, mut end) = (FrameReader::new(input), 0);
    while let Some(payload) = frames.next_frame().map_err(damaged)? {
        let (tag, content) = payload.split_first().ok_or_else(|| damaged("a frame is empty"))?;
        end += u64::from(FRAME_HEAD_BYTES) + content.len() as u64;
        if !visit(*tag, content, end)? {
            break;
        }
    }
    Ok(())
}

/// Verifies the first frame of `bytes`, and returns its content.
pub(crate) fn content(bytes: &[u8], expected: Tag) -> io::Result<&[u8]> {
    let mut found = None;
    for_each_frame(bytes, |tag, content, _| {
        found = (tag == expected as u8).then_some(content.len());
        Ok(false)
    })?;
    let len =
        found.ok_or_else(|| damaged(format_args!("expected a frame of type {expected:?}")))?;
    Ok(&bytes[usize::from(FRAME_HEAD_BYTES)..][..len])
}

/// The end of a file that frames are appended to, through a buffer.
#[derive(Debug)]
pub(crate) struct Output {
    pub(crate) file: Arc<dyn File>,
    written: u64,
    buffer: Vec<u8>,
    payload: Vec<u8>,
}

/// The size from which the buffer is written. A larger one would not stay in the CPU's cache.
const BUFFER_BYTES: usize = 64 << 10;

impl Output {
    /// Continues a file of `written` bytes. An empty one gets the mark.
    pub(crate) fn new(file: Arc<dyn File>, written: u64) -> Self {
        let buffer = if written == 0 { MAGIC.to_vec() } else { Vec::new() };
        Self { file, written, buffer, payload: Vec::new() }
    }

    /// Returns the length of the file after the next flush.
    pub(crate) fn len(&self) -> u64 {
        self.written + self.buffer.len() as u64
    }

    /// Begins a frame, and returns the buffer to which its content is appended.
    pub(crate) fn begin(&mut self, tag: Tag) -> &mut Vec<u8> {
        self.payload.clear();
        self.payload.push(tag as u8);
        &mut self.payload
    }

    /// Appends the frame that was begun last.
    pub(crate) fn finish(&mut self) -> io::Result<Extent> {
        let offset = self.len();
        FrameWriter::new(&mut self.buffer).write_frame(&self.payload)?;
        if self.buffer.len() >= BUFFER_BYTES {
            self.flush()?;
        }
        Ok(Extent { offset, len: self.len() - offset })
    }

    /// Appends a frame with an encoded value.
    pub(crate) fn append(&mut self, tag: Tag, value: &impl Serialize) -> io::Result<Extent> {
        wire::compact::append(self.begin(tag), value).map_err(io::Error::other)?;
        self.finish()
    }

    pub(crate) fn flush(&mut self) -> io::Result<()> {
        if !self.buffer.is_empty() {
            self.file.write_at(self.written, &self.buffer)?;
            self.written = self.len();
            self.buffer.clear();
        }
        Ok(())
    }
}
