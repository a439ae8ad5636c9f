//! Buffered I/O of a connection: received bytes that wait to be decoded, and frames that wait to be sent, many of them in one write.

use std::collections::VecDeque;
use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::frame::{self, Frame, HEADER_SIZE, Kind, PARTIAL_MAX, PAYLOAD_MAX};

/// The size of the read buffer while little is received.
const INPUT_MIN: usize = 1 << 10;

/// The largest read buffer; holds any frame.
const INPUT_MAX: usize = HEADER_SIZE + PAYLOAD_MAX;

/// The size of a batch above which parts of long messages wait for the next one.
pub(crate) const BATCH_MAX: usize = 64 << 10;

/// A stream with its read and write buffers.
#[derive(Debug)]
pub(crate) struct FrameIo<T> {
    io: T,
    /// The received bytes are at `start..end`.
    input: Vec<u8>,
    start: usize,
    end: usize,
    /// The bytes from `written_to` on are still to be written.
    output: Vec<u8>,
    written_to: usize,
    is_flushed: bool,
    /// The total number of bytes written to the stream.
    written: u64,
}

impl<T> FrameIo<T> {
    pub(crate) fn new(io: T) -> Self {
        Self {
            io,
            input: Vec::new(),
            start: 0,
            end: 0,
            output: Vec::new(),
            written_to: 0,
            is_flushed: true,
            written: 0,
        }
    }

    pub(crate) fn stream(&mut self) -> &mut T {
        &mut self.io
    }

    /// The received bytes that were not consumed yet.
    pub(crate) fn unread(&self) -> &[u8] {
        self.input.get(self.start..self.end).unwrap_or_default()
    }

    /// Removes the first bytes of [`Self::unread`].
    pub(crate) fn consume(&mut self, count: usize) {
        self.start = (self.start + count).min(self.end);
    }

    /// Whether all loaded bytes have been written.
    pub(crate) fn is_written(&self) -> bool {
        self.written_to == self.output.len()
    }

    /// The total number of bytes written to the stream. Later bytes were never sent.
    pub(crate) fn written(&self) -> u64 {
        self.written
    }

    /// Loads the next batch, once the last one is written, and leaves an empty buffer in its place.
    pub(crate) fn load(&mut self, output: &mut Vec<u8>) {
        debug_assert!(self.is_written(), "the last batch is still being written");
        self.output.clear();
        self.written_to = 0;
        std::mem::swap(&mut self.output, output);
    }

    /// Frees the buffers of an idle connection.
    pub(crate) fn shrink(&mut self) {
        if self.start == self.end && self.input.len() > INPUT_MIN {
            self.input = Vec::new();
            (self.start, self.end) = (0, 0);
        }
        if self.is_written() {
            self.output = Vec::new();
            self.written_to = 0;
        }
    }
}

impl<T: AsyncRead + Unpin> FrameIo<T> {
    /// Reads available bytes and returns their number; 0 at the end of the stream.
    ///
    /// Must be called only when [`Self::unread`] holds no whole frame, so that there is always free space.
    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<usize>> {
        if self.start == self.end {
            (self.start, self.end) = (0, 0);
        }
        if self.end == self.input.len() {
            if self.start > 0 {
                self.input.copy_within(self.start..self.end, 0);
                (self.start, self.end) = (0, self.end - self.start);
            }
            // Grows with the received bytes, never by a received length.
            if self.end * 2 >= self.input.len() {
                let size = (self.input.len() * 2).clamp(INPUT_MIN, INPUT_MAX);
                self.input.resize(size, 0);
            }
        }
        let free = self.input.get_mut(self.end..).unwrap_or_default();
        let mut buffer = ReadBuf::new(free);
        ready!(Pin::new(&mut self.io).poll_read(cx, &mut buffer))?;
        let count = buffer.filled().len();
        self.end += count;
        Poll::Ready(Ok(count))
    }
}

impl<T: AsyncWrite + Unpin> FrameIo<T> {
    /// Writes the loaded bytes; ready when all are written and flushed.
    pub(crate) fn poll_flush(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        while let Some(rest) = self.output.get(self.written_to..)
            && !rest.is_empty()
        {
            let count = ready!(Pin::new(&mut self.io).poll_write(cx, rest))?;
            if count == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            self.written_to += count;
            self.written += count as u64;
            self.is_flushed = false;
        }
        if !self.is_flushed {
            ready!(Pin::new(&mut self.io).poll_flush(cx))?;
            self.is_flushed = true;
        }
        Poll::Ready(Ok(()))
    }
}

