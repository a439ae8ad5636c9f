//! Events of a pool, and their subscribers.

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, Weak};

use bytes::Bytes;
use locks::{Mutex, MutexGuard};
use sha2::{Digest, Sha256};
use tokio::sync::Notify;

use crate::member::Member;

/// Maximum number of queued events per subscriber. Beyond it the oldest are dropped and counted in
/// [`Event::Missed`].
pub const EVENTS_QUEUED_MAX: usize = 2048;

/// Maximum size of a user event's name and payload together, in bytes.
pub const USER_EVENT_SIZE_MAX: usize = 512;

/// An event of the pool.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// A member joined, for the first time or again.
    Joined(Member),
    /// A member changed its tags, versions or address.
    Updated(Member),
    /// A member announced that it will leave.
    Leaving(Member),
    /// A member left, or was forced to leave.
    Left(Member),
    /// A member failed.
    Failed(Member),
    /// A member was removed after it had been failed or left for long.
    Reaped(Member),
    /// A user event was received.
    User(UserEvent),
    /// This many events were dropped because the subscriber was too slow. It should list all
    /// members instead.
    Missed(u64),
}

/// A user event.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UserEvent {
    /// The Lamport time.
    pub ltime: u64,
    /// The name.
    pub name: String,
    /// The payload.
    pub payload: Bytes,
    /// Whether receivers may coalesce it with later events of the same name.
    pub coalesce: bool,
}

/// Identifies a user event by its Lamport time and a hash of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct EventKey {
    pub(crate) ltime: u64,
    pub(crate) hash: u64,
}

/// Returns the key that identifies a user event.
pub(crate) fn event_key(event: &UserEvent) -> EventKey {
    let mut hash = Sha256::new();
    hash.update((event.name.len() as u64).to_be_bytes());
    hash.update(event.name.as_bytes());
    hash.update(&event.payload);
    let digest = hash.finalize();
    let first = digest.first_chunk().expect("SHA-256 has 32 bytes");
    EventKey { ltime: event.ltime, hash: u64::from_be_bytes(*first) }
}

/// Error of [`Gossip::user_event`](crate::Gossip::user_event).
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EventError {
    /// Name and payload exceed [`USER_EVENT_SIZE_MAX`].
    #[error("user event exceeds limit of {USER_EVENT_SIZE_MAX} bytes")]
    TooLarge,
    /// The name has control characters.
    #[error("user event name has control characters")]
    Name,
    /// The member has shut down.
    #[error("gossip has been shut down")]
    Closed,
}

/// A subscription to the events of a pool.
#[derive(Debug)]
pub struct Events {
    queue: Arc<Queue>,
}

impl Events {
    /// Returns the next event, or `None` after the member has shut down and the queue is empty.
    pub async fn next(&mut self) -> Option<Event> {
        loop {
            let mut changed = pin!(self.queue.changed.notified());
            changed.as_mut().enable();
            {
                let mut waiting = self.queue.waiting();
                if let Some(event) = waiting.take() {
                    return Some(event);
                }
                if waiting.is_closed {
                    return None;
                }
            }
            changed.await;
        }
    }

    /// Returns the next queued event, if there is one.
    pub fn try_next(&mut self) -> Option<Event> {
        self.queue.waiting().take()
    }
}

#[derive(Debug, Default)]
struct Queue {
    waiting: Mutex<Waiting>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Waiting {
    events: VecDeque<Event>,
    missed: u64,
    is_closed: bool,
}

impl Queue {
    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}

impl Waiting {
    fn take(&mut self) -> Option<Event> {
        if self.missed > 0 {
            return Some(Event::Missed(std::mem::take(&mut self.missed)));
        }
        self.events.pop_front()
    }
}

/// The subscribers of a pool's events.
#[derive(Debug, Default)]
pub(crate) struct Subscribers {
    queues: Mutex<(Vec<Weak<Queue>>, bool)>,
}

impl Subscribers {
    fn queues(&self) -> MutexGuard<'_, (Vec<Weak<Queue>>, bool)> {
        self.queues.lock()
    }

    pub(crate) fn subscribe(&self) -> Events {
        let queue = Arc::new(Queue::default());
        let mut queues = self.queues();
        queue.waiting().is_closed = queues.1;
        queues.0.push(Arc::downgrade(&queue));
        Events { queue }
    }

    /// Queues an event for each subscriber, and removes subscribers that were dropped.
    pub(crate) fn publish(&self, event: &Event) {
        self.queues().0.retain(|queue| {
            let Some(queue) = queue.upgrade() else {
                return false;
            };
            let mut waiting = queue.waiting();
            if waiting.events.len() >= EVENTS_QUEUED_MAX {
                waiting.events.pop_front();
                waiting.missed += 1;
            }
            waiting.events.push_back(event.clone());
            drop(waiting);
            queue.changed.notify_waiters();
            true
        });
    }

    pub(crate) fn close(&self) {
        let mut queues = self.queues();
        queues.1 = true;
        for queue in queues.0.drain(..).filter_map(|queue| queue.upgrade()) {
            queue.waiting().is_closed = true;
            queue.changed.notify_waiters();
        }
    }
}
