//! The part of TCP that a program can notice.
//!
//! Bytes arrive in order and once. A lost segment is sent again after a time that doubles, and holds up those behind it.
//! The kernel acknowledges bytes while the process is paused, and sends what is left after the process has ended.
//! A machine without power is silent; after its next start it rejects the connections from before.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io;
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use bytes::{Buf as _, Bytes};
use consensus::sim::Trace;
use tokio::io::ReadBuf;
use tokio::time::Instant;

use super::links::{Fate, Links};

/// The bytes that a sender and a receiver buffer together.
const BUFFER_BYTES: usize = 256 << 10;

/// The size of a segment on a thin link, and how many of them a connection has on their way.
const THIN_SEGMENT_BYTES: usize = 2 << 10;
const THIN_WINDOW: usize = 4;

/// Linux's bounds of the time after which a segment is sent again (`TCP_RTO_MIN` and `TCP_RTO_MAX` in `net/tcp.h`).
const RETRY_MIN: Duration = Duration::from_millis(200);
const RETRY_MAX: Duration = Duration::from_secs(120);

/// The number of a connection, and its side: 0 has dialled, and 1 has accepted.
pub(super) type EndId = (u64, usize);

/// All connections.
pub(super) struct Tcp {
    pub(super) links: Links,
    trace: Trace,
    /// The slots that have power.
    pub(super) powered: BTreeSet<usize>,
    /// The slots whose process neither reads nor writes, with the start of the pause.
    pub(super) paused: BTreeMap<usize, Instant>,
    connections: BTreeMap<u64, Connection>,
    opened: u64,
    /// When the first segment in the flight of each end is due.
    timers: BTreeSet<(Instant, EndId)>,
    /// Wakes the task that calls [`Tcp::deliver_due`].
    pub(super) waker: Option<Waker>,
}

struct Connection {
    ends: [End; 2],
    /// The slot whose address was dialled.
    dialled: usize,
    /// Whether a firewall on the way drops its packets, for ever.
    is_forgotten: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Open,
    /// The process has closed it, and the kernel sends the rest.
    Closed,
    /// The kernel knows it no more.
    Gone,
}

enum Segment {
    /// Without bytes, it only asks for an acknowledgement that was lost.
    Data(Bytes),
    End,
}

struct End {
    slot: usize,
    state: State,
    unsent: VecDeque<Segment>,
    /// The segments without an acknowledgement, each with the time of its next arrival.
    flight: VecDeque<(Instant, Segment)>,
    retry: Duration,
    /// The bytes that were written here, and not yet read at the other end.
    unread: usize,
    received: VecDeque<Segment>,
    last_ack: Instant,
    last_data: Instant,
    round_trip: Duration,
    /// The tasks that wait to read and to write.
    wakers: [Option<Waker>; 2],
}

impl End {
    fn new(slot: usize) -> Self {
        let (unsent, flight, received, wakers) = Default::default();
        let now = Instant::now();
        Self {
            slot,
            state: State::Open,
            unsent,
            flight,
            retry: RETRY_MIN,
            unread: 0,
            received,
            last_ack: now,
            last_data: now,
            round_trip: Duration::ZERO,
            wakers,
        }
    }

    fn wake(&mut self) {
        self.wakers.iter_mut().filter_map(Option::take).for_each(Waker::wake);
    }

    fn reset(&mut self) {
        self.state = State::Gone;
        self.unsent.clear();
        self.flight.clear();
        self.wake();
    }

    /// Sends the first segment again later.
    fn back_off(&mut self) {
        if let Some((at, _)) = self.flight.front_mut() {
            *at = Instant::now() + self.retry + self.round_trip;
        }
        self.retry = (self.retry * 2).min(RETRY_MAX);
    }
}

impl Connection {
    /// Returns the end on this side, and the other one.
    fn sides(&mut self, side: usize) -> (&mut End, &mut End) {
        let [first, second] = &mut self.ends;
        if side == 0 { (first, second) } else { (second, first) }
    }
}

fn reset_error() -> io::Error {
    io::ErrorKind::ConnectionReset.into()
}

impl Tcp {
    pub(super) fn new(links: Links, trace: Trace) -> Self {
        let (powered, paused, connections, timers) = Default::default();
        Self { links, trace, powered, paused, connections, opened: 0, timers, waker: None }
    }