/// The frames that wait to be sent.
#[derive(Debug, Default)]
pub(crate) struct SendQueue {
    ready: Vec<u8>,
    /// The total number of bytes ever added to `ready`.
    queued: u64,
    /// Messages that are sent in parts: one part of each of the first [`PARTIAL_MAX`] in turn.
    long: VecDeque<LongMessage>,
    /// The number of bytes in `long` that are not in `ready` yet.
    long_bytes: usize,
}

#[derive(Debug)]
struct LongMessage {
    id: u32,
    part: Kind,
    last: Kind,
    remaining: Bytes,
}

impl SendQueue {
    /// The number of waiting bytes.
    pub(crate) fn len(&self) -> usize {
        self.ready.len() + self.long_bytes
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ready.is_empty() && self.long.is_empty()
    }

    /// Appends raw bytes, for the preface.
    pub(crate) fn push_raw(&mut self, bytes: &[u8]) {
        self.ready.extend_from_slice(bytes);
        self.queued += bytes.len() as u64;
    }

    /// Appends a frame without payload.
    pub(crate) fn push_control(&mut self, kind: Kind, id: u32) {
        self.push_frame(kind, id, &[]);
    }

    /// Appends a frame.
    pub(crate) fn push_frame(&mut self, kind: Kind, id: u32, payload: &[u8]) {
        frame::append(&mut self.ready, Frame { kind, id, payload });
        self.queued += (HEADER_SIZE + payload.len()) as u64;
    }

    /// Queues a message. Returns the offset of its end in the stream of written bytes, or `None` for a message that is sent in parts.
    pub(crate) fn push_message(
        &mut self,
        (part, last): (Kind, Kind),
        id: u32,
        message: Bytes,
    ) -> Option<u64> {
        if message.len() <= PAYLOAD_MAX {
            self.push_frame(last, id, &message);
            return Some(self.queued);
        }
        self.long_bytes += message.len();
        self.long.push_back(LongMessage { id, part, last, remaining: message });
        None
    }

    /// Queues a frame whose payload, at most [`PAYLOAD_MAX`] bytes, `encode` appends to the buffer. If it fails, nothing is queued.
    pub(crate) fn push_encoded<E>(
        &mut self,
        kind: Kind,
        id: u32,
        encode: impl FnOnce(&mut Vec<u8>) -> Result<(), E>,
    ) -> Result<(), E> {
        let start = self.ready.len();
        frame::append(&mut self.ready, Frame { kind, id, payload: &[] });
        if let Err(error) = encode(&mut self.ready) {
            self.ready.truncate(start);
            return Err(error);
        }
        let size = self.ready.len() - start - HEADER_SIZE;
        assert!(size <= PAYLOAD_MAX, "the payload is too long for a frame");
        let length = u32::try_from(size).unwrap_or(u32::MAX).to_le_bytes();
        let length_field = start + HEADER_SIZE - length.len()..start + HEADER_SIZE;
        if let Some(place) = self.ready.get_mut(length_field) {
            place.copy_from_slice(&length);
        }
        self.queued += (HEADER_SIZE + size) as u64;
        Ok(())
    }

    /// Returns the next batch to write. Calls `ended` with the id and the end offset of each long message whose last part is in it.
    pub(crate) fn next_batch(&mut self, mut ended: impl FnMut(u32, u64)) -> &mut Vec<u8> {
        while self.ready.len() < BATCH_MAX
            && let Some(mut long) = self.long.pop_front()
        {
            let size = long.remaining.len().min(PAYLOAD_MAX);
            let payload = long.remaining.split_to(size);
            self.long_bytes -= size;
            if long.remaining.is_empty() {
                self.push_frame(long.last, long.id, &payload);
                ended(long.id, self.queued);
            } else {
                self.push_frame(long.part, long.id, &payload);
                let position = (PARTIAL_MAX - 1).min(self.long.len());
                self.long.insert(position, long);
            }
        }
        &mut self.ready
    }

    /// Frees the buffers of an idle connection.
    pub(crate) fn shrink(&mut self) {
        if self.ready.is_empty() {
            self.ready = Vec::new();
        }
    }
}
