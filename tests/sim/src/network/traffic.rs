//! Counts the calls of client agents.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use rpc::{
    ByteStream, Hop, Request, Response, RestoreOptions, RestoreSummary, RpcHandler, SaveOptions,
    ServerError, SnapshotStream,
};

use super::Network;

/// Running totals of the calls that client agents made, and of the gossip that members received.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Traffic {
    pub(crate) reads: u64,
    pub(crate) writes: u64,
    /// Operations and pings.
    pub(crate) other_calls: u64,
    pub(crate) gossip_packets: u64,
    pub(crate) gossip_bytes: u64,
}

/// The handler of a client agent's connection.
pub(super) struct Counted {
    pub(super) handler: Arc<dyn RpcHandler>,
    pub(super) network: Network,
}

impl RpcHandler for Counted {
    fn handle(
        &self,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        match request {
            Request::Read(..) => self.network.state().calls.reads += 1,
            Request::Write(..) => self.network.state().calls.writes += 1,
            Request::Operate(..) | Request::Ping => self.network.state().calls.other_calls += 1,
        }
        self.handler.handle(hop, request)
    }

    fn save(
        &self,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        self.handler.save(hop, options)
    }

    fn restore(
        &self,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        self.handler.restore(hop, options, archive)
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        self.handler.raft_message(message)
    }
}