    /// Makes a connection between two slots, and returns its number.
    pub(super) fn open(&mut self, from: usize, dialled: usize, to: usize) -> u64 {
        self.opened += 1;
        let ends = [End::new(from), End::new(to)];
        self.connections.insert(self.opened, Connection { ends, dialled, is_forgotten: false });
        self.opened
    }

    pub(super) fn poll_read(
        &mut self,
        (number, side): EndId,
        cx: &Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (own, other) = self.connections.get_mut(&number).ok_or_else(reset_error)?.sides(side);
        if own.state != State::Open {
            return Poll::Ready(Err(reset_error()));
        }
        if own.received.is_empty() || self.paused.contains_key(&own.slot) {
            own.wakers[0] = Some(cx.waker().clone());
            return Poll::Pending;
        }
        while buffer.remaining() > 0
            && let Some(Segment::Data(bytes)) = own.received.front_mut()
        {
            let count = bytes.len().min(buffer.remaining());
            buffer.put_slice(&bytes[..count]);
            bytes.advance(count);
            other.unread -= count;
            if bytes.is_empty() {
                own.received.pop_front();
            }
        }
        other.wakers[1].take().into_iter().for_each(Waker::wake);
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        id @ (number, side): EndId,
        cx: &Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let own = &mut self.connections.get_mut(&number).ok_or_else(reset_error)?.ends[side];
        if own.state != State::Open {
            return Poll::Ready(Err(reset_error()));
        }
        if own.unread == BUFFER_BYTES || self.paused.contains_key(&own.slot) {
            own.wakers[1] = Some(cx.waker().clone());
            return Poll::Pending;
        }
        let count = bytes.len().min(BUFFER_BYTES - own.unread);
        own.unread += count;
        own.unsent.push_back(Segment::Data(Bytes::copy_from_slice(&bytes[..count])));
        self.transmit(id);
        Poll::Ready(Ok(count))
    }

    /// Tells the other end that no more bytes follow.
    pub(super) fn finish(&mut self, id @ (number, side): EndId) {
        if let Some(connection) = self.connections.get_mut(&number)
            && connection.ends[side].state == State::Open
        {
            connection.ends[side].unsent.push_back(Segment::End);
            self.transmit(id);
        }
    }

    /// Closes an end. With `discards`, what it has not delivered is dropped, and the other end gets one notice.
    pub(super) fn close(&mut self, id @ (number, side): EndId, discards: bool) {
        self.finish(id);
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let is_forgotten = connection.is_forgotten;
        let (own, other) = connection.sides(side);
        if own.state == State::Open {
            own.state = State::Closed;
            own.wake();
            if discards {
                own.reset();
                if !is_forgotten && self.links.fate((own.slot, other.slot)) == Fate::Arrives {
                    other.reset();
                }
            }
        }
        if other.state != State::Open {
            self.connections.remove(&number);
        }
    }

    pub(super) fn delivery(&self, (number, side): EndId) -> Option<rpc::Delivery> {
        let own = &self.connections.get(&number)?.ends[side];
        Some(rpc::Delivery {
            is_in_flight: !own.flight.is_empty(),
            since_ack: own.last_ack.elapsed(),
            since_data: own.last_data.elapsed(),
            round_trip: own.round_trip,
        })
    }

    /// Returns the ends at a slot.
    fn ends_at(&self, slot: usize) -> Vec<EndId> {
        let ends = self.connections.iter().flat_map(|(number, it)| {
            (0..2).filter(move |side| it.ends[*side].slot == slot).map(|side| (*number, side))
        });
        ends.collect()
    }

    /// Closes all ends at a slot, whose process has ended.
    pub(super) fn close_all(&mut self, slot: usize) {
        self.ends_at(slot).into_iter().for_each(|id| self.close(id, false));
    }

    pub(super) fn power_off(&mut self, slot: usize) {
        self.powered.remove(&slot);
        self.each_end(|end| end.slot == slot, End::reset);
    }

    /// Lets the process at a slot go on.
    pub(super) fn wake(&mut self, slot: usize) {
        self.each_end(|end| end.slot == slot, End::wake);
    }

