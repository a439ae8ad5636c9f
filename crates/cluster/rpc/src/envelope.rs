//! What accompanies a request from member to member: its source and its trace.
//!
//! Within a member both are task-local, so the layers between the listener and the server need not pass them on.

use std::net::IpAddr;

use futures::future::BoxFuture;
use protocol::{Call, Source, SpanIds};
use spans::SpanContext;

use crate::{CallError, Hop, Request, Response, RpcClient, RpcHandler, ServerAddress, ServerError};

tokio::task_local! {
    static SOURCE: Source;
}

/// Returns the source of the running request; `None` for this agent's own requests.
pub fn current_source() -> Option<Source> {
    SOURCE.try_with(Source::clone).ok()
}

/// Makes this the current source while `future` is polled. Spawned tasks don't inherit it.
pub fn with_source<F: Future>(source: Source, future: F) -> impl Future<Output = F::Output> {
    SOURCE.scope(source, future)
}

/// Makes this the current source while `work` runs.
pub fn with_source_sync<T>(source: Source, work: impl FnOnce() -> T) -> T {
    SOURCE.sync_scope(source, work)
}

/// Sends a request on behalf of the running one, with its source and in its trace.
pub fn forward(
    client: &dyn RpcClient,
    server: &ServerAddress,
    hop: Hop,
    request: Request,
) -> BoxFuture<'static, Result<Response, CallError>> {
    let envelope = Envelope { source: current_source(), trace: SpanContext::current() };
    crate::trace::call(client, server, hop, request, envelope)
}

/// The context of a request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Envelope {
    /// The client that the request counts for.
    pub source: Option<Source>,
    /// The caller's span.
    pub trace: Option<SpanContext>,
}

impl Envelope {
    /// Returns the call that carries a request in this envelope.
    pub(crate) fn wrap(self, hop: Hop, request: Request) -> Call {
        let trace = self.trace.map(|it| SpanIds { trace_id: it.trace_id, span_id: it.span_id });
        Call { hop, request, source: self.source, trace }
    }

    /// Takes a call apart.
    pub(crate) fn open(call: Call) -> (Self, Hop, Request) {
        let Call { hop, request, source, trace } = call;
        let trace = trace.map(|SpanIds { trace_id, span_id }| SpanContext { trace_id, span_id });
        (Self { source, trace }, hop, request)
    }

    /// Runs a received request in this context.
    ///
    /// A request without a source counts for the member at `sender`.
    pub fn dispatch(
        self,
        sender: IpAddr,
        handler: &dyn RpcHandler,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        let Self { source, trace } = self;
        let response: BoxFuture<'static, _> = match trace {
            Some(parent) => Box::pin(parent.scope(|| handler.handle(hop, request))),
            None => handler.handle(hop, request),
        };
        Box::pin(with_source(accept_source(source, sender), response))
    }
}

/// Returns the source that the member at `sender` has named, or else that member.
pub(crate) fn accept_source(named: Option<Source>, sender: IpAddr) -> Source {
    named.filter(Source::has_valid_size).unwrap_or(Source::Address(sender.to_canonical()))
}
