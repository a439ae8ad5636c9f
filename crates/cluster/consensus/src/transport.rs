//! Interface to the network.

use std::future::Future;
use std::pin::Pin;

use bytes::Bytes;

use crate::peer::Peer;

/// Future returned by [`Transport::call`].
pub type TransportFuture = Pin<Box<dyn Future<Output = Result<Bytes, TransportError>> + Send>>;

/// Sends messages to peers and returns their responses.
///
/// Messages may be lost, delayed, duplicated or reordered; a response must belong to its message.
/// The receiving side passes the message to [`Consensus::handle`](crate::Consensus::handle) and sends the result back.
pub trait Transport: Send + Sync + 'static {
    /// Sends `message` to the address of `peer`. The receiver checks that the message is for its own id.
    ///
    /// The caller cancels the call by dropping the future.
    fn call(&self, peer: Peer, message: Bytes) -> TransportFuture;
}

/// Error of [`Transport::call`].
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransportError {
    /// The peer is unreachable, and the message didn't arrive.
    #[error("unreachable: {0}")]
    Unreachable(String),
    /// The connection broke, and the message may have arrived.
    #[error("broken: {0}")]
    Broken(String),
}

/// Transport of a single server, which has no peers.
#[derive(Clone, Copy, Debug, Default)]
pub struct NoTransport;

impl Transport for NoTransport {
    fn call(&self, peer: Peer, _message: Bytes) -> TransportFuture {
        Box::pin(std::future::ready(Err(TransportError::Unreachable(peer.address))))
    }
}
