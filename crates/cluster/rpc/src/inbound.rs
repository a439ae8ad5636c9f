//! The server side of a connection: decodes requests, runs them concurrently, and writes the responses.
//!
//! Everything runs in one task, so a request is never handed over between tasks. Only long responses are encoded elsewhere.
//! While the peer doesn't read its responses, nothing more is read from it and its running reads are not polled. So the memory of waiting responses stays small.
//! Commands continue: each holds a permit that all members share until it is applied, and a peer that stops reading must not withhold it from others.

mod long_responses;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::net::IpAddr;
use std::panic::AssertUnwindSafe;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{AbortHandle, Abortable, BoxFuture, CatchUnwind};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use model::Error;
use protocol::{FeatureLevel, Pieces, Reply, handshake};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Sleep};

use self::long_responses::{Call, LongResponses};
use crate::frame::{self, Assembler, ByteBudget, FrameError, Kind, PAYLOAD_MAX};
use crate::frame_io::{BATCH_MAX, FrameIo, SendQueue};
use crate::limits::Budgets;
use crate::preface::{Limit, PROGRESS_INTERVAL, Protocol, RESPONSE, WRITE_TIMEOUT};
use crate::turn::{self, Quota, TurnEnd};
use crate::{Envelope, Hop, ListenerConfig, Request, Response, RpcHandler, ServerError};

/// How often deadlines are checked.
const TICK: Duration = Duration::from_secs(5);

/// A client with pending calls pings every few seconds. One that is silent for so long is gone.
const READ_TIMEOUT: Duration = Duration::from_secs(60);

/// Clients close idle connections long before, so no request is lost when the server closes one.
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// A client connects because it has a request. A connection without one occupies a permit for nothing.
const FIRST_REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of long responses at which reads are suspended, because each response holds its rows until it is sent.
/// Blocking queries and other reads count separately, so that neither kind starves the other.
const LONG_RESPONSES_MAX: usize = 32;

/// The number of urgent requests that are admitted beyond the limits, and the largest size of each.
const RESERVED_REQUESTS: usize = 4096;
pub(crate) const RESERVED_SIZE: usize = 16 << 10;

/// Twice the client's own limit.
fn calls_max(protocol: Protocol) -> usize {
    protocol.calls_max() * 2
}

/// The requests of all connections of a listener.
#[derive(Debug)]
pub(crate) struct Shared {
    /// The number of running requests.
    pub(crate) requests: AtomicUsize,
    requests_max: usize,
    /// Admits urgent requests when others have used up the limits.
    reserve: Arc<ByteBudget>,
    /// The incomplete messages of Raft. The requests of applications must not displace them.
    raft_partial: Arc<ByteBudget>,
    /// The level of this server.
    level: FeatureLevel,
}

impl Shared {
    pub(crate) fn new(config: &ListenerConfig) -> Self {
        let ListenerConfig { requests_max, level, .. } = *config;
        let reserve = ByteBudget::new(RESERVED_REQUESTS * RESERVED_SIZE);
        let raft_partial = ByteBudget::new(Protocol::Raft.queue_max());
        Self { requests: AtomicUsize::new(0), requests_max, reserve, raft_partial, level }
    }

    /// Returns a permit from the reserve, if the message is a small urgent request.
    fn admit_urgent(self: &Arc<Self>, message: &[u8]) -> Option<RequestPermit> {
        let is_urgent = message.len() <= RESERVED_SIZE
            && protocol::Call::decode(message).is_ok_and(|it| it.request.is_urgent());
        is_urgent.then(|| self.admit_from_reserve())?
    }

    pub(crate) fn admit_from_reserve(self: &Arc<Self>) -> Option<RequestPermit> {
        RequestPermit::acquire(self, &self.reserve, RESERVED_SIZE)
    }

    /// Checks the number of all requests, and charges `size` bytes to `budget`.
    pub(crate) fn admit(
        self: &Arc<Self>,
        budget: &Arc<ByteBudget>,
        size: usize,
    ) -> Result<RequestPermit, Error> {
        if self.requests.load(Ordering::Relaxed) >= self.requests_max {
            return Err(Limit::Requests.error());
        }
        RequestPermit::acquire(self, budget, size).ok_or_else(|| Limit::RequestBytes.error())
    }
}

