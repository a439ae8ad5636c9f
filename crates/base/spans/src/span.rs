//! Spans, and the bounded queue that takes them to the exporter.

use std::borrow::Cow;
use std::time::{Duration, Instant, SystemTime};

use futures::future::BoxFuture;
use tokio::sync::mpsc::{self, error::TrySendError};

use super::{CURRENT, Sampler, SpanContext, TraceParent};

tokio::task_local! {
    /// Unset on a member that only passes the context on.
    static TRACER: Tracer;
}

/// Starts spans, and queues them when they end. Clones share the queue.
#[derive(Debug, Clone)]
pub struct Tracer {
    sampler: Sampler,
    queue: mpsc::Sender<SpanData>,
}

/// The role of a span in a call.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SpanKind {
    /// Work within one member.
    #[default]
    Internal,
    /// The handling of a request.
    Server,
    /// The wait for another member.
    Client,
}

/// The value of an attribute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum AttributeValue {
    /// A string.
    Text(Cow<'static, str>),
    /// An integer.
    Int(i64),
    /// A boolean.
    Bool(bool),
}

/// What a span has recorded.
#[derive(Debug, Clone, Default)]
pub struct SpanData {
    /// Its identity.
    pub context: SpanContext,
    /// The id of its parent, unless it is the root of its trace.
    pub parent_id: Option<[u8; 8]>,
    /// Its name, from a bounded set.
    pub name: String,
    /// Its role.
    pub kind: SpanKind,
    /// Its start, since the Unix epoch.
    pub start: Duration,
    /// Its length, by the monotonic clock.
    pub duration: Duration,
    /// Its attributes. They must contain no tokens, keys or values.
    pub attributes: Vec<(&'static str, AttributeValue)>,
    /// Whether its operation has failed.
    pub is_error: bool,
}

/// A running span, which ends when it is dropped. It is boxed, so that an `Option` of it adds one word to a future.
#[derive(Debug)]
pub struct Span(Box<Running>);

#[derive(Debug)]
struct Running {
    data: SpanData,
    tracer: Tracer,
    started: Instant,
    /// Whether an instrumented future has yet to complete.
    is_pending: bool,
}

impl Tracer {
    /// Creates a tracer, and the receiver of its spans. Spans are dropped while `capacity` of them wait.
    pub fn new(sampler: Sampler, capacity: usize) -> (Self, mpsc::Receiver<SpanData>) {
        let (queue, spans) = mpsc::channel(capacity);
        (Self { sampler, queue }, spans)
    }

    /// Starts the span of a client's request, if that is sampled.
    pub fn start_request(&self, parent: Option<TraceParent>) -> Option<Span> {
        let new_id = || rand::random::<u128>().max(1).to_be_bytes();
        let trace_id = parent.map_or_else(new_id, |parent| parent.context.trace_id);
        let parent_id = parent.map(|parent| parent.context.span_id);
        self.sampler
            .samples(trace_id, parent)
            .then(|| self.start(SpanKind::Server, trace_id, parent_id))
    }

    /// Starts a child of the current span, if there is one.
    pub fn start_child(&self, kind: SpanKind) -> Option<Span> {
        SpanContext::current().map(|parent| self.start(kind, parent.trace_id, Some(parent.span_id)))
    }

    fn start(&self, kind: SpanKind, trace_id: [u8; 16], parent_id: Option<[u8; 8]>) -> Span {
        let context = SpanContext { trace_id, span_id: rand::random::<u64>().max(1).to_be_bytes() };
        let start = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
        let data = SpanData { context, parent_id, kind, start, ..SpanData::default() };
        Span(Box::new(Running {
            data,
            tracer: self.clone(),
            started: Instant::now(),
            is_pending: false,
        }))
    }
}

impl Span {
    /// Starts a span for a step of the running request, if this member traces that.
    pub fn internal(name: &'static str) -> Option<Self> {
        let mut span = Self::child(SpanKind::Internal)?;
        span.set_name(name.to_owned());
        Some(span)
    }

    /// Starts a child of the current span, if this member traces the running request.
    pub fn child(kind: SpanKind) -> Option<Self> {
        TRACER.try_with(|tracer| tracer.start_child(kind)).ok()?
    }

    /// Sets the name.
    pub fn set_name(&mut self, name: String) {
        self.0.data.name = name;
    }

    /// Adds a string attribute.
    pub fn add_text(&mut self, key: &'static str, value: impl Into<Cow<'static, str>>) {
        self.0.data.attributes.push((key, AttributeValue::Text(value.into())));
    }

    /// Adds an integer attribute.
    pub fn add_int(&mut self, key: &'static str, value: i64) {
        self.0.data.attributes.push((key, AttributeValue::Int(value)));
    }

    /// Adds an attribute with the value `true`.
    pub fn add_flag(&mut self, key: &'static str) {
        self.0.data.attributes.push((key, AttributeValue::Bool(true)));
    }

    /// Marks the operation as failed. `error_type` is a class of errors, not a message.
    pub fn fail(&mut self, error_type: impl Into<Cow<'static, str>>) {
        self.0.data.is_error = true;
        self.add_text("error.type", error_type);
    }

    /// Returns the identity of this span.
    pub fn context(&self) -> SpanContext {
        self.0.data.context
    }

    /// Makes this the current span while `work` runs.
    pub fn in_scope<T>(&self, work: impl FnOnce() -> T) -> T {
        TRACER.sync_scope(self.0.tracer.clone(), || CURRENT.sync_scope(self.context(), work))
    }

    /// Makes this the current span while `future` is polled, and ends it after `record` has seen the output.
    pub fn instrument<T: Send + 'static>(
        mut self,
        future: BoxFuture<'static, T>,
        record: fn(&mut Self, &T),
    ) -> BoxFuture<'static, T> {
        self.0.is_pending = true;
        let future = TRACER.scope(self.0.tracer.clone(), CURRENT.scope(self.context(), future));
        Box::pin(async move {
            let output = future.await;
            self.0.is_pending = false;
            record(&mut self, &output);
            output
        })
    }
}

impl Drop for Span {
    fn drop(&mut self) {
        if self.0.is_pending {
            self.add_flag("consul.cancelled");
        }
        let data =
            SpanData { duration: self.0.started.elapsed(), ..std::mem::take(&mut self.0.data) };
        if let Err(TrySendError::Full(_)) = self.0.tracer.queue.try_send(data) {
            metrics::counter!("consul.traces.dropped", "reason" => "queue_full").increment(1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_traced_requests_have_spans_and_a_full_queue_drops_them() {
        let (tracer, mut spans) = Tracer::new(Sampler::DEFAULT, 1);
        let root = tracer.start_request(None).unwrap();
        assert!(Span::internal("outside").is_none());
        root.in_scope(|| drop(["kept", "dropped"].map(Span::internal)));
        let child = spans.try_recv().unwrap();
        assert_eq!((&*child.name, child.parent_id), ("kept", Some(root.context().span_id)));
        assert!(spans.is_empty());
    }

    #[test]
    fn a_cancelled_request_ends_its_span() {
        let (tracer, mut spans) = Tracer::new(Sampler::DEFAULT, 1);
        let span = tracer.start_request(None).unwrap();
        drop(span.instrument(Box::pin(std::future::pending::<()>()), |_, ()| {}));
        assert_eq!(
            spans.try_recv().unwrap().attributes,
            [("consul.cancelled", AttributeValue::Bool(true))]
        );
    }
}
