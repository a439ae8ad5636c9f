//! The history of a lock run: operations on sessions, locks and semaphores.

use std::time::Duration;

use super::{Moment, SessionNumber};

/// A lock's number.
pub type Lock = u32;

/// A semaphore's number.
pub type Semaphore = u32;

/// The parameters of a session.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionSpec {
    /// The TTL; `None` if the session never expires.
    pub ttl: Option<Duration>,
    /// The lock-delay: how long its locks cannot be acquired after it is invalidated.
    pub delay: Duration,
    /// Whether the session is bound to the health check that the scenario fails.
    pub bound: bool,
}

/// The kind of a session's event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum EventKind {
    /// The session was created.
    Created(SessionSpec),
    /// A renewal was acknowledged.
    Renewed,
    /// The session was found not to exist.
    Gone,
    /// A destroy was sent, whatever its outcome.
    Ended,
    /// The session acquired a lock.
    Acquired(Lock),
    /// A release was sent. If unanswered, it may take effect at any later time.
    Released(Lock),
    /// A read showed the session as a lock's holder.
    Holds {
        /// The lock.
        lock: Lock,
        /// The key's lock index.
        lock_index: u64,
        /// The key's modify index.
        modify: u64,
    },
    /// The session acquired a semaphore slot.
    Entered(Semaphore),
    /// A release of the slot was sent. If unanswered, it may take effect at any later time.
    Left(Semaphore),
}

impl EventKind {
    /// Returns the lock that the event shows the session to hold.
    pub fn lock(&self) -> Option<Lock> {
        match *self {
            Self::Acquired(lock) | Self::Holds { lock, .. } => Some(lock),
            Self::Created(_)
            | Self::Renewed
            | Self::Gone
            | Self::Ended
            | Self::Released(_)
            | Self::Entered(_)
            | Self::Left(_) => None,
        }
    }

    /// Returns the semaphore in which the session acquired a slot.
    pub fn semaphore(&self) -> Option<Semaphore> {
        match *self {
            Self::Entered(semaphore) => Some(semaphore),
            Self::Created(_)
            | Self::Renewed
            | Self::Gone
            | Self::Ended
            | Self::Acquired(_)
            | Self::Released(_)
            | Self::Holds { .. }
            | Self::Left(_) => None,
        }
    }

    /// Whether the event proves that the session existed. Semaphore events do not: the holder list
    /// outlives sessions.
    pub fn proves_session_alive(&self) -> bool {
        *self == Self::Renewed || self.lock().is_some()
    }
}

/// An event of a session, with its timing.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Event {
    /// The session.
    pub session: SessionNumber,
    /// The request and its result.
    pub kind: EventKind,
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived; [`Moment::MAX`] without one.
    pub returned: Moment,
}

/// A read that found a lock free.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FreeRead {
    /// The lock.
    pub lock: Lock,
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived.
    pub returned: Moment,
}

/// A request that set the sessions' health check to critical or deregistered it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct CheckFailure {
    /// When the request was sent.
    pub called: Moment,
    /// When the response arrived; [`Moment::MAX`] without one.
    pub returned: Moment,
}

/// Everything that the clients observed in a lock run.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct LockHistory {
    /// The sessions' events.
    pub events: Vec<Event>,
    /// Locks that were seen free.
    pub free_reads: Vec<FreeRead>,
    /// Health check failures, which invalidate bound sessions.
    pub check_failures: Vec<CheckFailure>,
    /// Maximum number of holders of each semaphore.
    pub limit: usize,
    /// Locks whose key is never deleted, and is written only by acquire and release.
    pub never_deleted: Vec<Lock>,
}
