//! The client side of a connection: multiplexed calls, their frames batched into few writes.
//!
//! Callers queue frames and wait for the response; one task does all reading and writing.
//! The task counts the bytes that were written. So a broken connection can report for each call whether it was sent: one whose last byte was not written can't have been carried out.
//!
//! A connection that seems dead takes no further calls, and fails those that can be repeated elsewhere. Its writes stay:
//! nothing repeats them, and the network may only have paused.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use bytes::Bytes;
use futures::task::AtomicWaker;
use locks::{Mutex, MutexGuard};
use scheduler::grid;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::oneshot;
use tokio::time::{Instant, Sleep};

use crate::CallError;
use crate::frame::{self, Assembler, FrameError, Kind};
use crate::frame_io::{FrameIo, SendQueue};
use crate::liveness::{Liveness, LivenessAction, PING_AFTER, SILENCE_MAX, Tracked};
use crate::message::Message;
use crate::preface::{Limit, Protocol, REQUEST};
use crate::turn::{self, Quota, TurnEnd};

/// How often a connection without calls checks whether it has been idle for too long.
const IDLE_TICK: Duration = Duration::from_secs(30);

/// The size of the pending requests from which a connection is congested. They may all be in the socket's buffers.
const CONGESTED_BYTES: usize = 256 << 10;

/// A connection to one server.
#[derive(Debug)]
pub(crate) struct Connection {
    protocol: Protocol,
    state: Mutex<State>,
    /// The size of the requests whose callers wait.
    pending_bytes: AtomicUsize,
    /// Wakes the task that drives the connection.
    task: AtomicWaker,
}

#[derive(Debug)]
struct State {
    queue: SendQueue,
    calls: BTreeMap<u32, PendingCall>,
    next_id: u32,
    /// When the server last sent bytes, here or in a snapshot transfer; `None` until the connection is established.
    last_received: Option<Instant>,
    is_stopping: bool,
    /// Whether it seems dead, and stays open only for its pending writes.
    is_draining: bool,
    closed: Option<Closed>,
}

/// A call that waits for its response.
#[derive(Debug)]
struct PendingCall {
    reply: oneshot::Sender<Result<Message, CallError>>,
    deadline: Instant,
    kind: CallKind,
    /// The offset of its end in the stream of written bytes; `u64::MAX` while a long request is being sent in parts.
    end_offset: u64,
}

/// How a connection ended.
#[derive(Debug, Clone)]
pub(crate) struct Closed {
    pub(crate) at: Instant,
    /// The reason that callers get in their error.
    pub(crate) reason: String,
    /// Whether the connection was ever established.
    pub(crate) was_connected: bool,
}

/// Why a call could not be queued.
#[derive(Debug)]
pub(crate) enum SendError {
    /// The connection is closed; another may be opened.
    Closed,
    /// A limit is reached.
    Full(Limit),
}