/// Serves a connection until it ends, and returns the reason.
///
/// Its requests are charged to these budgets, together with those of other connections from the same address.
/// With `is_crowded` it serves no agent that only takes a shortcut to the leader.
pub(crate) async fn run<T>(
    io: T,
    peer: IpAddr,
    protocol: Protocol,
    handler: Arc<dyn RpcHandler>,
    shared: Arc<Shared>,
    budgets: Budgets,
    is_crowded: bool,
) -> String
where
    T: AsyncRead + AsyncWrite + Unpin,
{
    let now = Instant::now();
    // Raft messages can't be rejected, so their size is only counted; it limits what is read.
    let (running_bytes, partial_bytes) = match protocol {
        Protocol::Raft => (ByteBudget::new(usize::MAX), Arc::clone(&shared.raft_partial)),
        Protocol::Requests | Protocol::Snapshot => (budgets.running, budgets.partial),
    };
    let mut connection = InboundConnection {
        peer,
        protocol,
        io: FrameIo::new(io),
        queue: SendQueue::default(),
        reads: FuturesUnordered::new(),
        watches: FuturesUnordered::new(),
        is_watch_next: false,
        long: LongResponses::default(),
        reading: Quota::default(),
        responding: Quota::default(),
        writing: Quota::default(),
        running: FuturesUnordered::new(),
        finished: VecDeque::new(),
        blocking_reads: BTreeMap::new(),
        assembler: Assembler::new(protocol.request_max(), partial_bytes),
        handler,
        shared,
        running_bytes,
        is_crowded,
        has_request: false,
        is_welcome: false,
        last_received: now,
        last_progress: now,
        last_written: now,
        tick: Box::pin(tokio::time::sleep(TICK)),
    };
    let reason = turn::run(|cx| connection.poll_turn(cx)).await;
    if !connection.finished.is_empty() {
        // The result of a transaction may hold a whole tree.
        scheduler::drop_in_background(connection.finished);
    }
    reason
}

struct InboundConnection<T> {
    peer: IpAddr,
    protocol: Protocol,
    io: FrameIo<T>,
    queue: SendQueue,
    /// Running reads. Their responses may be large, and there may be many of them, so they are polled only while there is output capacity.
    reads: FuturesUnordered<RunningRequest>,
    /// Running blocking queries. They alternate with `reads`, which thus don't queue behind thousands of them.
    watches: FuturesUnordered<RunningRequest>,
    is_watch_next: bool,
    long: LongResponses,
    /// Each kind of work has its own quota, so that none starves another.
    reading: Quota,
    responding: Quota,
    writing: Quota,
    /// All other running requests.
    running: FuturesUnordered<RunningRequest>,
    /// Responses from `running` that wait for output capacity.
    finished: VecDeque<FinishedRequest>,
    /// The handles that cancel blocking queries.
    blocking_reads: BTreeMap<u32, AbortHandle>,
    assembler: Assembler,
    handler: Arc<dyn RpcHandler>,
    shared: Arc<Shared>,
    /// The memory of running requests.
    running_bytes: Arc<ByteBudget>,
    /// Whether the listener was short of connections when it accepted this one.
    is_crowded: bool,
    /// Whether the peer has ever sent a request.
    has_request: bool,
    /// Whether the peer's handshake has named a level that this server works with.
    is_welcome: bool,
    /// When the last bytes were received.
    last_received: Instant,
    /// When the incomplete request began to arrive, or its progress was last reported.
    last_progress: Instant,
    /// When bytes were last written, or there was nothing to write.
    last_written: Instant,
    tick: Pin<Box<Sleep>>,
}

/// The output of a request.
enum Output {
    Response(Result<Response, ServerError>),
    Raft(Bytes),
    /// The caller has cancelled it.
    Cancelled,
}

/// A running request.
struct RunningRequest {
    id: u32,
    future: CatchUnwind<AssertUnwindSafe<HandlerFuture>>,
    /// Released when the request is finished.
    permit: Option<RequestPermit>,
}

/// A finished request.
struct FinishedRequest {
    id: u32,
    /// `None` if the handler panicked.
    output: Option<Output>,
    _permit: Option<RequestPermit>,
}

/// The share of a request in the listener's limits, held from its arrival until its response is queued.
#[derive(Debug)]
pub struct RequestPermit {
    shared: Arc<Shared>,
    budget: Arc<ByteBudget>,
    size: usize,
}

impl RequestPermit {
    /// Reserves `size` bytes, if they are available.
    fn acquire(shared: &Arc<Shared>, budget: &Arc<ByteBudget>, size: usize) -> Option<Self> {
        if !budget.try_reserve(size) {
            return None;
        }
        shared.requests.fetch_add(1, Ordering::Relaxed);
        Some(Self { shared: Arc::clone(shared), budget: Arc::clone(budget), size })
    }
}

