//! What a leader has learned about the way to a peer: how much its link carries, and how long its disk takes.
//!
//! Messages to a peer share a connection, and a heartbeat needs no disk. So the response to a heartbeat shows that a batch
//! which was sent before it has crossed the link. That splits the wait for a batch in two:
//!
//! - Until then, a second copy would only queue behind the first. This part decides the size of the next batch, which must
//!   not hold up the heartbeats.
//! - After that, the batch waits for the peer's disk or was lost. This part has a timeout that follows the recent waits, and
//!   doubles when it expires. It leaves the size alone, since a slow disk is best used with large batches.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Weak};
use std::time::Duration;

use locks::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout};

use super::network::CallError;
use super::storage::BATCH_BYTES;
use crate::peer::NodeId;

/// The size of the first batch on a link, which 1 Mbit/s carries in half a second.
const FIRST_BATCH_BYTES: usize = 64 << 10;

/// The size below which batches don't shrink.
const BATCH_BYTES_MIN: usize = 8 << 10;

/// The bytes per second of the thinnest link for which a batch is awaited: 64 kbit/s.
const RATE_MIN: f64 = 8000.0;

/// The longest wait for a peer's disk, be it for entries or for a vote.
pub(crate) const DISK_WAIT_MAX: Duration = Duration::from_secs(120);

/// The timeout as a multiple of the longest recent wait.
const PATIENCE_FACTOR: u32 = 2;

/// The part of the longest wait that still counts after the next batch.
const DECAY: f64 = 0.75;

/// The links to which this server has a connection. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links {
    peers: Arc<Mutex<BTreeMap<NodeId, Weak<Link>>>>,
}

impl Links {
    /// Returns the link to a peer. It is forgotten with its last connection.
    pub(super) fn open(&self, id: NodeId, heartbeat_interval: Duration) -> Arc<Link> {
        let mut peers = self.peers.lock();
        peers.retain(|_, link| link.strong_count() > 0);
        peers.get(&id).and_then(Weak::upgrade).unwrap_or_else(|| {
            let link = Arc::new(Link::new(heartbeat_interval));
            peers.insert(id, Arc::downgrade(&link));
            link
        })
    }

    /// Returns how long a peer takes to store entries; `None` if this server sends it none.
    pub(crate) fn waits(&self, id: NodeId) -> Option<Waits> {
        let link = self.peers.lock().get(&id)?.upgrade()?;
        let state = link.state.lock();
        let current = state.waiting_since.map_or(Duration::ZERO, |since| since.elapsed());
        Some(Waits { current, recent: state.longest_wait })
    }
}

/// How long a peer takes to respond to a batch.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Waits {
    /// The time for which it has owed a response.
    pub(crate) current: Duration,
    /// The longest of the last few waits.
    recent: Duration,
}

impl Waits {
    pub(crate) fn longest(self) -> Duration {
        self.current.max(self.recent)
    }
}

/// The way to one peer.
#[derive(Debug)]
pub(super) struct Link {
    heartbeat_interval: Duration,
    state: Mutex<State>,
    /// Notified at each response to a heartbeat.
    answered: Notify,
}

#[derive(Debug, Default)]
struct State {
    batch_bytes: usize,
    /// When the newest heartbeat with a response was sent.
    last_answered: Option<Instant>,
    /// The shortest round trip of a heartbeat.
    round_trip: Option<Duration>,
    longest_wait: Duration,
    /// When the first batch since the last response was sent.
    waiting_since: Option<Instant>,
}

impl Link {
    fn new(heartbeat_interval: Duration) -> Self {
        let state = State { batch_bytes: FIRST_BATCH_BYTES, ..State::default() };
        Self { heartbeat_interval, state: Mutex::new(state), answered: Notify::new() }
    }

    /// Returns the size of the next batch.
    pub(super) fn batch_bytes(&self) -> usize {
        self.state.lock().batch_bytes
    }

    /// Records the response to a heartbeat that was sent at this time.
    pub(super) fn record_heartbeat(&self, sent: Instant) {
        {
            let (mut state, taken) = (self.state.lock(), sent.elapsed());
            state.last_answered = state.last_answered.max(Some(sent));
            state.round_trip = Some(state.round_trip.map_or(taken, |it| it.min(taken)));
        }
        self.answered.notify_waiters();
    }

    /// Waits for the response to a batch of this size, for at least `timeout_min`.
    pub(super) async fn carry<T>(
        &self,
        bytes: usize,
        timeout_min: Duration,
        call: impl Future<Output = Result<T, CallError>>,
    ) -> Result<T, CallError> {
        let began = Instant::now();
        let patience = {
            let mut state = self.state.lock();
            state.waiting_since.get_or_insert(began);
            (state.longest_wait * PATIENCE_FACTOR).min(DISK_WAIT_MAX).max(timeout_min)
        };
        let mut call = pin!(call);
        let crossing =
            timeout(patience + Duration::from_secs_f64(bytes as f64 / RATE_MIN), async {
                tokio::select! {
                    biased;
                    answer = &mut call => Some(answer),
                    () = self.answered_after(began) => None,
                }
            });
        let crossing = crossing.await;
        let crossed_in = began.elapsed();
        let answer = match crossing {
            Ok(Some(answer)) => answer,
            Ok(None) => timeout(patience, call).await.unwrap_or_else(|_| {
                self.state.lock().longest_wait = patience;
                Err(CallError::Timeout(patience))
            }),
            // A peer that is silent altogether says nothing about its disk.
            Err(_) => Err(CallError::Timeout(crossed_in)),
        };
        let mut state = self.state.lock();
        if answer.is_ok() {
            let waited = began.elapsed().min(DISK_WAIT_MAX);
            state.longest_wait = state.longest_wait.mul_f64(DECAY).max(waited);
        }
        if is_response(&answer) {
            state.waiting_since = None;
        }
        // Even on an empty link, the next heartbeat may be an interval away.
        let allowed = self.heartbeat_interval * 3 / 2 + state.round_trip.unwrap_or_default();
        state.resize(bytes, allowed.div_duration_f64(crossed_in), answer.is_ok());
        answer
    }

    /// Returns when a heartbeat that was sent after this time has a response.
    async fn answered_after(&self, time: Instant) {
        loop {
            let mut answered = pin!(self.answered.notified());
            answered.as_mut().enable();
            if self.state.lock().last_answered > Some(time) {
                return;
            }
            answered.await;
        }
    }
}

impl State {
    /// Sets the size of batches after one of `bytes`, which could have been `headroom` times as large.
    fn resize(&mut self, bytes: usize, headroom: f64, has_arrived: bool) {
        #[expect(
            clippy::cast_possible_truncation,
            clippy::cast_sign_loss,
            reason = "the product is positive, and needn't be exact"
        )]
        let fitting = (bytes as f64 * headroom.min(2.0)) as usize;
        let fitting = fitting.clamp(BATCH_BYTES_MIN, BATCH_BYTES);
        if headroom >= 1.0 && has_arrived {
            self.batch_bytes = self.batch_bytes.max(fitting);
        } else if headroom < 1.0 && bytes > BATCH_BYTES_MIN {
            // A smaller batch wasn't late because of its size.
            self.batch_bytes = self.batch_bytes.min(fitting);
        }
    }
}

/// Returns whether the peer has responded, if only with a refusal.
pub(super) fn is_response<T>(answer: &Result<T, CallError>) -> bool {
    matches!(answer, Ok(_) | Err(CallError::Refused(_)))
}