impl Connection {
    /// Creates a connection that accepts calls before [`run`] has established it.
    pub(crate) fn new(protocol: Protocol) -> Arc<Self> {
        let mut outbox = SendQueue::default();
        outbox.push_raw(&protocol.preface());
        Arc::new(Self {
            protocol,
            state: Mutex::new(State {
                queue: outbox,
                calls: BTreeMap::new(),
                next_id: 1,
                last_received: None,
                is_stopping: false,
                is_draining: false,
                closed: None,
            }),
            pending_bytes: AtomicUsize::new(0),
            task: AtomicWaker::new(),
        })
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Queues a request and returns the future of its response. Dropping the future cancels the call.
    pub(crate) fn send(
        self: &Arc<Self>,
        message: Bytes,
        deadline: Instant,
        kind: CallKind,
    ) -> Result<ResponseFuture, SendError> {
        let (reply, response) = oneshot::channel();
        let mut state = self.lock();
        if state.closed.is_some() || state.is_stopping || state.is_draining {
            return Err(SendError::Closed);
        }
        let calls_max = self.protocol.calls_max();
        if state.calls.len() >= calls_max {
            return Err(SendError::Full(Limit::Calls(calls_max)));
        }
        let queue_max = self.protocol.queue_max();
        if state.queue.len() + message.len() > queue_max {
            return Err(SendError::Full(Limit::QueuedBytes(queue_max)));
        }
        // The ids wrap around after four billion calls, and an old call may still be pending.
        while state.next_id == 0 || state.calls.contains_key(&state.next_id) {
            state.next_id = state.next_id.wrapping_add(1);
        }
        let id = state.next_id;
        state.next_id = id.wrapping_add(1);
        let size = message.len();
        self.pending_bytes.fetch_add(size, Ordering::Relaxed);
        let end = state.queue.push_message(REQUEST, id, message);
        let call = PendingCall { reply, deadline, kind, end_offset: end.unwrap_or(u64::MAX) };
        state.calls.insert(id, call);
        drop(state);
        self.task.wake();
        Ok(ResponseFuture { connection: Arc::clone(self), id, size, response, is_done: false })
    }

    /// Whether a further call may wait behind many bytes, or meet a limit.
    pub(crate) fn is_congested(&self) -> bool {
        self.pending_bytes.load(Ordering::Relaxed) >= CONGESTED_BYTES
    }

    /// Returns how the connection ended; `None` while it is open.
    pub(crate) fn closed(&self) -> Option<Closed> {
        self.lock().closed.clone()
    }

    pub(crate) fn last_received(&self) -> Option<Instant> {
        self.lock().last_received
    }

    /// Records that the server has sent bytes.
    pub(crate) fn note_received(&self, now: Instant) {
        if let Some(last_received) = &mut self.lock().last_received {
            *last_received = now;
        }
    }

    /// Sends a ping, so that the connection is judged even if it has no calls.
    pub(crate) fn verify(&self) {
        let mut state = self.lock();
        if state.closed.is_none() && state.last_received.is_some() && state.queue.is_empty() {
            state.queue.push_control(Kind::Ping, 0);
            drop(state);
            self.task.wake();
        }
    }

    /// Closes the connection. Its calls fail.
    pub(crate) fn stop(&self) {
        self.lock().is_stopping = true;
        self.task.wake();
    }

    fn cancel(&self, id: u32) {
        let mut state = self.lock();
        let Some(call) = state.calls.remove(&id) else { return };
        if call.kind == CallKind::Blocking {
            state.queue.push_control(Kind::Cancel, id);
        } else if !state.is_draining {
            return;
        }
        drop(state);
        self.task.wake();
    }

    /// Closes the connection and fails all pending calls.
    fn close(&self, cause: &str, written: u64) {
        let mut state = self.lock();
        let calls = std::mem::take(&mut state.calls);
        state.queue = SendQueue::default();
        state.closed = Some(Closed {
            at: Instant::now(),
            reason: cause.to_owned(),
            was_connected: state.last_received.is_some(),
        });
        drop(state);
        for call in calls.into_values() {
            let error = if call.end_offset <= written {
                CallError::outcome_unknown(cause)
            } else {
                CallError::not_sent(cause)
            };
            let _ = call.reply.send(Err(error));
        }
    }
}

/// What decides about a call whose caller or connection is gone.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    /// A blocking query. If its caller drops the future, the server is told to stop; other calls continue there.
    Blocking,
    /// Another call that can be sent again.
    Repeatable,
    /// A call that must not be sent again, and so waits on a connection that seems dead.
    Write,
}

/// The future of a response.
#[derive(Debug)]
pub(crate) struct ResponseFuture {
    connection: Arc<Connection>,
    id: u32,
    size: usize,
    response: oneshot::Receiver<Result<Message, CallError>>,
    is_done: bool,
}

impl Future for ResponseFuture {
    type Output = Result<Message, CallError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let answered = ready!(Pin::new(&mut self.response).poll(cx));
        self.is_done = true;
        // The connection owns the sender, and answers every call before it drops it.
        let gone = || Err(CallError::outcome_unknown("the connection was closed"));
        Poll::Ready(answered.unwrap_or_else(|_| gone()))
    }
}

impl Drop for ResponseFuture {
    fn drop(&mut self) {
        self.connection.pending_bytes.fetch_sub(self.size, Ordering::Relaxed);
        if !self.is_done {
            self.connection.cancel(self.id);
        }
    }
}

/// Closes the connection when its task ends, be it by an error, a panic, or the end of the runtime.
struct CloseGuard {
    connection: Arc<Connection>,
    reason: String,
    written: u64,
}

impl Drop for CloseGuard {
    fn drop(&mut self) {
        self.connection.close(&self.reason, self.written);
    }
}

