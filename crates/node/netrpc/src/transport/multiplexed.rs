//! Calls in the streams of yamux. All calls of a connection run in its task.
//!
//! While the peer doesn't read its responses, its reads are not polled, so that few responses wait in memory.
//! Writes continue, because each holds a permit that all members share.

use std::collections::{BTreeMap, VecDeque};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt as _;
use futures::future::{AbortHandle, Abortable};
use futures::stream::FuturesUnordered;
use model::Error;
use rpc::Reservation;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{Instant, Interval, MissedTickBehavior, Sleep};

use super::call::Call;
use super::pacing::Pacer;
use super::{Calls, FIRST_REQUEST_TIMEOUT, IDLE_TIMEOUT, REQUEST_MAX};
use crate::connection_error::ConnectionError;
use crate::framing::{CallHeader, Response, Splitter};
use crate::inbound::Kind;
use crate::link::{self, Link};
use crate::yamux::{Event, Session, Side, StreamId};

/// How often deadlines are checked.
const TICK: Duration = Duration::from_secs(5);

/// Agents ping every 30 s. One that is silent for so long is gone.
const READ_TIMEOUT: Duration = Duration::from_secs(90);

/// The number of unsent responses at which reads are suspended, and no long response is encoded.
const BACKLOG_MAX: usize = 32;

/// The number of unsent responses at which further calls are refused.
const REFUSING_BACKLOG: usize = 256;

/// The number of futures of a connection. Those of cancelled reads stay while reads are suspended.
const FUTURES_MAX: usize = 65_536;

/// The number of calls that start in one round, and of those of each kind that finish.
const ROUND_CALLS_MAX: usize = 16;

/// The number of received calls that wait for their start, from which nothing more is read.
const RECEIVED_MAX: usize = 64;

/// The size of short responses from which they are written although more follow.
const GATHERED_MAX: usize = 16 << 10;

/// A call that didn't finish at once.
struct Running {
    id: StreamId,
    call: Abortable<Call>,
}

impl Future for Running {
    /// `None` if it was cancelled.
    type Output = Option<(StreamId, Response)>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.call).poll(cx).map(|outcome| Some((self.id, outcome.ok()?)))
    }
}

/// A call that was not started yet.
struct Received {
    id: StreamId,
    header: CallHeader,
    body: Bytes,
}

/// The stream of a connection.
pub(super) trait Socket: AsyncRead + AsyncWrite + Unpin {
    /// Starts or ends a time in which arriving data needn't wake the event loop.
    fn set_paused(&mut self, is_paused: bool) -> Result<(), ConnectionError>;
}

impl Socket for rpc::MaybeTlsStream {
    fn set_paused(&mut self, is_paused: bool) -> Result<(), ConnectionError> {
        self.set_muted(is_paused).map_err(ConnectionError::Pacing)
    }
}

