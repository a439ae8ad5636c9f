//! The task of a connection to a HashiCorp server, with one stream of yamux for each running call.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use locks::Mutex;
use rpc::CallError;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, Interval, MissedTickBehavior};

use crate::connection_error::ConnectionError;
use crate::framing::{CallHeader, Splitter};
use crate::link::{self, Link};
use crate::yamux::{Event, Session, Side, StreamId};

/// The largest response, as between our own members.
const RESPONSE_MAX: usize = 1 << 30;

/// The number of streams that are kept for later calls. Each costs the server two buffers and a goroutine.
const IDLE_STREAMS_MAX: usize = 32;

/// The number of commands of one round.
const ROUND_COMMANDS_MAX: usize = 64;

/// How often deadlines are checked. A connection with calls that is silent for as long is pinged.
const TICK: Duration = Duration::from_secs(5);

/// The silence after which a connection with calls is closed.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// How long an unused connection is kept.
const IDLE_TIMEOUT: Duration = Duration::from_secs(120);

/// The body of a response, or the text of the server's error.
pub(crate) type Answer = Result<Bytes, String>;

pub(super) enum Command {
    Call(Box<Call>),
    /// The caller of this sequence number has given up.
    Cancel(u64),
}

pub(super) struct Call {
    pub(super) sequence: u64,
    pub(super) method: &'static str,
    pub(super) body: Bytes,
    pub(super) reply: oneshot::Sender<Result<Answer, CallError>>,
}

/// When bytes last arrived on a connection; `None` until it is established.
pub(super) type LastReceived = Arc<Mutex<Option<Instant>>>;

/// Runs the commands until the connection ends, and returns the reason.
pub(super) async fn run(
    io: impl AsyncRead + AsyncWrite + Unpin,
    commands: &mut mpsc::UnboundedReceiver<Command>,
    last_received: LastReceived,
) -> String {
    let now = Instant::now();
    *last_received.lock() = Some(now);
    let mut tick = tokio::time::interval_at(now + TICK, TICK);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut connection = Connection {
        link: Link::new(io, Side::Client),
        calls: Calls::default(),
        last_received,
        tick,
        changed_at: now,
    };
    let reason = link::drive(|cx| connection.round(cx, commands)).await;
    for call in connection.calls.running.into_values() {
        let _ = call.reply.send(Err(CallError::outcome_unknown(&*reason)));
    }
    reason
}

/// Fails the calls that were never started.
pub(super) fn refuse(mut commands: mpsc::UnboundedReceiver<Command>, reason: &str) {
    commands.close();
    while let Ok(command) = commands.try_recv() {
        if let Command::Call(call) = command {
            let _ = call.reply.send(Err(CallError::not_sent(reason)));
        }
    }
}

struct Connection<T> {
    link: Link<T>,
    calls: Calls,
    last_received: LastReceived,
    tick: Interval,
    /// When a call last started while there was no other.
    changed_at: Instant,
}

#[derive(Default)]
struct Calls {
    running: BTreeMap<StreamId, Running>,
    by_sequence: BTreeMap<u64, StreamId>,
    idle: Vec<StreamId>,
}

struct Running {
    sequence: u64,
    response: Splitter,
    reply: oneshot::Sender<Result<Answer, CallError>>,
}

impl<T: AsyncRead + AsyncWrite + Unpin> Connection<T> {
    fn round(
        &mut self,
        cx: &mut Context<'_>,
        commands: &mut mpsc::UnboundedReceiver<Command>,
    ) -> Result<bool, ConnectionError> {
        // First, so that no call is sent on a connection that the server has closed.
        let mut has_progress =
            self.link.read(cx, |session, event| self.calls.handle(session, event))? > 0;
        if has_progress {
            let now = Some(self.link.last_received());
            *self.last_received.lock() = now;
        }
        for _ in 0..ROUND_COMMANDS_MAX {
            let Poll::Ready(command) = commands.poll_recv(cx) else { break };
            has_progress = true;
            match command.ok_or(ConnectionError::Ended("closed by this agent"))? {
                Command::Call(call) => {
                    if self.calls.running.is_empty() {
                        self.changed_at = Instant::now();
                    }
                    self.calls.start(&mut self.link.session, *call);
                }
                Command::Cancel(sequence) => self.calls.cancel(&mut self.link.session, sequence),
            }
        }
        while self.tick.poll_tick(cx).is_ready() {
            self.check_deadlines()?;
        }
        if self.link.session.is_exhausted() && self.calls.running.is_empty() {
            return Err(ConnectionError::Ended("no stream is left"));
        }
        Ok(self.link.write(cx)? || has_progress)
    }

    fn check_deadlines(&mut self) -> Result<(), ConnectionError> {
        self.link.check_progress()?;
        if self.calls.running.is_empty() {
            let is_unused = self.changed_at.elapsed() >= IDLE_TIMEOUT;
            return if is_unused { Err(ConnectionError::Idle) } else { Ok(()) };
        }
        let silence = self.link.last_received().max(self.changed_at).elapsed();
        if silence >= SILENCE_MAX {
            return Err(ConnectionError::Ended("the server did not answer a ping"));
        }
        if silence >= TICK {
            self.link.session.ping();
        }
        Ok(())
    }
}

impl Calls {
    fn start(&mut self, session: &mut Session, call: Call) {
        let Call { sequence, method, body, reply } = call;
        let Some(id) = self.idle.pop().or_else(|| session.open()) else {
            let _ = reply.send(Err(CallError::not_sent("too many calls on the connection")));
            return;
        };
        session.send(id, CallHeader::request(method, sequence));
        session.send(id, body);
        let response = Splitter::new(CallHeader::VALUES, RESPONSE_MAX);
        self.running.insert(id, Running { sequence, response, reply });
        self.by_sequence.insert(sequence, id);
    }

    fn cancel(&mut self, session: &mut Session, sequence: u64) {
        if let Some(id) = self.by_sequence.remove(&sequence) {
            self.running.remove(&id);
            session.close(id);
        }
    }

    fn finish(&mut self, id: StreamId, result: Result<Answer, CallError>) {
        if let Some(call) = self.running.remove(&id) {
            self.by_sequence.remove(&call.sequence);
            let _ = call.reply.send(result);
        }
    }

    fn handle(&mut self, session: &mut Session, event: Event<'_>) -> Result<(), ConnectionError> {
        let (id, mut data) = match event {
            Event::Data(id, data) => (id, data),
            Event::Closed(id) => {
                self.idle.retain(|other| *other != id);
                self.finish(id, Err(CallError::outcome_unknown("the server closed the stream")));
                return Ok(());
            }
        };
        let call = self
            .running
            .get_mut(&id)
            .ok_or_else(|| ConnectionError::invalid_response("no call waits for it"))?;
        let Some(message) =
            call.response.push(&mut data).map_err(ConnectionError::invalid_response)?
        else {
            return Ok(());
        };
        let (header, body) =
            CallHeader::split(message).map_err(ConnectionError::invalid_response)?;
        if header.sequence != call.sequence || !data.is_empty() {
            return Err(ConnectionError::invalid_response("it belongs to another call"));
        }
        // After some errors the server closes the stream.
        if header.error.is_empty() && self.idle.len() < IDLE_STREAMS_MAX && !session.has_output(id)
        {
            self.idle.push(id);
        } else {
            session.close(id);
        }
        self.finish(id, Ok(if header.error.is_empty() { Ok(body) } else { Err(header.error) }));
        Ok(())
    }
}
