//! Frames: the format in which messages share a connection.
//!
//! A frame is `[kind u8][id u32][length u32][payload]`, integers in little endian.
//! A message is one frame, or several if it is longer than [`PAYLOAD_MAX`]: frames of a "part" kind and a last one of the plain kind, all with the id of the call.
//! Frames of different messages may be interleaved, so that a long message doesn't delay short ones.
//! `docs/internals/rpc.md` has the whole protocol.
//!
//! No memory is allocated from a received length: a payload is read when it has arrived, and [`Assembler`] bounds the memory of incomplete messages.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::message::Message;

/// The size of a frame's header, in bytes.
pub const HEADER_SIZE: usize = 9;

/// The largest payload of a frame, in bytes.
pub const PAYLOAD_MAX: usize = 64 << 10;

/// The number of incomplete messages at the same time, in one direction of a connection.
pub const PARTIAL_MAX: usize = 8;

/// The size of a segment of a received response. It holds any Raft response, so those are never joined.
const SEGMENT_SIZE: usize = 1 << 20;

/// The kind of a frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A request, or the last part of one. On a snapshot connection, the operation and its options.
    Request,
    /// A part of a request; more follow.
    RequestPart,
    /// A response, or the last part of one.
    Response,
    /// A part of a response; more follow.
    ResponsePart,
    /// The caller no longer waits for the response. Has no payload.
    Cancel,
    /// Requests a [`Kind::Pong`], to see whether the peer is alive. Has no payload.
    Ping,
    /// The response to [`Kind::Ping`]. Has no payload.
    Pong,
    /// A chunk of a snapshot.
    Chunk,
    /// The end of a complete snapshot. Has no payload.
    End,
    /// The sender aborted the snapshot; the payload is the reason.
    Abort,
}

impl Kind {
    pub(crate) const ALL: [Self; 10] = [
        Self::Request,
        Self::RequestPart,
        Self::Response,
        Self::ResponsePart,
        Self::Cancel,
        Self::Ping,
        Self::Pong,
        Self::Chunk,
        Self::End,
        Self::Abort,
    ];

    const fn byte(self) -> u8 {
        match self {
            Self::Request => 1,
            Self::RequestPart => 2,
            Self::Response => 3,
            Self::ResponsePart => 4,
            Self::Cancel => 5,
            Self::Ping => 6,
            Self::Pong => 7,
            Self::Chunk => 8,
            Self::End => 9,
            Self::Abort => 10,
        }
    }

    fn of(byte: u8) -> Option<Self> {
        Self::ALL.into_iter().find(|kind| kind.byte() == byte)
    }
}

/// A decoded frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    /// Its kind.
    pub kind: Kind,
    /// The id of the call; 0 if it belongs to none.
    pub id: u32,
    /// Its payload.
    pub payload: &'a [u8],
}

/// Why frames or messages are invalid. The connection is closed after such an error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The kind is unknown.
    #[error("unknown frame kind {0}")]
    UnknownKind(u8),
    /// The payload is larger than [`PAYLOAD_MAX`].
    #[error("frame of {0} bytes exceeds the maximum of {PAYLOAD_MAX}")]
    TooLong(u32),
    /// A message is larger than the protocol allows.
    #[error("message exceeds the maximum of {0} bytes")]
    MessageTooLong(usize),
    /// More than [`PARTIAL_MAX`] messages are incomplete.
    #[error("more than {PARTIAL_MAX} incomplete messages")]
    TooManyPartial,
    /// The message was discarded, since the incomplete ones of all connections together exceeded their budget. The
    /// connection can go on.
    #[error("incomplete messages exceed the memory limit")]
    BudgetExceeded,
    /// A frame of a kind that is not allowed here.
    #[error("unexpected frame of kind {0:?}")]
    Unexpected(Kind),
}

