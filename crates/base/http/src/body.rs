//! Request bodies, and the channel that carries them from the connection to the handler.

use std::fmt;
use std::future::poll_fn;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use bytes::{Bytes, BytesMut};
use locks::{Mutex, MutexGuard};

use crate::body_limit::{BodyBudget, BodyPermit, SHORT_BYTES_MAX};
use crate::http2::request::Upload;

/// The body of a request.
///
/// The connection reads it from the socket on demand, and only until the response is complete.
/// If much of the body is unread by then, the connection is closed after the response.
pub struct Body {
    kind: Source,
    length: Option<u64>,
    permit: Option<Arc<BodyPermit>>,
}

enum Source {
    /// A body that was received together with the head. `None` once it was read.
    Buffered(Option<Bytes>),
    Streaming(Arc<BodyChannel>),
    Http2(Box<Upload>),
}

/// Why a body could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BodyError {
    /// The body is larger than the limit of the reader.
    TooLarge,
    /// The client sent nothing for longer than [`Config::body_timeout`](crate::Config::body_timeout).
    TimedOut,
    /// The client disconnected, or the chunked encoding is invalid.
    Broken,
}

impl fmt::Display for BodyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::TooLarge => "request body too large",
            Self::TimedOut => "timed out while reading the request body",
            Self::Broken => "unexpected EOF",
        })
    }
}

impl std::error::Error for BodyError {}

impl Body {
    /// An empty body.
    pub fn empty() -> Self {
        Self { kind: Source::Buffered(None), length: Some(0), permit: None }
    }

    pub(crate) fn streaming(feed: Arc<BodyChannel>, length: Option<u64>) -> Self {
        Self { kind: Source::Streaming(feed), length, permit: None }
    }

    pub(crate) fn http2(upload: Upload, length: Option<u64>) -> Self {
        Self { kind: Source::Http2(Box::new(upload)), length, permit: None }
    }

    /// The value of `Content-Length`; `None` for a body without one. The client may send less, so don't
    /// allocate memory by it.
    pub fn length(&self) -> Option<u64> {
        self.length
    }

    /// Makes [`collect`](Self::collect) wait for room in a budget. Keep the permit as long as the content is in memory.
    pub fn charge_to(&mut self, budget: &BodyBudget) -> Option<Arc<BodyPermit>> {
        self.permit = budget.permit(self.length);
        self.permit.clone()
    }

    /// Reads the whole body, which may have at most `limit` bytes. Memory grows with the bytes that
    /// arrive. A `Content-Length` beyond the limit is an error before anything is read.
    pub async fn collect(mut self, limit: usize) -> Result<Bytes, BodyError> {
        if self.length.is_some_and(|length| length > limit as u64) {
            return Err(BodyError::TooLarge);
        }
        let permit = self.permit.take();
        if let (Some(permit), Some(length)) = (&permit, self.length) {
            Box::pin(permit.acquire(usize::try_from(length).unwrap_or(limit))).await;
        }
        let mut whole = BodyBuffer::default();
        while let Some(chunk) = self.next().await.transpose()? {
            if chunk.len() > limit.saturating_sub(whole.len()) {
                return Err(BodyError::TooLarge);
            }
            whole.push(chunk);
            // Most bodies without a length are short. A longer one may become as large as the limit.
            if let (Some(permit), None) = (&permit, self.length)
                && whole.len() > SHORT_BYTES_MAX
            {
                Box::pin(permit.acquire(limit)).await;
            }
        }
        Ok(whole.into_bytes())
    }

    /// Reads the next chunk of the body; `None` at its end.
    pub async fn next(&mut self) -> Option<Result<Bytes, BodyError>> {
        match &mut self.kind {
            Source::Buffered(bytes) => bytes.take().map(Ok),
            Source::Streaming(feed) => poll_fn(|cx| feed.poll_next(cx)).await,
            Source::Http2(upload) => Box::pin(upload.next()).await,
        }
    }
}