/// Establishes the connection by `dial` and serves its calls until it breaks or has been idle for `idle_timeout`.
///
/// Calls `on_death` as soon as it seems to have died without notice.
pub(crate) async fn run<T, D>(
    connection: Arc<Connection>,
    dial: D,
    idle_timeout: Duration,
    on_death: impl FnOnce(),
) where
    T: AsyncRead + AsyncWrite + Tracked + Unpin,
    D: Future<Output = Result<T, String>>,
{
    let mut guard = CloseGuard {
        connection: Arc::clone(&connection),
        reason: "this agent is stopping".to_owned(),
        written: 0,
    };
    let stopped = std::future::poll_fn(|cx| {
        connection.task.register(cx.waker());
        if connection.lock().is_stopping { Poll::Ready(()) } else { Poll::Pending }
    });
    let connected = tokio::select! {
        biased;
        () = stopped => return,
        dialled = dial => dialled,
    };
    let io = match connected {
        Ok(io) => io,
        Err(cause) => {
            guard.reason = cause;
            return;
        }
    };
    connection.lock().last_received = Some(Instant::now());
    let mut driver = Driver {
        io: FrameIo::new(io),
        assembler: Assembler::for_responses(connection.protocol.response_max()),
        reading: Quota::default(),
        writing: Quota::default(),
        idle_timeout,
        liveness: Liveness::new(Instant::now()),
        is_dead: false,
        is_idle: false,
        tick: Box::pin(grid::sleep(PING_AFTER)),
        guard,
        connection,
    };
    let mut on_death = Some(on_death);
    let cause = turn::run(|cx| {
        let polled = driver.poll_turn(cx);
        // Updated here in case the task is dropped before it ends.
        driver.guard.written = driver.io.written();
        if let Some(on_death) = on_death.take_if(|_| driver.is_dead) {
            on_death();
        }
        polled
    })
    .await;
    if driver.is_dead {
        driver.io.stream().discard_undelivered();
    }
    driver.guard.reason = cause;
}

/// The state of a connection's task.
struct Driver<T> {
    connection: Arc<Connection>,
    io: FrameIo<T>,
    assembler: Assembler,
    reading: Quota,
    writing: Quota,
    idle_timeout: Duration,
    liveness: Liveness,
    is_dead: bool,
    /// Whether the timer is set to [`IDLE_TICK`].
    is_idle: bool,
    tick: Pin<Box<Sleep>>,
    guard: CloseGuard,
}

impl<T: AsyncRead + AsyncWrite + Tracked + Unpin> Driver<T> {
    fn poll_turn(&mut self, cx: &mut Context<'_>) -> Poll<TurnEnd> {
        (self.reading, self.writing) = Default::default();
        match self.poll(cx) {
            Poll::Ready(reason) => Poll::Ready(TurnEnd::Closed(reason)),
            Poll::Pending if self.reading.is_spent() || self.writing.is_spent() => {
                Poll::Ready(TurnEnd::Yield)
            }
            Poll::Pending => Poll::Pending,
        }
    }

    /// Reads, writes and checks deadlines as far as the quotas allow. Ready with the reason when the connection ends.
    fn poll(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        self.connection.task.register(cx.waker());
        if let Poll::Ready(reason) = self.poll_read(cx) {
            return Poll::Ready(reason);
        }
        if let Poll::Ready(reason) = self.poll_write(cx) {
            return Poll::Ready(reason);
        }
        while self.tick.as_mut().poll(cx).is_ready() {
            if let Some(reason) = self.check_deadlines() {
                return Poll::Ready(reason);
            }
            // It may have queued a ping.
            if let Poll::Ready(reason) = self.poll_write(cx) {
                return Poll::Ready(reason);
            }
        }
        if self.is_dead && self.connection.lock().calls.is_empty() {
            return Poll::Ready("the connection was closed".to_owned());
        }
        Poll::Pending
    }