impl Drop for RequestPermit {
    fn drop(&mut self) {
        self.budget.release(self.size);
        self.shared.requests.fetch_sub(1, Ordering::Relaxed);
    }
}

enum HandlerFuture {
    Request(BoxFuture<'static, Result<Response, ServerError>>),
    BlockingRead(Abortable<BoxFuture<'static, Result<Response, ServerError>>>),
    Raft(BoxFuture<'static, Bytes>),
}

impl RunningRequest {
    fn new(id: u32, future: HandlerFuture, permit: Option<RequestPermit>) -> Self {
        Self { id, future: AssertUnwindSafe(future).catch_unwind(), permit }
    }
}

impl Future for HandlerFuture {
    type Output = Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Output> {
        match self.get_mut() {
            Self::Request(future) => future.poll_unpin(cx).map(Output::Response),
            Self::BlockingRead(future) => {
                future.poll_unpin(cx).map(|done| done.map_or(Output::Cancelled, Output::Response))
            }
            Self::Raft(future) => future.poll_unpin(cx).map(Output::Raft),
        }
    }
}

impl Future for RunningRequest {
    type Output = FinishedRequest;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<FinishedRequest> {
        if !tokio::task::coop::has_budget_remaining() {
            // `FuturesUnordered` stops at futures that wake themselves. Otherwise it would poll every woken request, and none could proceed.
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        let done = ready!(self.future.poll_unpin(cx));
        Poll::Ready(FinishedRequest { id: self.id, output: done.ok(), _permit: self.permit.take() })
    }
}

impl<T: AsyncRead + AsyncWrite + Unpin> InboundConnection<T> {
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<TurnEnd> {
        (self.reading, self.responding, self.writing) = Default::default();
        match self.poll(cx) {
            Poll::Ready(reason) => Poll::Ready(TurnEnd::Closed(reason)),
            Poll::Pending if self.must_yield() => Poll::Ready(TurnEnd::Yield),
            Poll::Pending => Poll::Pending,
        }
    }

    fn must_yield(&self) -> bool {
        self.reading.is_spent() || self.responding.is_spent() || self.writing.is_spent()
    }

    /// Reads, runs requests and writes as far as the quotas allow. Ready with the reason when the connection ends.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            // Reads first and writes last, so that the responses of one round leave in one write.
            if self.may_read()
                && let Poll::Ready(reason) = self.poll_read(cx)
            {
                return Poll::Ready(reason);
            }
            let has_progress = self.poll_running(cx);
            match self.poll_write(cx) {
                Poll::Ready(Ok(has_written))
                    if (has_written || has_progress) && !self.must_yield() => {}
                Poll::Ready(Ok(_)) | Poll::Pending => break,
                Poll::Ready(Err(error)) => return Poll::Ready(format!("writing: {error}")),
            }
        }
        while self.tick.as_mut().poll(cx).is_ready() {
            if let Some(reason) = self.check_deadlines() {
                return Poll::Ready(reason);
            }
        }
        Poll::Pending
    }

    fn may_read(&self) -> bool {
        // Raft messages can't be rejected. Beyond their limits they wait in the socket.
        let has_capacity = self.protocol != Protocol::Raft
            || (self.count() < calls_max(Protocol::Raft)
                && self.running_bytes.taken() < Protocol::Raft.queue_max());
        has_capacity && self.has_output_capacity() && !self.reading.is_spent()
    }

    /// The number of requests whose response is not queued yet.
    fn count(&self) -> usize {
        self.reads.len()
            + self.watches.len()
            + self.long.len()
            + self.running.len()
            + self.finished.len()
    }

    /// Whether the peer reads its responses fast enough.
    fn has_output_capacity(&self) -> bool {
        self.queue.len() < BATCH_MAX
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            // First the frames that were left when the limits were reached.
            if let Err(error) = self.handle_frames() {
                return Poll::Ready(format!("invalid data: {error}"));
            }
            if !self.may_read() {
                // Continues after the next write, or in the next turn.
                return Poll::Pending;
            }
            let is_incomplete = !self.io.unread().is_empty() || !self.assembler.is_empty();
            match ready!(self.io.poll_read(cx)) {
                Ok(0) => return Poll::Ready("closed by the peer".to_owned()),
                Ok(_) => self.note_received(is_incomplete),
                Err(error) => return Poll::Ready(format!("reading: {error}")),
            }
        }
    }

    /// Records that bytes have arrived, and reports progress if they continue a slow request.
    fn note_received(&mut self, is_continuation: bool) {
        let now = Instant::now();
        self.last_received = now;
        if !is_continuation {
            self.last_progress = now;
        } else if now - self.last_progress >= PROGRESS_INTERVAL {
            self.last_progress = now;
            self.queue.push_control(Kind::Pong, 0);
        }
    }

    fn handle_frames(&mut self) -> Result<(), FrameError> {
        while self.may_read()
            && let Some((frame, size)) = frame::decode(self.io.unread())?
        {
            let id = frame.id;
            match frame.kind {
                Kind::Request => match self.assembler.finish(id, frame.payload) {
                    Err(FrameError::BudgetExceeded) if self.is_welcome => {
                        self.respond_with_error(id, Limit::RequestBytes.error());
                    }
                    message => self.start_request(id, message?),
                },
                Kind::RequestPart => self.assembler.add_part(id, frame.payload)?,
                Kind::Cancel => {
                    // It may have finished meanwhile.
                    if let Some(wait) = self.blocking_reads.remove(&id) {
                        wait.abort();
                    }
                }
                Kind::Ping => self.queue.push_control(Kind::Pong, 0),
                Kind::Pong => {}
                kind @ (Kind::Response
                | Kind::ResponsePart
                | Kind::Chunk
                | Kind::End
                | Kind::Abort) => return Err(FrameError::Unexpected(kind)),
            }
            self.io.consume(size);
            self.reading.charge(size);
        }
        Ok(())
    }

    fn start_request(&mut self, id: u32, message: Vec<u8>) {
        let is_first = !std::mem::replace(&mut self.has_request, true);
        let size = message.len();
        if self.protocol == Protocol::Raft {
            let permit = RequestPermit::acquire(&self.shared, &self.running_bytes, size);
            let future = HandlerFuture::Raft(self.handler.raft_message(Bytes::from(message)));
            self.running.push(RunningRequest::new(id, future, permit));
            return;
        }
        if is_first && let Some(answer) = handshake::welcome(&message, self.shared.level) {
            self.is_welcome = true;
            self.queue.push_message(RESPONSE, id, Bytes::from(answer));
            return;
        }
        if !self.is_welcome {
            let text = model::upgrade::too_old(format_args!("the agent at {}", self.peer));
            if is_first {
                tracing::warn!("{text}");
            }
            self.queue.push_message(RESPONSE, id, Bytes::from(handshake::refusal(text)));
            return;
        }
        // Before it is decoded, because decoding may need more memory.
        let from_reserve = |error| self.shared.admit_urgent(&message).ok_or(error);
        let permit = match self.admit(size).or_else(from_reserve) {
            Ok(place) => place,
            Err(error) => return self.respond_with_error(id, error),
        };
        let (envelope, hop, request) = match protocol::Call::decode(&message) {
            Ok(call) => Envelope::open(call),
            Err(error) => {
                let text = format!("cannot decode the request: {error}");
                return self.respond_with_error(id, Error::Internal(text));
            }
        };
        if hop == Hop::Direct && self.is_crowded {
            let text = "this server is short of connections".to_owned();
            return self.respond_with_error(id, Error::Busy(text));
        }
        let is_read = matches!(request, Request::Read(..));
        let is_blocking = request.is_blocking();
        let label =
            scheduler::profile::is_recording().then(|| crate::profile::label(&request, self.peer));
        let mut response = envelope.dispatch(self.peer, &*self.handler, hop, request);
        if let Some(label) = label {
            response = Box::pin(label.attach(response));
        }
        let work = if is_blocking {
            let (handle, registration) = AbortHandle::new_pair();
            self.blocking_reads.insert(id, handle);
            HandlerFuture::BlockingRead(Abortable::new(response, registration))
        } else {
            HandlerFuture::Request(response)
        };
        let running = RunningRequest::new(id, work, Some(permit));
        if is_blocking {
            self.watches.push(running);
        } else if is_read {
            self.reads.push(running);
        } else {
            self.running.push(running);
        }
    }

    /// Checks the limits. Beyond them the request fails with [`Error::Busy`], so its caller may use another server.
    fn admit(&self, size: usize) -> Result<RequestPermit, Error> {
        if self.count() >= calls_max(self.protocol) {
            return Err(Limit::Requests.error());
        }
        self.shared.admit(&self.running_bytes, size)
    }

    fn respond_with_error(&mut self, id: u32, error: Error) {
        self.respond(Call { id, is_blocking: false }, Err(ServerError::Failed(error)));
    }

    /// Encodes a response if it fits into a frame, and otherwise adds it to the long ones. Called only when there is output capacity.
    fn respond(&mut self, call: Call, result: Result<Response, ServerError>) {
        let reply = Reply::new(result);
        let before = self.queue.len();
        let encode = |out: &mut Vec<u8>| reply.write(Some(out), PAYLOAD_MAX);
        if self.queue.push_encoded(Kind::Response, call.id, encode).is_ok() {
            self.responding.charge(self.queue.len() - before);
        } else {
            self.responding.charge(PAYLOAD_MAX);
            self.long.push(call, Pieces::new(reply, self.protocol.response_max(), PAYLOAD_MAX));
        }
    }

    /// Polls the running requests. Returns whether any has finished or was answered.
    fn poll_running(&mut self, cx: &mut Context<'_>) -> bool {
        let mut has_progress = false;
        while let Poll::Ready(Some(finished)) = self.running.poll_next_unpin(cx) {
            has_progress = true;
            self.finished.push_back(finished);
        }
        while self.has_output_capacity() && !self.responding.is_spent() {
            let Some(finished) = self.finished.pop_front().or_else(|| self.next_read(cx)) else {
                break;
            };
            has_progress = true;
            self.finish(finished);
        }
        has_progress
    }

    /// Returns a finished read, from `watches` and `reads` in turn.
    fn next_read(&mut self, cx: &mut Context<'_>) -> Option<FinishedRequest> {
        for is_watch in [self.is_watch_next, !self.is_watch_next] {
            let requests = if is_watch { &mut self.watches } else { &mut self.reads };
            if !requests.is_empty()
                && self.long.count(is_watch) < LONG_RESPONSES_MAX
                && let Poll::Ready(finished) = requests.poll_next_unpin(cx)
            {
                self.is_watch_next = !is_watch;
                return finished;
            }
        }
        None
    }

    /// Queues the response.
    fn finish(&mut self, finished: FinishedRequest) {
        let id = finished.id;
        let is_blocking = self.blocking_reads.remove(&id).is_some();
        match finished.output {
            Some(Output::Response(response)) => self.respond(Call { id, is_blocking }, response),
            Some(Output::Raft(answer)) => {
                self.queue.push_message(RESPONSE, id, answer);
            }
            Some(Output::Cancelled) => self.responding.charge(0),
            None => {
                tracing::error!("the handler of a request from another member panicked");
                if self.protocol != Protocol::Raft {
                    let text = "the handler of the request panicked".to_owned();
                    self.respond_with_error(id, Error::Internal(text));
                }
            }
        }
    }

    /// Writes queued frames. Returns whether there were any, and thus may be new output capacity.
    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<std::io::Result<bool>> {
        let mut has_written = false;
        loop {
            if self.io.is_written() {
                self.last_written = Instant::now();
                if self.writing.is_spent() {
                    return Poll::Ready(Ok(has_written));
                }
                // One part in each batch, so that neither long nor short responses starve.
                self.long.queue_frame(cx, &mut self.queue);
                if self.queue.is_empty() {
                    ready!(self.io.poll_flush(cx))?;
                    return Poll::Ready(Ok(has_written));
                }
                let next = self.queue.next_batch(|_, _| {});
                self.writing.charge(next.len());
                self.io.load(next);
                has_written = true;
            }
            let before = self.io.written();
            let drained = self.io.poll_flush(cx);
            if self.io.written() > before {
                self.last_written = Instant::now();
            }
            ready!(drained)?;
        }
    }

    fn check_deadlines(&mut self) -> Option<String> {
        let now = Instant::now();
        self.tick.as_mut().reset(now + TICK);
        if now.duration_since(self.last_written) >= WRITE_TIMEOUT && !self.io.is_written() {
            return Some("the peer does not read its responses".to_owned());
        }
        if !self.long.is_empty() {
            // A client doesn't ping while it receives parts.
            self.last_received = now;
        }
        let silence = now.duration_since(self.last_received);
        if self.count() == 0 && self.queue.is_empty() && self.assembler.is_empty() {
            self.io.shrink();
            self.queue.shrink();
            let timeout = if self.has_request { IDLE_TIMEOUT } else { FIRST_REQUEST_TIMEOUT };
            return (silence >= timeout).then(|| "idle for too long".to_owned());
        }
        // While its responses wait, nothing is read from the peer, so its pings aren't seen.
        (silence >= READ_TIMEOUT && self.has_output_capacity())
            .then(|| "no data from the peer".to_owned())
    }
}