impl From<Bytes> for Body {
    fn from(bytes: Bytes) -> Self {
        let length = Some(bytes.len() as u64);
        Self {
            kind: Source::Buffered(Some(bytes).filter(|bytes| !bytes.is_empty())),
            length,
            permit: None,
        }
    }
}

impl fmt::Debug for Body {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Body").field("length", &self.length).finish_non_exhaustive()
    }
}

/// The chunks of a body, joined. A single chunk, the common case, is not copied.
#[derive(Debug, Default)]
struct BodyBuffer {
    first: Bytes,
    joined: BytesMut,
}

impl BodyBuffer {
    fn len(&self) -> usize {
        self.first.len().max(self.joined.len())
    }

    fn push(&mut self, chunk: Bytes) {
        if self.len() == 0 {
            self.first = chunk;
            return;
        }
        if self.joined.is_empty() {
            self.joined.extend_from_slice(&self.first);
        }
        self.joined.extend_from_slice(&chunk);
    }

    fn into_bytes(self) -> Bytes {
        if self.joined.is_empty() { self.first } else { self.joined.freeze() }
    }
}

/// A channel for at most one chunk, from the connection to the reader of the body. The reader is a
/// future that the connection polls itself, or another task.
#[derive(Debug, Default)]
pub(crate) struct BodyChannel {
    slot: Mutex<Slot>,
}

#[derive(Debug, Default)]
struct Slot {
    state: State,
    reader: Option<Waker>,
    connection: Option<Waker>,
}

#[derive(Debug, Default)]
enum State {
    #[default]
    Idle,
    Requested,
    Chunk(Bytes),
    Ended(Result<(), BodyError>),
}

impl BodyChannel {
    fn lock(&self) -> MutexGuard<'_, Slot> {
        // No code below panics in the middle of a change, so a poisoned state is valid.
        self.slot.lock()
    }

    fn poll_next(&self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, BodyError>>> {
        let mut slot = self.lock();
        match std::mem::take(&mut slot.state) {
            State::Chunk(chunk) => Poll::Ready(Some(Ok(chunk))),
            State::Ended(outcome) => {
                slot.state = State::Ended(outcome);
                Poll::Ready(outcome.err().map(Err))
            }
            State::Idle | State::Requested => {
                slot.state = State::Requested;
                slot.reader = Some(cx.waker().clone());
                // A connection that polls this future itself checks the channel right afterwards.
                if let Some(connection) = &slot.connection
                    && !connection.will_wake(cx.waker())
                {
                    connection.wake_by_ref();
                }
                Poll::Pending
            }
        }
    }
}

/// The connection's end of a [`BodyChannel`]. Dropping it early aborts the body.
#[derive(Debug)]
pub(crate) struct BodySender(Arc<BodyChannel>);

impl BodySender {
    pub(crate) fn new() -> (Self, Arc<BodyChannel>) {
        let feed = Arc::new(BodyChannel::default());
        (Self(Arc::clone(&feed)), feed)
    }

    /// Whether the reader waits for a chunk; otherwise `cx` is woken when it does.
    pub(crate) fn is_requested(&self, cx: &Context<'_>) -> bool {
        let mut slot = self.0.lock();
        if slot.connection.as_ref().is_none_or(|waker| !waker.will_wake(cx.waker())) {
            slot.connection = Some(cx.waker().clone());
        }
        matches!(slot.state, State::Requested)
    }

    /// Sends a chunk. Call this only after [`Self::is_requested`] has returned true.
    pub(crate) fn send(&self, chunk: Bytes) {
        self.set_state(State::Chunk(chunk));
    }

    /// Marks the body as complete or as failed.
    pub(crate) fn finish(&self, outcome: Result<(), BodyError>) {
        self.set_state(State::Ended(outcome));
    }

    fn set_state(&self, state: State) {
        let mut slot = self.0.lock();
        slot.state = state;
        if let Some(reader) = slot.reader.take() {
            drop(slot);
            reader.wake();
        }
    }
}

impl Drop for BodySender {
    fn drop(&mut self) {
        let open = matches!(self.0.lock().state, State::Idle | State::Requested);
        if open {
            self.finish(Err(BodyError::Broken));
        }
    }
}