    fn poll_write(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            if self.io.is_written() {
                let mut guard = self.connection.lock();
                let state = &mut *guard;
                if state.is_stopping {
                    return Poll::Ready("this agent is stopping".to_owned());
                }
                if self.is_idle && !state.queue.is_empty() {
                    let now = Instant::now();
                    (self.is_idle, self.liveness) = (false, Liveness::new(now));
                    self.tick.as_mut().reset(grid::after(now, PING_AFTER));
                }
                if state.queue.is_empty() || self.writing.is_spent() {
                    drop(guard);
                    // Flushes the remaining bytes.
                    return match self.io.poll_flush(cx) {
                        Poll::Ready(Err(error)) => Poll::Ready(connection_error(&error)),
                        Poll::Ready(Ok(())) | Poll::Pending => Poll::Pending,
                    };
                }
                let State { queue: outbox, calls, .. } = state;
                let next = outbox.next_batch(|id, end| {
                    if let Some(call) = calls.get_mut(&id) {
                        call.end_offset = end;
                    }
                });
                self.writing.charge(next.len());
                self.io.load(next);
                self.liveness.note_sent();
            }
            match ready!(self.io.poll_flush(cx)) {
                Ok(()) => {}
                Err(error) => return Poll::Ready(connection_error(&error)),
            }
        }
    }

    fn poll_read(&mut self, cx: &mut Context<'_>) -> Poll<String> {
        loop {
            // First the frames that the last turn has left.
            if let Err(error) = self.handle_frames() {
                return Poll::Ready(format!("invalid data from the server: {error}"));
            }
            if self.reading.is_spent() {
                return Poll::Pending;
            }
            match ready!(self.io.poll_read(cx)) {
                Ok(0) => return Poll::Ready("the server has closed the connection".to_owned()),
                Ok(_) => {}
                Err(error) => return Poll::Ready(connection_error(&error)),
            }
            let now = Instant::now();
            self.connection.note_received(now);
            self.liveness = Liveness::new(now);
        }
    }

    /// Hands received responses to their callers.
    fn handle_frames(&mut self) -> Result<(), FrameError> {
        while !self.reading.is_spent()
            && let Some((frame, size)) = frame::decode(self.io.unread())?
        {
            let mut needs_pong = false;
            match frame.kind {
                Kind::Response => {
                    let message = self.assembler.finish_message(frame.id, frame.payload)?;
                    let call = self.connection.lock().calls.remove(&frame.id);
                    // The caller may have gone away.
                    if let Some(call) = call {
                        let _ = call.reply.send(Ok(message));
                    }
                }
                Kind::ResponsePart => self.assembler.add_part(frame.id, frame.payload)?,
                Kind::Ping => needs_pong = true,
                Kind::Pong => {}
                kind @ (Kind::Request
                | Kind::RequestPart
                | Kind::Cancel
                | Kind::Chunk
                | Kind::End
                | Kind::Abort) => return Err(FrameError::Unexpected(kind)),
            }
            if needs_pong {
                self.connection.lock().queue.push_control(Kind::Pong, 0);
            }
            self.io.consume(size);
            self.reading.charge(size);
        }
        Ok(())
    }

    /// Fails expired calls. Returns a reason if the connection itself has to be closed.
    fn check_deadlines(&mut self) -> Option<String> {
        let now = Instant::now();
        let mut failed = Vec::new();
        let mut guard = self.connection.lock();
        let state = &mut *guard;
        if state.is_stopping {
            // A blocked write keeps `poll_write` from noticing it.
            return Some("the connection was closed".to_owned());
        }
        // A call that its caller has given up still shows whether the connection works.
        let is_sent = state.queue.is_empty() && self.io.is_written();
        if state.calls.is_empty() && is_sent && !self.liveness.is_unanswered() {
            if self.liveness.silence(now) >= self.idle_timeout {
                // Set under the lock that callers hold to queue a call, so no call is lost.
                state.is_stopping = true;
                return Some("the connection was idle".to_owned());
            }
            state.queue.shrink();
            self.io.shrink();
            self.is_idle = true;
            let wait = IDLE_TICK.min(self.idle_timeout);
            self.tick.as_mut().reset(now + wait);
            return None;
        }
        let stream = self.io.stream();
        let wait = match self.liveness.check(now, self.tick.deadline(), || stream.delivery()) {
            LivenessAction::Wait(wait) => wait,
            LivenessAction::Ping(wait) => {
                state.queue.push_control(Kind::Ping, 0);
                wait
            }
            LivenessAction::Dead(silence) => {
                (self.is_dead, state.is_draining) = (true, true);
                let reason = format!("no response from the server for {} s", silence.as_secs());
                let is_write = |call: &PendingCall| call.kind == CallKind::Write;
                if silence >= SILENCE_MAX || !state.calls.values().any(is_write) {
                    return Some(reason);
                }
                let repeatable = state.calls.extract_if(.., |_, call| !is_write(call));
                failed.extend(repeatable.map(|(_, call)| (call, reason.clone())));
                SILENCE_MAX - silence
            }
        };
        self.tick.as_mut().reset(grid::after(now, wait));
        for (_, call) in state.calls.extract_if(.., |_, call| call.deadline <= now) {
            failed.push((call, "timed out waiting for the server's response".to_owned()));
        }
        drop(guard);
        for (call, reason) in failed {
            // Not `NotSent`: a request that is still queued will be sent.
            let _ = call.reply.send(Err(CallError::outcome_unknown(reason)));
        }
        None
    }
}

fn connection_error(error: &std::io::Error) -> String {
    format!("connection error: {error}")
}
