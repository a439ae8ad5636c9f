//! yamux, the multiplexer of HashiCorp's RPC connections, without I/O.
//!
//! The `yamux` crate buffers up to a window of 256 KiB for each stream, outside of the listener's limits.
//! Here received data is passed on at once, and a stream without output is a few counters.

mod header;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use bytes::{Buf as _, Bytes};

use self::header::{ACK, FIN, HEADER_SIZE, Header, Kind, RST, SYN};

/// The identifier of a stream. Those of the client are odd.
pub type StreamId = u32;

/// The initial window of each direction of a stream.
const WINDOW: u32 = 256 << 10;

/// The largest data frame that is sent, so that streams take turns.
const FRAME_MAX: usize = 32 << 10;

/// The number of streams that may wait for their acknowledgement. HashiCorp's servers reset those beyond 256.
const OPENING_MAX: usize = 128;

/// The number of streams of a session: twice the calls that our own agents make on one connection.
const STREAMS_MAX: usize = 32_768;

/// The end of the connection that a session is. Only clients open streams.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Side {
    /// It has connected.
    Client,
    /// It has accepted.
    Server,
}

/// What the peer has done.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Event<'a> {
    /// It has sent these bytes. The first ones announce a new stream.
    Data(StreamId, &'a [u8]),
    /// It has closed or reset the stream, whose output is discarded.
    Closed(StreamId),
}

/// A violation of the protocol, which ends the session.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum ProtocolError {
    /// A header has another version than 0.
    #[error("unknown yamux version {0}")]
    Version(u8),
    /// A header has an unknown type.
    #[error("unknown yamux frame type {0}")]
    Kind(u8),
    /// A stream that is open was opened again.
    #[error("yamux stream {0} is already open")]
    Duplicate(StreamId),
    /// A frame is larger than the window of its stream.
    #[error("yamux stream {0} exceeds its window")]
    Window(StreamId),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// The peer doesn't know of it yet.
    Unannounced,
    /// It waits for the acknowledgement.
    Opening,
    Open,
}

#[derive(Debug)]
struct Stream {
    state: State,
    /// Whether this side has closed it. Its data is discarded until the peer closes it too.
    is_closed: bool,
    /// Whether it is in [`Session::writable`].
    is_scheduled: bool,
    send_window: u32,
    /// The received bytes that were not returned to the peer's window yet.
    consumed: u32,
    output: VecDeque<Bytes>,
}

impl Stream {
    fn new(state: State) -> Self {
        Self {
            state,
            is_closed: false,
            is_scheduled: false,
            send_window: WINDOW,
            consumed: 0,
            output: VecDeque::new(),
        }
    }
}

/// The streams of one connection.
#[derive(Debug)]
pub struct Session {
    side: Side,
    streams: BTreeMap<StreamId, Stream>,
    /// The identifier of the next stream; `None` after the peer's "go away", or when none is left.
    next_id: Option<StreamId>,
    unannounced: VecDeque<StreamId>,
    opening: usize,
    /// The streams that have output and a window, in the order of their turns.
    writable: VecDeque<StreamId>,
    /// The number of streams that have output.
    backlog: usize,
    /// Encoded frames without data, or with a short message. They go first.
    control: Vec<u8>,
    control_has_data: bool,
    /// The size of the last such frames with a message, from which the next buffer gets its capacity.
    last_control_len: usize,
    /// The received part of the next header.
    header: [u8; HEADER_SIZE],
    header_len: usize,
    /// The frame that is being received. Its length is that of the missing data.
    frame: Option<Header>,
}

impl Session {
    /// Creates a session without streams.
    pub fn new(side: Side) -> Self {
        Self {
            side,
            streams: BTreeMap::new(),
            next_id: (side == Side::Client).then_some(1),
            unannounced: VecDeque::new(),
            opening: 0,
            writable: VecDeque::new(),
            backlog: 0,
            control: Vec::new(),
            control_has_data: false,
            last_control_len: 0,
            header: [0; HEADER_SIZE],
            header_len: 0,
            frame: None,
        }
    }