    fn each_end(&mut self, is_chosen: impl Fn(&End) -> bool, action: fn(&mut End)) {
        let ends = self.connections.values_mut().flat_map(|it| &mut it.ends);
        ends.filter(|end| is_chosen(end)).for_each(action);
    }

    /// Resets the connections that are refused now, or whose address leads elsewhere.
    pub(super) fn reset_misled(&mut self, refusing: Option<usize>) {
        for Connection { ends, dialled, .. } in self.connections.values_mut() {
            let is_refused = ends.iter().any(|end| Some(end.slot) == refusing);
            if is_refused || self.links.destination(*dialled) != ends[1].slot {
                ends.iter_mut().for_each(End::reset);
            }
        }
    }

    /// Makes the packets of the chosen connections vanish. `is_chosen` gets the slots of both ends.
    pub(super) fn forget(&mut self, mut is_chosen: impl FnMut([usize; 2]) -> bool) {
        for connection in self.connections.values_mut() {
            connection.is_forgotten |= is_chosen(connection.ends.each_ref().map(|end| end.slot));
        }
    }

    /// Puts as many segments on their way as the link takes, and sets the timer of the first.
    fn transmit(&mut self, id @ (number, side): EndId) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let (own, other) = connection.sides(side);
        let link = (own.slot, other.slot);
        let is_thin = self.links.thin.contains_key(&link);
        while !(is_thin && own.flight.len() >= THIN_WINDOW)
            && let Some(mut segment) = own.unsent.pop_front()
        {
            let mut size = 0;
            if let Segment::Data(bytes) = &mut segment {
                if is_thin && bytes.len() > THIN_SEGMENT_BYTES {
                    own.unsent.push_front(Segment::Data(bytes.split_off(THIN_SEGMENT_BYTES)));
                }
                size = bytes.len();
            }
            let arrival = self.links.carry(link, size);
            own.round_trip = (own.round_trip * 3 + (arrival - Instant::now()) * 2) / 4;
            own.flight.push_back((arrival, segment));
        }
        if let Some((at, _)) = own.flight.front()
            && self.timers.insert((*at, id))
            && self.timers.first() == Some(&(*at, id))
        {
            self.waker.take().into_iter().for_each(Waker::wake);
        }
    }

    /// Delivers the segments that are due, and returns when the next one is.
    pub(super) fn deliver_due(&mut self) -> Option<Instant> {
        let now = Instant::now();
        while let Some(&(at, id)) = self.timers.first() {
            if at > now {
                return Some(at);
            }
            self.timers.pop_first();
            self.deliver(id, now);
            self.transmit(id);
        }
        None
    }

    fn deliver(&mut self, (number, side): EndId, now: Instant) {
        let Some(connection) = self.connections.get_mut(&number) else { return };
        let is_forgotten = connection.is_forgotten;
        let (own, other) = connection.sides(side);
        if own.flight.front().is_none_or(|(at, _)| *at > now) {
            return;
        }
        let is_silent = is_forgotten || !self.powered.contains(&other.slot);
        let is_answered = !self.links.cut.contains(&(other.slot, own.slot));
        let is_known = other.state == State::Open || !other.flight.is_empty();
        match if is_silent { Fate::Vanishes } else { self.links.fate((own.slot, other.slot)) } {
            Fate::Arrives if is_known => {}
            Fate::Arrives if is_answered => return own.reset(),
            Fate::Rejected => return own.reset(),
            Fate::Arrives | Fate::Vanishes => return own.back_off(),
        }
        match own.flight.pop_front() {
            Some((_, Segment::Data(bytes))) if !bytes.is_empty() => {
                self.trace.event("segment", &[&number.to_le_bytes(), &bytes]);
                other.last_data = now;
                other.received.push_back(Segment::Data(bytes));
            }
            Some((_, Segment::End)) => other.received.push_back(Segment::End),
            Some((_, Segment::Data(_))) | None => {}
        }
        other.wakers[0].take().into_iter().for_each(Waker::wake);
        if is_answered {
            (own.last_ack, own.retry) = (now, RETRY_MIN);
        } else {
            own.flight.push_front((now, Segment::Data(Bytes::new())));
            own.back_off();
        }
    }
}
