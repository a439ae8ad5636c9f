//! What accompanies a request from member to member: its source and its trace.
//!
//! Within a member both are task-local, so the futures of other requests, such as blocking queries, don't grow.

use std::net::IpAddr;

use futures::future::BoxFuture;
use serde::{Deserialize, Serialize};
use spans::SpanContext;

use crate::{Hop, Request, Response, RpcHandler, ServerError, Source};

/// The context of a request. Servers below level 4 decode only requests with an empty envelope.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Envelope {
    /// The client that a write counts for.
    pub source: Option<Source>,
    /// The caller's span.
    pub trace: Option<SpanContext>,
}

/// A request as it is encoded.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct RequestMessage {
    pub(crate) hop: Hop,
    pub(crate) request: Request,
    #[serde(default, skip_serializing_if = "Envelope::is_empty")]
    pub(crate) envelope: Envelope,
}

impl Envelope {
    /// Returns the envelope for a request that is sent on behalf of the running one.
    pub(crate) fn current(request: &Request) -> Self {
        let source = if matches!(request, Request::Write(..)) { Source::current() } else { None };
        Self { source, trace: SpanContext::current() }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.source.is_none() && self.trace.is_none()
    }

    /// Runs a received request in this context. A write without a source counts for the member at `sender`.
    pub fn dispatch(
        self,
        sender: IpAddr,
        handler: &dyn RpcHandler,
        hop: Hop,
        request: Request,
    ) -> BoxFuture<'static, Result<Response, ServerError>> {
        let is_write = matches!(request, Request::Write(..));
        let response: BoxFuture<'static, _> = match self.trace {
            Some(parent) => Box::pin(parent.scope(|| handler.handle(hop, request))),
            None => handler.handle(hop, request),
        };
        if !is_write {
            return response;
        }
        let source = self.source.filter(Source::has_valid_size);
        Box::pin(source.unwrap_or(Source::Address(sender.to_canonical())).scope(response))
    }
}
