//! The state of a snapshot as a stream: a header object, then records of a type byte and an object.
//!
//! There are no length prefixes, so the end of a record follows from its structure.

use std::io::{self, Read};

use super::Head;

/// Maximum size of a record, which bounds the memory of a reader.
///
/// The value of a key has at most 512 KiB, and all other records have a few kB.
pub const RECORD_SIZE_MAX: usize = 64 << 20;

/// Size of a read from the source.
const READ_SIZE: usize = 64 << 10;

/// Splits a stream of state into its header and records, with one of them in memory at a time.
///
/// The returned objects are complete MessagePack values. Their content is decoded with [`super::Decoder`].
#[derive(Debug)]
pub struct RecordReader<R> {
    input: R,
    header: Vec<u8>,
    /// Buffered bytes. It grows with the received bytes, not by a claimed length.
    pub(super) buffer: Vec<u8>,
    /// Start of the next record and end of the received bytes in the buffer.
    start: usize,
    end: usize,
    /// Offset of `start` in the stream.
    offset: u64,
    /// Number of records returned so far.
    number: u64,
}

/// A record of the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Record<'a> {
    /// The type byte.
    pub kind: u8,
    /// The object, without the type byte.
    pub bytes: &'a [u8],
    /// Offset of its type byte in the stream.
    pub offset: u64,
    /// Its number, counted from 1.
    pub number: u64,
}

/// Error of reading the stream.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The source failed.
    #[error("reading the state: {0}")]
    Io(#[from] io::Error),
    /// The stream is empty, or ends within an object.
    #[error("unexpected EOF inside {place}")]
    Eof {
        /// The object.
        place: Location,
    },
    /// The object is not MessagePack.
    #[error("unassigned marker 0xc1 inside {place}")]
    Unassigned {
        /// The object.
        place: Location,
    },
    /// The actual or claimed length of the object is above [`RECORD_SIZE_MAX`].
    #[error("more than {RECORD_SIZE_MAX} bytes in {place}")]
    TooLong {
        /// The object.
        place: Location,
    },
}

/// Location in the stream, for error messages.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Location {
    /// The header object.
    Header,
    /// A record.
    Record {
        /// Its number, counted from 1.
        number: u64,
        /// Its type byte.
        kind: u8,
        /// Offset of its type byte in the stream.
        offset: u64,
    },
}

impl std::fmt::Display for Location {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Header => write!(f, "the header"),
            Self::Record { number, kind, offset } => {
                write!(f, "record {number} (type {kind}), which begins at byte {offset}")
            }
        }
    }
}

impl<R: Read> RecordReader<R> {
    /// Creates a reader, and reads the header.
    pub fn open(input: R) -> Result<Self, RecordError> {
        let mut reader = Self {
            input,
            header: Vec::new(),
            buffer: Vec::new(),
            start: 0,
            end: 0,
            offset: 0,
            number: 0,
        };
        let len = reader.measure(0, Location::Header)?;
        reader.header = reader.buffer[..len].to_vec();
        reader.advance(len);
        Ok(reader)
    }

    /// Returns the bytes of the header object.
    pub fn header(&self) -> &[u8] {
        &self.header
    }

    /// Returns the next record, or `None` if the stream ends after a complete record.
    pub fn next_record(&mut self) -> Result<Option<Record<'_>>, RecordError> {
        if !self.fill(1)? {
            return Ok(None);
        }
        let kind = self.buffer[self.start];
        let offset = self.offset;
        let number = self.number + 1;
        let len = self.measure(1, Location::Record { number, kind, offset })?;
        let begin = self.start + 1;
        self.advance(1 + len);
        self.number = number;
        Ok(Some(Record { kind, bytes: &self.buffer[begin..begin + len], offset, number }))
    }

    /// Returns the length of the object that begins `from` bytes after `start`, and reads all of it into the buffer.
    fn measure(&mut self, from: usize, place: Location) -> Result<usize, RecordError> {
        let mut at = from;
        let mut pending = 1_u64;
        while pending > 0 {
            let head = match Head::read(
                &self.buffer[self.start + at.min(self.end - self.start)..self.end],
            ) {
                Ok(Some(head)) => head,
                Ok(None) => return Err(RecordError::Unassigned { place }),
                Err(needed) => {
                    self.need(at + needed, place)?;
                    continue;
                }
            };
            at = at.saturating_add(head.size).saturating_add(head.payload);
            pending = (pending - 1).saturating_add(head.children);
            // Checked early, so that a record with a claimed length above the maximum isn't read.
            if at - from > RECORD_SIZE_MAX {
                return Err(RecordError::TooLong { place });
            }
        }
        self.need(at, place)?;
        Ok(at - from)
    }

    fn need(&mut self, len: usize, place: Location) -> Result<(), RecordError> {
        if self.fill(len)? { Ok(()) } else { Err(RecordError::Eof { place }) }
    }

    /// Reads until there are `len` bytes after `start`. Returns `false` if the stream ends before that.
    fn fill(&mut self, len: usize) -> Result<bool, RecordError> {
        while self.end - self.start < len {
            if self.end == self.buffer.len() {
                if self.start >= self.buffer.len() / 2 {
                    self.buffer.copy_within(self.start..self.end, 0);
                    self.end -= self.start;
                    self.start = 0;
                }
                if self.end == self.buffer.len() {
                    self.buffer.resize((2 * self.end).max(READ_SIZE), 0);
                }
            }
            match self.input.read(&mut self.buffer[self.end..]) {
                Ok(0) => return Ok(false),
                Ok(read) => self.end += read,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(true)
    }

    fn advance(&mut self, len: usize) {
        self.start += len;
        self.offset += len as u64;
    }
}