    /// Takes bytes from the front of `input` up to the next event; `None` when all are taken.
    ///
    /// # Errors
    /// If the peer violates the protocol.
    pub fn receive<'a>(
        &mut self,
        input: &mut &'a [u8],
    ) -> Result<Option<Event<'a>>, ProtocolError> {
        loop {
            let event = match self.frame.take() {
                Some(frame) if frame.length == 0 => self.end_frame(frame),
                frame if input.is_empty() => {
                    self.frame = frame;
                    return Ok(None);
                }
                Some(frame) => self.take_data(frame, input),
                None => {
                    self.take_header(input)?;
                    None
                }
            };
            if event.is_some() {
                return Ok(event);
            }
        }
    }

    fn take_header(&mut self, input: &mut &[u8]) -> Result<(), ProtocolError> {
        let count = input.len().min(HEADER_SIZE - self.header_len);
        input.copy_to_slice(&mut self.header[self.header_len..][..count]);
        self.header_len = (self.header_len + count) % HEADER_SIZE;
        if self.header_len > 0 {
            return Ok(());
        }
        let header = Header::decode(self.header)?;
        match header.kind {
            Kind::Ping if header.has(SYN) => self.push_control(Kind::Ping, ACK, 0, header.length),
            Kind::Ping => {}
            Kind::GoAway => self.next_id = None,
            Kind::Data | Kind::WindowUpdate => self.begin_frame(header)?,
        }
        Ok(())
    }

    fn begin_frame(&mut self, header: Header) -> Result<(), ProtocolError> {
        let id = header.stream;
        if header.has(SYN) {
            self.accept(id)?;
        }
        let length = if header.kind == Kind::Data { header.length } else { 0 };
        self.frame = Some(Header { length, ..header });
        let stream = self.streams.get_mut(&id);
        if length > WINDOW - stream.as_ref().map_or(0, |stream| stream.consumed) {
            return Err(ProtocolError::Window(id));
        }
        let Some(stream) = stream else { return Ok(()) };
        if header.has(ACK) && stream.state == State::Opening {
            stream.state = State::Open;
            self.opening -= 1;
        }
        if header.kind == Kind::WindowUpdate {
            stream.send_window = stream.send_window.saturating_add(header.length);
            self.schedule(id);
        }
        Ok(())
    }

    fn accept(&mut self, id: StreamId) -> Result<(), ProtocolError> {
        if self.streams.contains_key(&id) {
            return Err(ProtocolError::Duplicate(id));
        }
        let is_admitted = self.side == Side::Server && self.streams.len() < STREAMS_MAX;
        if is_admitted {
            self.streams.insert(id, Stream::new(State::Open));
        }
        self.push_control(Kind::WindowUpdate, if is_admitted { ACK } else { RST }, id, 0);
        Ok(())
    }

    fn take_data<'a>(&mut self, frame: Header, input: &mut &'a [u8]) -> Option<Event<'a>> {
        let count = frame.length.min(u32::try_from(input.len()).unwrap_or(u32::MAX));
        let (data, rest) = input.split_at(count as usize);
        *input = rest;
        self.frame = Some(Header { length: frame.length - count, ..frame });
        let stream = self.streams.get_mut(&frame.stream)?;
        let event = (!stream.is_closed).then_some(Event::Data(frame.stream, data));
        stream.consumed += count;
        if stream.consumed >= WINDOW / 2 {
            let consumed = std::mem::take(&mut stream.consumed);
            self.push_control(Kind::WindowUpdate, 0, frame.stream, consumed);
        }
        event
    }

    fn end_frame(&mut self, frame: Header) -> Option<Event<'static>> {
        if !frame.has(FIN | RST) || self.remove(frame.stream)?.is_closed {
            return None;
        }
        if !frame.has(RST) {
            self.push_control(Kind::WindowUpdate, FIN, frame.stream, 0);
        }
        Some(Event::Closed(frame.stream))
    }

    fn remove(&mut self, id: StreamId) -> Option<Stream> {
        let stream = self.streams.remove(&id)?;
        self.backlog -= usize::from(!stream.output.is_empty());
        self.opening -= usize::from(stream.state == State::Opening);
        if stream.is_scheduled {
            self.writable.retain(|other| *other != id);
        }
        Some(stream)
    }

    fn push_control(&mut self, kind: Kind, flags: u16, stream: StreamId, length: u32) {
        self.control.extend(Header { kind, flags, stream, length }.encode());
    }

    fn schedule(&mut self, id: StreamId) {
        if let Some(stream) = self.streams.get_mut(&id)
            && !stream.is_scheduled
            && stream.state != State::Unannounced
            && stream.send_window > 0
            && !stream.output.is_empty()
        {
            stream.is_scheduled = true;
            self.writable.push_back(id);
        }
    }

    /// Returns whether this session will never open another stream.
    pub fn is_exhausted(&self) -> bool {
        self.next_id.is_none()
    }

    /// Opens a stream; `None` if there are too many, or the session [is exhausted](Self::is_exhausted).
    pub fn open(&mut self) -> Option<StreamId> {
        let id = self.next_id.filter(|_| self.streams.len() < STREAMS_MAX)?;
        self.next_id = id.checked_add(2);
        self.streams.insert(id, Stream::new(State::Unannounced));
        self.unannounced.push_back(id);
        Some(id)
    }

    /// Queues data, unless the stream is closed.
    pub fn send(&mut self, id: StreamId, data: Bytes) {
        if let Some(stream) = self.streams.get_mut(&id).filter(|it| !it.is_closed)
            && !data.is_empty()
        {
            self.backlog += usize::from(stream.output.is_empty());
            stream.output.push_back(data);
            self.schedule(id);
        }
    }

    /// Queues a message whose start `head` appends. While little waits, a short one becomes a frame at once, which spares
    /// the stream's queue.
    pub fn send_message(&mut self, id: StreamId, head: impl FnOnce(&mut Vec<u8>), body: Vec<u8>) {
        let frame = self.control.len();
        if frame == 0 {
            self.control.reserve(self.last_control_len);
        }
        self.control.extend([0; HEADER_SIZE]);
        head(&mut self.control);
        let size = self.control.len() - frame - HEADER_SIZE + body.len();
        if frame + size <= FRAME_MAX
            && let Ok(length) = u32::try_from(size)
            && let Some(stream) = self.streams.get_mut(&id)
            && (stream.state, stream.is_closed) == (State::Open, false)
            && stream.output.is_empty()
            && length <= stream.send_window
        {
            stream.send_window -= length;
            let header = Header { kind: Kind::Data, flags: 0, stream: id, length };
            self.control[frame..][..HEADER_SIZE].copy_from_slice(&header.encode());
            self.control.extend_from_slice(&body);
            self.control_has_data = true;
        } else {
            let head = self.control.split_off(frame + HEADER_SIZE);
            self.control.truncate(frame);
            self.send(id, head.into());
            self.send(id, body.into());
        }
    }

    /// Closes a stream, and discards its output. No event of it follows.
    pub fn close(&mut self, id: StreamId) {
        match self.streams.get_mut(&id) {
            Some(stream) if stream.state == State::Unannounced || !stream.output.is_empty() => {
                self.reset(id);
            }
            // HashiCorp's servers log a reset as an error.
            Some(stream) if !stream.is_closed => {
                stream.is_closed = true;
                self.push_control(Kind::WindowUpdate, FIN, id, 0);
            }
            Some(_) | None => {}
        }
    }

    /// Resets a stream. No event of it follows.
    pub fn reset(&mut self, id: StreamId) {
        if self.remove(id).is_some_and(|stream| stream.state != State::Unannounced) {
            self.push_control(Kind::WindowUpdate, RST, id, 0);
        }
    }

    /// Asks the peer for a sign of life.
    pub fn ping(&mut self) {
        self.push_control(Kind::Ping, SYN, 0, 0);
    }

    /// Returns whether the stream has data that was not sent yet.
    pub fn has_output(&self, id: StreamId) -> bool {
        self.streams.get(&id).is_some_and(|stream| !stream.output.is_empty())
    }

    /// Returns the number of streams that have output.
    pub fn backlog(&self) -> usize {
        self.backlog
    }

    /// Returns the size of the frames that are encoded already. Most of them answer frames of the peer.
    pub fn control_len(&self) -> usize {
        self.control.len()
    }

    /// Returns the next frames, about `size` bytes of them, and whether they include data.
    pub fn next_batch(&mut self, size: usize) -> (Vec<u8>, bool) {
        while self.opening < OPENING_MAX
            && let Some(id) = self.unannounced.pop_front()
        {
            if let Some(stream) = self.streams.get_mut(&id) {
                stream.state = State::Opening;
                self.opening += 1;
                self.push_control(Kind::WindowUpdate, SYN, id, 0);
                self.schedule(id);
            }
        }
        let mut batch = std::mem::take(&mut self.control);
        let control_len = batch.len();
        if self.control_has_data {
            self.last_control_len = control_len.min(FRAME_MAX);
        }
        while batch.len() < control_len + size
            && let Some(id) = self.writable.pop_front()
        {
            self.push_data(id, &mut batch);
        }
        let has_data = std::mem::take(&mut self.control_has_data) || batch.len() > control_len;
        (batch, has_data)
    }

    fn push_data(&mut self, id: StreamId, batch: &mut Vec<u8>) {
        let Some(stream) = self.streams.get_mut(&id) else { return };
        let queued: usize = stream.output.iter().map(Bytes::len).sum();
        let mut missing = queued.min(FRAME_MAX).min(stream.send_window as usize);
        let length = u32::try_from(missing).expect("a frame is short");
        stream.send_window -= length;
        stream.is_scheduled = false;
        batch.reserve(HEADER_SIZE + missing);
        batch.extend(Header { kind: Kind::Data, flags: 0, stream: id, length }.encode());
        while missing > 0
            && let Some(front) = stream.output.front_mut()
        {
            let count = missing.min(front.len());
            batch.extend_from_slice(&front[..count]);
            front.advance(count);
            missing -= count;
            if front.is_empty() {
                stream.output.pop_front();
            }
        }
        if stream.output.is_empty() {
            stream.output = VecDeque::new();
            self.backlog -= 1;
        }
        self.schedule(id);
    }
}
