//! Checksummed frames, in which a checkpoint is stored on disk.
//!
//! A frame is `[length u32][crc32 u32][payload]`, little-endian, with the checksum over length and payload.
//! The checksum covers the length so that zeros, as a torn write leaves them behind, aren't read as empty frames.
//!
//! A frame protects itself, not the number of frames: a file that is truncated between two frames looks complete, so callers
//! have to mark the last frame.

use std::io::{self, Read, Write};

use crc32fast::Hasher as Crc;

/// Maximum size of a payload, which bounds the memory of a reader.
pub const PAYLOAD_SIZE_MAX: usize = 16 << 20;

/// Size of the frame header.
const HEAD_SIZE: usize = 8;

/// Writes frames. It doesn't buffer, so `out` should.
#[derive(Debug)]
pub struct FrameWriter<W> {
    out: W,
    offset: u64,
}

impl<W: Write> FrameWriter<W> {
    /// Creates a writer on `out`.
    pub fn new(out: W) -> Self {
        Self { out, offset: 0 }
    }

    /// Writes a frame. Returns an error if `payload` is longer than [`PAYLOAD_SIZE_MAX`].
    pub fn write_frame(&mut self, payload: &[u8]) -> io::Result<()> {
        let length = match u32::try_from(payload.len()) {
            Ok(length) if payload.len() <= PAYLOAD_SIZE_MAX => length.to_le_bytes(),
            _ => {
                let size = payload.len();
                return Err(io::Error::new(
                    io::ErrorKind::InvalidInput,
                    format!("a frame of {size} bytes is longer than {PAYLOAD_SIZE_MAX}"),
                ));
            }
        };
        let mut head = [0; HEAD_SIZE];
        head[..4].copy_from_slice(&length);
        head[4..].copy_from_slice(&checksum(length, payload).to_le_bytes());
        self.out.write_all(&head)?;
        self.out.write_all(payload)?;
        self.offset += (HEAD_SIZE + payload.len()) as u64;
        Ok(())
    }

    /// Returns the number of bytes written.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Returns the underlying writer without flushing it.
    pub fn into_inner(self) -> W {
        self.out
    }
}

/// Reads frames. It reads in small pieces, so `input` should be buffered.
#[derive(Debug)]
pub struct FrameReader<R> {
    input: R,
    /// The last payload. It grows with the received bytes, not by a claimed length.
    payload: Vec<u8>,
    offset: u64,
}

/// Error of [`FrameReader::next_frame`].
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The source failed.
    #[error("reading the frame at byte {offset}: {source}")]
    Io {
        /// Where the frame begins.
        offset: u64,
        /// Error of the source.
        source: io::Error,
    },
    /// The source ends within a frame.
    #[error("the frame at byte {offset} is torn: its end is missing")]
    Torn {
        /// Where the frame begins.
        offset: u64,
    },
    /// The checksum doesn't match.
    #[error("the frame at byte {offset} is damaged: its checksum doesn't match")]
    Damaged {
        /// Where the frame begins.
        offset: u64,
    },
    /// The length is above [`PAYLOAD_SIZE_MAX`].
    #[error(
        "the frame at byte {offset} is damaged: it claims {length} bytes, more than {PAYLOAD_SIZE_MAX}"
    )]
    TooLong {
        /// Where the frame begins.
        offset: u64,
        /// The length it claims.
        length: u32,
    },
}

impl<R: Read> FrameReader<R> {
    /// Creates a reader on `input`. Offsets count from its current position.
    pub fn new(input: R) -> Self {
        Self { input, payload: Vec::new(), offset: 0 }
    }

    /// Returns the payload of the next frame, or `None` if the source ends after a complete frame.
    ///
    /// After an error the reader must not be used any further.
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let offset = self.offset;
        let io_error = |source| FrameError::Io { offset, source };
        let read = self.read_exactly(HEAD_SIZE).map_err(io_error)?;
        if read == 0 {
            return Ok(None);
        }
        let Some(([a, b, c, d, crc @ ..], _)) = self.payload.split_first_chunk::<HEAD_SIZE>()
        else {
            return Err(FrameError::Torn { offset });
        };
        let (length_bytes, crc) = ([*a, *b, *c, *d], u32::from_le_bytes(*crc));
        let length = u32::from_le_bytes(length_bytes);
        // usize has at least 32 bits wherever this runs.
        let size = length as usize;
        if size > PAYLOAD_SIZE_MAX {
            return Err(FrameError::TooLong { offset, length });
        }
        if self.read_exactly(size).map_err(io_error)? < size {
            return Err(FrameError::Torn { offset });
        }
        if checksum(length_bytes, &self.payload) != crc {
            return Err(FrameError::Damaged { offset });
        }
        self.offset += (HEAD_SIZE + size) as u64;
        Ok(Some(&self.payload))
    }

    /// Returns the offset of the next frame.
    pub fn offset(&self) -> u64 {
        self.offset
    }

    /// Replaces `payload` with the next `size` bytes, or fewer if there are no more.
    fn read_exactly(&mut self, size: usize) -> io::Result<usize> {
        self.payload.clear();
        (&mut self.input).take(size as u64).read_to_end(&mut self.payload)
    }
}

fn checksum(length: [u8; 4], payload: &[u8]) -> u32 {
    let mut crc = Crc::new();
    crc.update(&length);
    crc.update(payload);
    crc.finalize()
}

#[cfg(test)]
mod tests;
