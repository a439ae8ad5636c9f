//! One call on a connection: its admission, its source, and the response to a panic.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::LazyLock;
use std::task::{Context, Poll, ready};

use bytes::Bytes;
use futures::future::BoxFuture;
use rpc::{Admission, RequestPermit, Source};
use scheduler::profile::{self, Origin, RequestLabel};

use super::Dispatch;
use crate::Caller;
use crate::codec::error_text;
use crate::framing::{CallHeader, Response};
use crate::inbound::{self, CallResult, Kind};

/// Cached to avoid a registry lookup on each request.
static REQUESTS: LazyLock<metrics::Counter> =
    LazyLock::new(|| metrics::counter!("consul.rpc.request"));

/// Starts the calls of one connection.
pub(super) struct Calls {
    pub(super) dispatch: Dispatch,
    pub(super) caller: Caller,
    pub(super) admission: Admission,
}

/// A running call. It is no `async` block, so that it can be polled without a box of its own.
pub(super) struct Call {
    /// `None` for a method that is not in the table.
    pub(super) kind: Option<Kind>,
    header: CallHeader,
    source: Source,
    result: BoxFuture<'static, CallResult>,
    _permit: Option<RequestPermit>,
}

impl Calls {
    pub(super) fn start(&self, header: CallHeader, body: Bytes) -> Call {
        REQUESTS.increment(1);
        let method = str::from_utf8(&header.method).unwrap_or_default();
        let kind = inbound::kind(method);
        let (permit, mut result) =
            match self.admission.admit(body.len(), kind == Some(Kind::Session)) {
                Ok(permit) => (Some(permit), (self.dispatch)(method, body, self.caller.clone())),
                Err(error) => (None, inbound::refusal(error_text(&error))),
            };
        // An unknown method is the caller's text, which no label may have.
        if profile::is_recording() && kind.is_some() {
            let origin = Origin { client: format!("agent {}", self.caller.address), watch: None };
            result = Box::pin(RequestLabel::new(method.to_owned(), origin).attach(result));
        }
        Call { kind, header, source: Source::Address(self.caller.address), result, _permit: permit }
    }
}

impl Future for Call {
    type Output = Response;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Response> {
        let Self { header, source, result, .. } = &mut *self;
        let poll = || rpc::with_source_sync(source.clone(), || result.as_mut().poll(cx));
        let result = ready!(catch_unwind(AssertUnwindSafe(poll)).unwrap_or_else(|_| {
            tracing::error!("the handler of {} panicked", header.method);
            Poll::Ready(Err("the handler of the request panicked".to_owned()))
        }));
        Poll::Ready(std::mem::take(header).respond(result))
    }
}