/// Decodes the frame at the start of `bytes`, and returns it with its size, header included; `None` if more bytes are needed.
pub fn decode(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>, FrameError> {
    let Some((head, rest)) = bytes.split_first_chunk::<HEADER_SIZE>() else {
        return Ok(None);
    };
    let [kind, a, b, c, d, length @ ..] = *head;
    let kind = Kind::of(kind).ok_or(FrameError::UnknownKind(kind))?;
    let length = u32::from_le_bytes(length);
    // `usize` has at least 32 bits on all supported platforms.
    let size = length as usize;
    if size > PAYLOAD_MAX {
        return Err(FrameError::TooLong(length));
    }
    let Some(payload) = rest.get(..size) else {
        return Ok(None);
    };
    let id = u32::from_le_bytes([a, b, c, d]);
    Ok(Some((Frame { kind, id, payload }, HEADER_SIZE + size)))
}

/// Appends a frame to `out`.
///
/// # Panics
/// If the payload is longer than [`PAYLOAD_MAX`]; longer messages are sent in parts.
pub fn append(out: &mut Vec<u8>, frame: Frame<'_>) {
    assert!(frame.payload.len() <= PAYLOAD_MAX, "the payload is too long for a frame");
    let length = u32::try_from(frame.payload.len()).unwrap_or(u32::MAX);
    out.reserve(HEADER_SIZE + frame.payload.len());
    out.push(frame.kind.byte());
    out.extend_from_slice(&frame.id.to_le_bytes());
    out.extend_from_slice(&length.to_le_bytes());
    out.extend_from_slice(frame.payload);
}

/// A memory limit that several connections share.
#[derive(Debug)]
pub struct ByteBudget {
    reserved: AtomicUsize,
    max: usize,
    /// Bytes reserved here count there as well.
    parent: Option<Arc<Self>>,
}

impl ByteBudget {
    /// Creates a budget of so many bytes.
    pub fn new(max: usize) -> Arc<Self> {
        Arc::new(Self { reserved: AtomicUsize::new(0), max, parent: None })
    }

    /// Creates a child budget with a `count`th of the limit. Its bytes count in the parent as well.
    pub(crate) fn share(whole: &Arc<Self>, count: usize) -> Arc<Self> {
        Arc::new(Self {
            reserved: AtomicUsize::new(0),
            max: whole.max / count,
            parent: Some(Arc::clone(whole)),
        })
    }

    /// Reserves bytes. Returns false, and reserves nothing, if that exceeds a limit.
    pub(crate) fn try_reserve(&self, size: usize) -> bool {
        let taken = self.reserved.fetch_add(size, Ordering::Relaxed);
        let fits = taken.checked_add(size).is_some_and(|sum| sum <= self.max)
            && self.parent.as_ref().is_none_or(|whole| whole.try_reserve(size));
        if !fits {
            self.reserved.fetch_sub(size, Ordering::Relaxed);
        }
        fits
    }

    /// Releases reserved bytes.
    pub(crate) fn release(&self, size: usize) {
        self.reserved.fetch_sub(size, Ordering::Relaxed);
        if let Some(whole) = &self.parent {
            whole.release(size);
        }
    }

    /// The number of reserved bytes.
    pub fn taken(&self) -> usize {
        self.reserved.load(Ordering::Relaxed)
    }
}

/// Reassembles messages from their parts.
#[derive(Debug)]
pub struct Assembler {
    partial: BTreeMap<u32, Message>,
    /// The incomplete messages that have exceeded the budget. Their further parts are dropped.
    discarded: BTreeSet<u32>,
    segment_size: usize,
    message_max: usize,
    budget: Arc<ByteBudget>,
}

impl Assembler {
    /// Creates an assembler for messages of at most `message_max` bytes. The parts of incomplete messages are charged to `budget`.
    pub fn new(message_max: usize, room: Arc<ByteBudget>) -> Self {
        let (partial, discarded) = Default::default();
        Self { partial, discarded, segment_size: usize::MAX, message_max, budget: room }
    }

    /// Creates an assembler for responses, which may be too long to be copied on the event loop.
    pub(crate) fn for_responses(message_max: usize) -> Self {
        let mut assembler = Self::new(message_max, ByteBudget::new(usize::MAX));
        assembler.segment_size = SEGMENT_SIZE;
        assembler
    }

    /// Whether there are no incomplete messages.
    pub(crate) fn is_empty(&self) -> bool {
        self.partial.is_empty() && self.discarded.is_empty()
    }

    /// Adds a part of a message. Beyond the budget, the message is discarded, which its last part reports.
    pub fn add_part(&mut self, id: u32, payload: &[u8]) -> Result<(), FrameError> {
        if self.discarded.contains(&id) {
            return Ok(());
        }
        let count = self.partial.len() + self.discarded.len();
        if !self.partial.contains_key(&id) && count >= PARTIAL_MAX {
            return Err(FrameError::TooManyPartial);
        }
        if !self.budget.try_reserve(payload.len()) {
            self.take_parts(id);
            self.discarded.insert(id);
            return Ok(());
        }
        let message = self.partial.entry(id).or_default();
        // Stored even if the message becomes too large, so that `drop` releases what was reserved.
        message.append(payload, self.segment_size);
        if message.len() > self.message_max {
            return Err(FrameError::MessageTooLong(self.message_max));
        }
        Ok(())
    }

    /// Adds the last part, perhaps the only one, and returns the whole message.
    pub fn finish(&mut self, id: u32, payload: &[u8]) -> Result<Vec<u8>, FrameError> {
        self.finish_message(id, payload).map(Message::into_vec)
    }

    /// Adds the last part, and returns the message without joining its segments.
    pub(crate) fn finish_message(
        &mut self,
        id: u32,
        payload: &[u8],
    ) -> Result<Message, FrameError> {
        if self.discarded.remove(&id) {
            return Err(FrameError::BudgetExceeded);
        }
        let mut message = self.take_parts(id);
        if message.len() + payload.len() > self.message_max {
            return Err(FrameError::MessageTooLong(self.message_max));
        }
        message.append(payload, self.segment_size);
        Ok(message)
    }

    /// Removes the parts of a message, and releases their share of the budget.
    fn take_parts(&mut self, id: u32) -> Message {
        let Some(parts) = self.partial.remove(&id) else { return Message::default() };
        self.budget.release(parts.len());
        parts
    }
}

impl Drop for Assembler {
    fn drop(&mut self) {
        let held = self.partial.values().map(Message::len).sum();
        self.budget.release(held);
    }
}

#[cfg(test)]
mod tests;
