//! Calls between members: the client side, the server side, and the messages.
//!
//! [`RpcClient`] is the client side, [`RpcHandler`] the server side.
//! In production the client is a pool of connections and the handler stands behind a listener; the simulator joins both in memory by a network whose faults come from a seed.

use std::net::SocketAddr;

use bytes::Bytes;
use futures::future::BoxFuture;
use model::{
    Command, CommandResponse, Error, FeatureLevel, Lane, Operation, OperationResponse, ReadRequest,
    ReadResponse,
};
use serde::{Deserialize, Serialize};
use tokio::time::Instant;

use crate::{
    ByteStream, Envelope, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    SnapshotStream, WithMeta, WriteOptions,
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

/// Whether the receiving server may forward the request.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Hop {
    /// The request comes from a client; the server may forward it to the leader.
    First,
    /// Another server has forwarded it; a server that doesn't lead answers [`ServerError::NotLeader`].
    Forwarded,
    /// A server of another datacenter has sent it. The server may forward it to its leader, but to no further datacenter:
    /// it answers [`ServerError::NotLeader`] unless the request names its own.
    Wan,
    /// [`Self::First`], from a member that decodes responses of this level.
    FirstFrom(FeatureLevel),
    /// [`Self::Forwarded`], from a server that decodes responses of this level.
    ForwardedFrom(FeatureLevel),
    /// [`Self::Wan`], from a server that decodes responses of this level. Only servers of level 4 decode it.
    WanFrom(FeatureLevel),
}

/// A request from one member to another.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[allow(clippy::large_enum_variant, reason = "a box would cost each read an allocation")]
pub enum Request {
    /// Reads state. Answered by [`Response::Read`].
    Read(ReadRequest, ReadOptions),
    /// Applies a command. Answered by [`Response::Write`].
    Write(Command, WriteOptions),
    /// An operation outside of the replicated state. Answered by [`Response::Operate`].
    Operate(Operation, OperateOptions),
    /// Checks that the server responds. Answered by [`Response::Ping`].
    Ping,
}

impl Request {
    /// The protocol level that a server must support to understand this request.
    pub fn level(&self) -> FeatureLevel {
        match self {
            Self::Read(request, _) => request.level(),
            Self::Write(command, _) => command.level(),
            Self::Operate(operation, _) => operation.level(),
            Self::Ping => FeatureLevel::One,
        }
    }

    /// Whether only the servers that receive it need its [level](Self::level).
    pub fn tolerates_older_servers(&self) -> bool {
        matches!(self, Self::Operate(operation, _) if operation.tolerates_older_servers())
    }

    /// The datacenter that it is for; empty for that of the receiving server.
    pub fn datacenter(&self) -> &[u8] {
        match self {
            Self::Read(_, ReadOptions { datacenter, .. })
            | Self::Write(_, WriteOptions { datacenter, .. })
            | Self::Operate(_, OperateOptions { datacenter, .. }) => datacenter.as_bytes(),
            Self::Ping => &[],
        }
    }

    /// Whether it keeps a session or a lock, or lets an operator end an overload. It must not wait behind bulk.
    pub(crate) fn is_urgent(&self) -> bool {
        match self {
            Self::Write(command, _) => command.lane() <= Lane::Sessions,
            Self::Operate(operation, _) => {
                matches!(operation, Operation::SessionRenew(_) | Operation::Limits)
            }
            Self::Read(..) | Self::Ping => false,
        }
    }

    /// Whether sending it twice has the same effect as sending it once.
    pub fn is_idempotent(&self) -> bool {
        match self {
            Self::Read(..) | Self::Ping => true,
            Self::Operate(operation, _) => match operation {
                Operation::Peers
                | Operation::Datacenters
                | Operation::DatacenterCoordinates
                | Operation::Probe
                | Operation::RaftConfiguration
                | Operation::KvReplication
                | Operation::AutopilotConfig
                | Operation::AutopilotHealth
                | Operation::Limits
                | Operation::CompareStates
                | Operation::RequestDigests(_)
                | Operation::Keyring(_)
                | Operation::PoolKeyring { .. }
                | Operation::ResolveToken
                | Operation::ResolveRules(_)
                | Operation::AclVersion(_)
                | Operation::AclReplication
                | Operation::AclReplicationAcceptLoss
                | Operation::SessionRenew(_)
                | Operation::UpdateCoordinate(_)
                | Operation::BootstrapPromise { .. } => true,
                Operation::RaftRemovePeer(_)
                | Operation::TransferLeader(_)
                | Operation::ReportDigests(_)
                | Operation::FireEvent(_) => false,
            },
            Self::Write(..) => false,
        }
    }
}

/// The response to a [`Request`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Response {
    /// The result of a read.
    Read(WithMeta<ReadResponse>),
    /// The result of a command.
    Write(CommandResponse),
    /// The result of an operation.
    Operate(OperationResponse),
    /// The server responds.
    Ping,
}

/// An error that a server returned.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
pub enum ServerError {
    /// The request was forwarded to a server that does not lead; nothing was done.
    #[error("not the leader")]
    NotLeader,
    /// The request failed.
    #[error(transparent)]
    Failed(Error),
}

/// Why a call has no result.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The request did not reach the server: nothing was sent.
    #[error("{0}")]
    NotSent(String),
    /// The request may have reached the server, and may have been carried out.
    #[error("{0}")]
    OutcomeUnknown(String),
    /// The server returned an error.
    #[error(transparent)]
    Server(#[from] ServerError),
}

/// The client side: calls other servers by their address.
///
/// A call ends when its future is dropped, when the connection breaks, or at the implementation's timeout. A blocking query may in addition take as long as its options allow.
/// Calls are never retried.
pub trait RpcClient: Send + Sync + 'static {
    /// Sends a request to this server.
    fn call(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, CallError>>;

    /// Sends a request with its envelope. By default the envelope is left out.
    fn call_with_envelope(
        &self,
        server: &ServerAddress,
        hop: Hop,
        request: Request,
        _envelope: Envelope,
    ) -> BoxFuture<'static, Result<Response, CallError>> {
        self.call(server, hop, request)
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
    Box::pin(std::future::ready(Err(CallError::NotSent("this server has no peers".to_owned()))))
}

impl RpcClient for DisconnectedClient {
    fn call(
        &self,
        _: &ServerAddress,
        _: Hop,
        _: Request,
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