/// Serves a connection until it ends, and returns the reason. `received` is its first byte.
pub(super) async fn serve(io: impl Socket, received: Option<u8>, calls: Calls) -> String {
    let mut link = Link::new(io, Side::Server);
    if let Err(error) = link.session.receive(&mut received.as_slice()) {
        return error.to_string();
    }
    let mut tick = tokio::time::interval_at(Instant::now() + TICK, TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let streams = Streams {
        partial: BTreeMap::new(),
        partial_size: 0,
        reservation: calls.admission.reserve_partial(),
        received: VecDeque::new(),
        running: BTreeMap::new(),
        calls,
    };
    let mut connection = Connection {
        link,
        streams,
        reads: FuturesUnordered::new(),
        others: FuturesUnordered::new(),
        pacer: Pacer::new(Instant::now()),
        pause: None,
        tick,
        idle_until: Instant::now() + FIRST_REQUEST_TIMEOUT,
    };
    link::drive(|cx| connection.round(cx)).await
}

struct Connection<T> {
    link: Link<T>,
    streams: Streams,
    reads: FuturesUnordered<Running>,
    others: FuturesUnordered<Running>,
    pacer: Pacer,
    /// The wait for the next read.
    pause: Option<Pin<Box<Sleep>>>,
    tick: Interval,
    /// When the connection is closed, if it has no call by then.
    idle_until: Instant,
}

/// The streams that have a call. Idle ones are known only to the session.
struct Streams {
    calls: Calls,
    partial: BTreeMap<StreamId, Splitter>,
    /// The bytes in `partial`.
    partial_size: usize,
    reservation: Reservation,
    received: VecDeque<Received>,
    running: BTreeMap<StreamId, AbortHandle>,
}

impl<T: Socket> Connection<T> {
    /// Reads, runs calls and writes. Returns whether there was progress.
    fn round(&mut self, cx: &mut Context<'_>) -> Result<bool, ConnectionError> {
        let mut has_progress = self.read(cx)?;
        for _ in 0..ROUND_CALLS_MAX {
            let Some(received) = self.streams.received.pop_front() else { break };
            self.start(received, cx);
            has_progress = true;
        }
        if self.reads.len() + self.others.len() > FUTURES_MAX {
            return Err(ConnectionError::Ended("too many cancelled calls"));
        }
        has_progress |= self.poll_calls(cx);
        // Each write costs a system call and wakes the peer, so short responses gather while more of them follow.
        let session = &self.link.session;
        if !has_progress || session.backlog() > 0 || session.control_len() >= GATHERED_MAX {
            has_progress |= self.link.write(cx)?;
        }
        self.streams.calls.caller.room.set_full(self.link.session.backlog() >= BACKLOG_MAX);
        while self.tick.poll_tick(cx).is_ready() {
            self.check_deadlines()?;
        }
        Ok(has_progress)
    }

    /// Reads once, if it is time for that. Returns whether bytes have arrived.
    fn read(&mut self, cx: &mut Context<'_>) -> Result<bool, ConnectionError> {
        if self.pause.take_if(|pause| pause.as_mut().poll(cx).is_ready()).is_some() {
            self.link.socket().set_paused(false)?;
        }
        let waiting = self.streams.received.len();
        if self.pause.is_some() || waiting >= RECEIVED_MAX {
            return Ok(false);
        }
        let size = self.link.read(cx, |session, event| self.streams.handle(session, event))?;
        let calls =
            u32::try_from(self.streams.received.len().saturating_sub(waiting)).unwrap_or(u32::MAX);
        // After a full read, more is waiting already.
        if calls > 0
            && let Some(until) = self.pacer.record(Instant::now(), calls)
            && size < link::READ_SIZE
        {
            self.link.socket().set_paused(true)?;
            self.pause = Some(Box::pin(tokio::time::sleep_until(until)));
        }
        Ok(size > 0)
    }

    /// Starts a call. Most reads are complete at once, and then need no place among the running ones.
    fn start(&mut self, Received { id, header, body }: Received, cx: &mut Context<'_>) {
        let mut call = self.streams.calls.start(header, body);
        let is_read = call.kind == Some(Kind::Read);
        if is_read
            && self.link.session.backlog() < BACKLOG_MAX
            && let Poll::Ready(response) = Pin::new(&mut call).poll(cx)
        {
            self.idle_until = self.link.last_received() + IDLE_TIMEOUT;
            return send(&mut self.link.session, id, response);
        }
        let (handle, registration) = AbortHandle::new_pair();
        self.streams.running.insert(id, handle);
        (if is_read { &self.reads } else { &self.others })
            .push(Running { id, call: Abortable::new(call, registration) });
    }

    fn poll_calls(&mut self, cx: &mut Context<'_>) -> bool {
        let session = &mut self.link.session;
        let mut has_progress = false;
        for (calls, backlog_max) in [(&mut self.others, usize::MAX), (&mut self.reads, BACKLOG_MAX)]
        {
            for _ in 0..ROUND_CALLS_MAX {
                if session.backlog() >= backlog_max {
                    break;
                }
                let Poll::Ready(Some(outcome)) = calls.poll_next_unpin(cx) else { break };
                has_progress = true;
                if let Some((id, response)) = outcome {
                    self.streams.running.remove(&id);
                    send(session, id, response);
                }
            }
        }
        if has_progress {
            self.idle_until = Instant::now() + IDLE_TIMEOUT;
        }
        has_progress
    }

    fn check_deadlines(&mut self) -> Result<(), ConnectionError> {
        self.link.check_progress()?;
        if self.link.last_received().elapsed() >= READ_TIMEOUT {
            return Err(ConnectionError::Ended("no data from the peer"));
        }
        let is_idle = self.streams.running.is_empty() && self.link.session.backlog() == 0;
        if is_idle && Instant::now() >= self.idle_until {
            return Err(ConnectionError::Idle);
        }
        Ok(())
    }
}

impl Streams {
    fn handle(&mut self, session: &mut Session, event: Event<'_>) -> Result<(), ConnectionError> {
        match event {
            Event::Closed(id) => self.cancel(id),
            Event::Data(id, data) => {
                if let Err(reason) = self.receive(session, id, data) {
                    tracing::debug!("reset a stream from {}: {reason}", self.calls.caller.address);
                    metrics::counter!("consul.rpc.request_error").increment(1);
                    self.cancel(id);
                    session.reset(id);
                }
            }
        }
        if !self.reservation.resize(self.partial_size) {
            return Err(ConnectionError::TooManyIncompleteBytes);
        }
        Ok(())
    }

    fn take_partial(&mut self, id: StreamId) -> Option<Splitter> {
        self.partial.remove(&id).inspect(|splitter| self.partial_size -= splitter.buffered())
    }

    fn cancel(&mut self, id: StreamId) {
        self.take_partial(id);
        self.received.retain(|it| it.id != id);
        if let Some(call) = self.running.remove(&id) {
            call.abort();
        }
    }

    fn receive(
        &mut self,
        session: &mut Session,
        id: StreamId,
        mut data: &[u8],
    ) -> Result<(), ConnectionError> {
        const EARLY: &str = "a request arrived before the response to the last one";
        let is_received = self.received.iter().any(|it| it.id == id);
        if is_received || self.running.contains_key(&id) || session.has_output(id) {
            return Err(ConnectionError::Ended(EARLY));
        }
        let mut splitter =
            self.take_partial(id).unwrap_or_else(|| Splitter::new(CallHeader::VALUES, REQUEST_MAX));
        let Some(message) = splitter.push(&mut data)? else {
            self.partial_size += splitter.buffered();
            self.partial.insert(id, splitter);
            return Ok(());
        };
        if !data.is_empty() {
            return Err(ConnectionError::Ended(EARLY));
        }
        let (header, body) = CallHeader::split(message)?;
        if session.backlog() >= REFUSING_BACKLOG {
            let error = Error::Busy("the caller does not read its responses".to_owned());
            let response = header.respond(Err(crate::codec::error_text(&error)));
            send(session, id, response);
            return Ok(());
        }
        self.received.push_back(Received { id, header, body });
        Ok(())
    }
}

fn send(session: &mut Session, id: StreamId, Response { header, body }: Response) {
    session.send_message(id, |out| header.encode(out), body);
}
