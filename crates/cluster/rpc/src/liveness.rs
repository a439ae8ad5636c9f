//! Tells a dead connection from a slow one, by what arrives on it.
//!
//! No call has a say in this: callers give up long before a verdict, and a blocking query is silent for minutes.
//! The operating system acknowledges bytes even if the peer's process has no CPU time or reads a long message, in any release.
//! So a connection without acknowledgements is given up after seconds, and one that only lacks responses much later.

use std::time::Duration;

use tokio::time::Instant;

/// The silence after which a connection that is in use is pinged.
pub(crate) const PING_AFTER: Duration = Duration::from_secs(2);

/// How long sent bytes may get no reaction at all. TCP sends them four times meanwhile.
const REACTION_TIMEOUT: Duration = Duration::from_millis(1500);

/// The number of round trips that are added to it, for a distant peer or a link with a long queue.
const ROUND_TRIPS: u32 = 3;

/// How long a process may be silent while its machine acknowledges everything, and how long a write waits on a dead connection.
pub(crate) const SILENCE_MAX: Duration = Duration::from_secs(15);

/// How early a timer on [the grid](scheduler::grid) may expire.
const GRID_SLACK: Duration = Duration::from_millis(256);

/// The error of the kernel's times, which it counts in ticks of up to 10 ms.
const TICK_SLACK: Duration = Duration::from_millis(20);

/// A check that is later than this shows that this process was stalled itself.
const LATENESS_MAX: Duration = Duration::from_millis(500);

/// A stream that knows what became of the bytes that it has accepted.
pub trait Tracked {
    /// Returns `None` if the system doesn't tell.
    fn delivery(&mut self) -> Option<Delivery>;

    /// Makes the stream drop its undelivered bytes when it is closed. Otherwise a write that has failed could arrive minutes later.
    fn discard_undelivered(&mut self);
}

impl<T: Tracked + ?Sized> Tracked for Box<T> {
    fn delivery(&mut self) -> Option<Delivery> {
        (**self).delivery()
    }

    fn discard_undelivered(&mut self) {
        (**self).discard_undelivered();
    }
}

/// What the operating system knows about a connection.
#[derive(Debug, Clone, Copy)]
pub struct Delivery {
    /// Whether sent bytes wait for their acknowledgement.
    pub is_in_flight: bool,
    /// The time since the last acknowledgement.
    pub since_ack: Duration,
    /// The time since the last data. TLS passes nothing on before a record is complete.
    pub since_data: Duration,
    /// The usual round trip, with its variation.
    pub round_trip: Duration,
}

/// What to do about a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum LivenessAction {
    /// Check it again after this time.
    Wait(Duration),
    /// Send a ping, and check it again after this time.
    Ping(Duration),
    /// Give it up; it has been silent for so long.
    Dead(Duration),
}

/// The signs of life of one connection.
#[derive(Debug)]
pub(crate) struct Liveness {
    /// When bytes last moved, or the connection came into use.
    silent_since: Instant,
    /// When the first bytes were sent to which nothing has reacted.
    asked: Option<Instant>,
    /// When the last ping was sent, if nothing was received since.
    pinged: Option<Instant>,
    /// Whether this silence was extended once for a stall of this process.
    is_excused: bool,
}

impl Liveness {
    /// Creates the state of a connection that has just received bytes, or has come into use.
    pub(crate) fn new(now: Instant) -> Self {
        Self { silent_since: now, asked: None, pinged: None, is_excused: false }
    }

    pub(crate) fn note_sent(&mut self) {
        self.asked.get_or_insert_with(Instant::now);
    }

    /// Whether nothing was received after the last bytes that were sent.
    pub(crate) fn is_unanswered(&self) -> bool {
        self.asked.is_some()
    }

    pub(crate) fn silence(&self, now: Instant) -> Duration {
        now.duration_since(self.silent_since)
    }

    /// Judges a connection that is in use. The check was `due` at that time.
    pub(crate) fn check(
        &mut self,
        now: Instant,
        due: Instant,
        delivery: impl FnOnce() -> Option<Delivery>,
    ) -> LivenessAction {
        let silence = self.silence(now);
        if self.pinged.is_none() && silence + GRID_SLACK < PING_AFTER {
            return LivenessAction::Wait(PING_AFTER.saturating_sub(silence));
        }
        if now > due + LATENESS_MAX && !std::mem::replace(&mut self.is_excused, true) {
            // The response may wait in the socket, or the whole machine was suspended.
            self.silent_since = now;
            return self.ping(now);
        }
        let delivery = delivery();
        // Only a ping must be answered; any bytes must be acknowledged.
        let Some(asked) = (if delivery.is_some() { self.asked } else { self.pinged }) else {
            return self.ping(now);
        };
        let (waited, mut timeout) = (now.duration_since(asked), REACTION_TIMEOUT);
        if let Some(Delivery { is_in_flight, since_ack, since_data, round_trip }) = delivery {
            if !is_in_flight || since_ack.min(since_data) <= waited + TICK_SLACK {
                if is_in_flight || since_data < REACTION_TIMEOUT {
                    self.silent_since = now;
                } else if silence >= SILENCE_MAX {
                    return LivenessAction::Dead(silence);
                }
                return self.ping(now);
            }
            timeout = (timeout + round_trip * ROUND_TRIPS).min(SILENCE_MAX);
        }
        match timeout.saturating_sub(waited) {
            Duration::ZERO => LivenessAction::Dead(silence),
            rest => LivenessAction::Wait(rest),
        }
    }

    fn ping(&mut self, now: Instant) -> LivenessAction {
        (self.asked, self.pinged) = (Some(now), Some(now));
        LivenessAction::Ping(REACTION_TIMEOUT)
    }
}
