//! Counts and traces the requests of other members, and passes them to the server, the recovery or the doctor's reporter.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use examiner::Reporter;
use formation::Recovery;
use futures::future::BoxFuture;
use metrics::Counter;
use rpc::{
    ByteStream, Hop, Request, Response, RestoreOptions, RestoreSummary, RpcHandler, SaveOptions,
    ServerError, SnapshotStream,
};
use spans::Tracer;

/// The handler of a server's RPC port.
pub(super) struct CountingHandler {
    pub(super) server: Arc<dyn RpcHandler>,
    pub(super) reporter: Arc<Reporter>,
    pub(super) recovery: Option<Recovery>,
    pub(super) tracer: Option<Tracer>,
}

/// Cached to avoid a registry lookup on each request.
static REQUESTS: LazyLock<Counter> = LazyLock::new(|| metrics::counter!("consul.rpc.request"));

impl RpcHandler for CountingHandler {
    fn handle(
        &self,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        REQUESTS.increment(1);
        match &self.tracer {
            None => self.server.handle(hop, request),
            Some(tracer) => rpc::handle_traced(tracer, &*self.server, hop, request),
        }
    }

    fn save(
        &self,
        hop: Hop,
        options: SaveOptions,
    ) -> BoxFuture<'static, Result<SnapshotStream, ServerError>> {
        REQUESTS.increment(1);
        self.server.save(hop, options)
    }

    fn restore(
        &self,
        hop: Hop,
        options: RestoreOptions,
        archive: ByteStream,
    ) -> BoxFuture<'static, Result<RestoreSummary, ServerError>> {
        REQUESTS.increment(1);
        self.server.restore(hop, options, archive)
    }

    fn raft_message(&self, message: Bytes) -> BoxFuture<'static, Bytes> {
        if let Some(response) = self.recovery.as_ref().and_then(|it| it.respond(&message)) {
            return response;
        }
        self.reporter.respond(&message).unwrap_or_else(|| self.server.raft_message(message))
    }
}
