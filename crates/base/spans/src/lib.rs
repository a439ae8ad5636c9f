//! Distributed traces: the context that follows a request from member to member, and the spans that members record.
//!
//! Only sampled requests have a context. `rpc` carries it in calls, and `telemetry` exports the spans.
//!
//! Start with [`Tracer`].

mod sampler;
mod span;

pub use self::sampler::{Sampler, TraceParent};
pub use self::span::{AttributeValue, Span, SpanData, SpanKind, Tracer};

tokio::task_local! {
    static CURRENT: SpanContext;
}

/// The identity of a sampled span.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SpanContext {
    /// The id of its trace.
    pub trace_id: [u8; 16],
    /// Its id within the trace.
    pub span_id: [u8; 8],
}

impl SpanContext {
    /// Returns the innermost span of the running request, if that is traced.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(|context| *context).ok()
    }

    /// Makes this the current span while `start` runs and while its future is polled.
    pub fn scope<F: Future>(
        self,
        start: impl FnOnce() -> F,
    ) -> tokio::task::futures::TaskLocalFuture<Self, F> {
        CURRENT.scope(self, CURRENT.sync_scope(self, start))
    }
}
