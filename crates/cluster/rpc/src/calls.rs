//! Calls between members: the client side and the server side.
//!
//! [`RpcClient`] is the client side, [`RpcHandler`] the server side.
//! The client is a pool of connections, and the handler stands behind a listener. Tests of single crates join both in memory.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::Error;
use protocol::{FeatureLevel, Hop, Request, Response, ServerError};
use tokio::time::Instant;

use crate::{
    ByteStream, Envelope, RestoreOptions, RestoreSummary, SaveOptions, ServerNameCheck,
    SnapshotStream,
};

/// The address and identity of a server.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ServerAddress {
    /// The address of its RPC port.
    pub address: SocketAddr,
    /// Its node name.
    pub node: String,
    /// Its datacenter.
    pub datacenter: String,
}

impl ServerAddress {
    /// Whether the server has to send a request for this datacenter over the WAN.
    pub(crate) fn is_outside(&self, datacenter: &[u8]) -> bool {
        !datacenter.is_empty() && datacenter != self.datacenter.as_bytes()
    }
}

/// Why a call has no result. The first two variants hold the cause, as the error of a caller that gives up.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request did not reach the server: nothing was sent.
    #[error("{0}")]
    NotSent(Error),
    /// The request may have reached the server, and may have been carried out.
    #[error("{0}")]
    OutcomeUnknown(Error),
    /// The server returned an error.
    #[error(transparent)]
    Server(#[from] ServerError),
}

impl CallError {
    /// Creates [`Self::NotSent`] for a failure of the connection.
    pub fn not_sent(cause: impl Into<String>) -> Self {
        Self::NotSent(Error::Unavailable(cause.into()))
    }

    /// Creates [`Self::OutcomeUnknown`] for a failure of the connection.
    pub fn outcome_unknown(cause: impl Into<String>) -> Self {
        Self::OutcomeUnknown(Error::Unavailable(cause.into()))
    }

    /// Returns the cause, whether or not the request was executed.
    pub fn into_cause(self) -> Error {
        match self {
            Self::NotSent(cause)
            | Self::OutcomeUnknown(cause)
            | Self::Server(ServerError::Failed(cause)) => cause,
            Self::Server(ServerError::NotLeader) => Error::NoLeader,
        }
    }
}

/// The client side: calls other servers by their address.
///
/// A call ends when its future is dropped, when the connection breaks, or at the implementation's timeout. A blocking query may in addition take as long as its options allow.
/// Calls are never retried.
pub trait RpcClient: Send + Sync + 'static {
    /// Sends a request to this server, without a source and a trace.
    fn call(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        self.call_with_envelope(server, hop, request, Envelope::default())
    }

    /// Sends a request with its envelope.
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>>;

    /// Asks the program that now runs at this address for its level. It fails on a client without handshakes.
    fn level(&self, server: &ServerAddress) -> BoxFuture<'static, Result<FeatureLevel, CallError>> {
        let error = CallError::not_sent(format!("there is no handshake with {}", server.node));
        Box::pin(std::future::ready(Err(error)))
    }

    /// Returns the check that a new server must pass; `None` if a successful call is proof enough.
    fn server_name_check(&self) -> Option<ServerNameCheck> {
        None
    }

    /// Requests a snapshot from this server.
    fn save(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>>;

    /// Sends a snapshot to this server, which replaces its state by it.
    fn restore(
        &self,
        server: &ServerAddress,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>>;

    /// Returns when bytes last arrived from this server, which tells a slow link from a dead one. `None` without a connection.
    fn last_received(&self, _server: &ServerAddress) -> Option<Instant> {
        None
    }

    /// Closes the established connection for requests to this server, if there is one. Its calls fail, and the next call opens another.
    fn disconnect(&self, _server: &ServerAddress) {}
}

/// The server side: handles requests of other members.
pub trait RpcHandler: Send + Sync + 'static {
    /// Handles a request.
    fn handle(
        &self,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>>;

    /// Takes a snapshot.
    fn save(
        &self,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>>;

    /// Replaces the state by a snapshot.
    fn restore(
        &self,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>>;

    /// Handles a Raft message and returns the response.
    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes>;
}

/// A client without a network: every call fails with [`CallError::NotSent`].
#[derive(Debug, Clone, Copy, Default)]
pub struct DisconnectedClient;

fn not_sent<T: Send + 'static>() -> BoxFuture<'static, Result<T, CallError>> {
    Box::pin(std::future::ready(Err(CallError::not_sent("this server has no peers"))))
}

impl RpcClient for DisconnectedClient {
    fn call_with_envelope(
        &self,
        _: &ServerAddress,
        _: Hop,
        _: Request,
        _: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        not_sent()
    }

    fn save(
        &self,
        _: &ServerAddress,
        _: Hop,
        _: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, CallError>> {
        not_sent()
    }

    fn restore(
        &self,
        _: &ServerAddress,
        _: Hop,
        _: RestoreOptions,
        _: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, CallError>> {
        not_sent()
    }
}
