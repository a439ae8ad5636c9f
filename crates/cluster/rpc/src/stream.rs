//! Byte streams with backpressure, for snapshots in both directions.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use tokio::sync::mpsc;

/// The capacity of the channel, in chunks; the sender waits while it is full.
const CHUNKS_MAX: usize = 4;

/// Why a stream broke off.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct StreamError(pub String);

/// The receiving end of a byte stream.
#[derive(Debug)]
pub struct ByteStream {
    chunks: mpsc::Receiver<Result<Bytes, StreamError>>,
    is_truncated: Arc<AtomicBool>,
}

/// The sending end; dropping all clones ends the stream.
#[derive(Debug, Clone)]
pub struct ByteSender {
    chunks: mpsc::Sender<Result<Bytes, StreamError>>,
    is_truncated: Arc<AtomicBool>,
}

/// A sending end that must be finished: if it is dropped without [`Self::finish`], as when its task is aborted, the receiver gets an error instead of the end of the stream.
#[derive(Debug)]
pub struct CheckedSender {
    sender: ByteSender,
    is_finished: bool,
}

/// The sending and the receiving end of a stream.
pub type Bodies = (ByteSender, ByteStream);

/// Creates a byte stream that buffers a few chunks.
pub fn byte_stream() -> Bodies {
    let (sender, receiver) = mpsc::channel(CHUNKS_MAX);
    let is_cut = Arc::new(AtomicBool::new(false));
    let stream = ByteStream { chunks: receiver, is_truncated: Arc::clone(&is_cut) };
    let pieces = sender;
    (ByteSender { chunks: pieces, is_truncated: is_cut }, stream)
}

impl ByteStream {
    /// Returns the next chunk; `None` at the end.
    pub async fn next(&mut self) -> Option<Result<Bytes, StreamError>> {
        let piece = self.chunks.recv().await;
        piece.or_else(|| self.truncation_error())
    }

    /// The blocking form of [`Self::next`]. Must not be called on a thread of the runtime.
    pub fn blocking_next(&mut self) -> Option<Result<Bytes, StreamError>> {
        let piece = self.chunks.blocking_recv();
        piece.or_else(|| self.truncation_error())
    }

    /// Returns the error of a truncated stream, once.
    fn truncation_error(&self) -> Option<Result<Bytes, StreamError>> {
        let was_cut = self.is_truncated.swap(false, Ordering::AcqRel);
        was_cut.then(|| Err(StreamError("the stream ended prematurely".to_owned())))
    }
}

impl ByteSender {
    /// Sends a chunk; waits while the channel is full. Returns false if the receiver is gone.
    pub async fn send(&self, piece: Result<Bytes, StreamError>) -> bool {
        self.chunks.send(piece).await.is_ok()
    }

    /// Waits until the receiver is gone.
    pub async fn closed(&self) {
        self.chunks.closed().await;
    }

    /// The blocking form of [`Self::send`]. Must not be called on a thread of the runtime.
    pub fn blocking_send(&self, piece: Result<Bytes, StreamError>) -> bool {
        self.chunks.blocking_send(piece).is_ok()
    }

    /// Turns this into a sender that must be finished.
    pub fn require_finish(self) -> CheckedSender {
        CheckedSender { sender: self, is_finished: false }
    }
}

impl CheckedSender {
    /// Same as [`ByteSender::send`].
    pub async fn send(&self, piece: Result<Bytes, StreamError>) -> bool {
        self.sender.send(piece).await
    }

    /// Same as [`ByteSender::blocking_send`].
    pub fn blocking_send(&self, piece: Result<Bytes, StreamError>) -> bool {
        self.sender.blocking_send(piece)
    }

    /// Waits until the receiver is gone.
    pub async fn closed(&self) {
        self.sender.closed().await;
    }

    /// Ends the stream successfully.
    pub fn finish(mut self) {
        self.is_finished = true;
    }
}

impl Drop for CheckedSender {
    fn drop(&mut self) {
        // Before the inner sender is dropped, which closes the channel.
        if !self.is_finished {
            self.sender.is_truncated.store(true, Ordering::Release);
        }
    }
}
