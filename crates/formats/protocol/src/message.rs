//! Requests and responses.

use model::{
    Command, CommandResponse, Error, Lane, Operation, OperationResponse, ReadRequest, ReadResponse,
};
use serde::{Deserialize, Serialize};

use crate::{OperateOptions, ReadOptions, Source, WithMeta, WriteOptions};

/// A request with all that accompanies it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// Whether the request may be forwarded.
    pub hop: Hop,
    /// The request.
    pub request: Request,
    /// The client that the request counts for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub source: Option<Source>,
    /// The caller's span, if the request is traced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trace: Option<SpanIds>,
}

impl Call {
    /// Creates a call without a source and a trace.
    pub fn new(hop: Hop, request: Request) -> Self {
        Self { hop, request, source: None, trace: None }
    }
}

/// The identity of a span, as in W3C's Trace Context.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct SpanIds {
    /// The id of its trace.
    pub trace_id: [u8; 16],
    /// Its id within the trace.
    pub span_id: [u8; 8],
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
    /// A client agent has sent it to the server that it takes for the leader. It is served like a forwarded one, except by
    /// a server that is short of connections.
    Direct,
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
    /// The datacenter that it is for; empty for that of the receiving server.
    pub fn datacenter(&self) -> &[u8] {
        match self {
            Self::Read(_, ReadOptions { datacenter, .. })
            | Self::Write(_, WriteOptions { datacenter, .. })
            | Self::Operate(_, OperateOptions { datacenter, .. }) => datacenter.as_bytes(),
            Self::Ping => &[],
        }
    }

    /// Whether it waits by design. The server ends it when its caller gives up.
    pub fn is_blocking(&self) -> bool {
        match self {
            Self::Read(_, options) => options.index > 0,
            Self::Operate(operation, _) => matches!(operation, Operation::Top(_)),
            Self::Write(..) | Self::Ping => false,
        }
    }

    /// Whether it keeps a session or a lock, or lets an operator end an overload. It must not wait behind bulk.
    pub fn is_urgent(&self) -> bool {
        match self {
            Self::Write(command, _) => command.lane() <= Lane::Sessions,
            Self::Operate(operation, _) => {
                matches!(
                    operation,
                    Operation::SessionRenew(_)
                        | Operation::Limits
                        | Operation::Capacity
                        | Operation::Top(_)
                )
            }
            Self::Read(..) | Self::Ping => false,
        }
    }

    /// Whether sending it twice has the same effect as sending it once.
    pub fn is_idempotent(&self) -> bool {
        match self {
            Self::Read(..) | Self::Ping => true,
            Self::Operate(operation, _) => operation.is_idempotent(),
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

impl ServerError {
    /// Converts the error of a failed request.
    pub(crate) fn map(self, convert: fn(Error) -> Error) -> Self {
        match self {
            Self::NotLeader => Self::NotLeader,
            Self::Failed(error) => Self::Failed(convert(error)),
        }
    }
}
