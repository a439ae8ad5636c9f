//! Lets the watchers of a large wake-up get their answers before those that have one ask again.
//!
//! A watcher asks again as soon as it has its answer, and that request costs as much as the answer. Among thousands of
//! watchers, the last one would wait for the answers of all others and for their next requests too.
//!
//! A wake-up is a series of answers to blocking queries for one path. It lasts while answers leave or watchers come back,
//! since a client on this machine needs the same cores to read its answer. Until then, a connection that was answered in it
//! holds its next blocking query for that path. No other request is held.
//!
//! The first watchers of a wake-up are never held. So a small wake-up delays nobody, and in a large one they wait for the next
//! change on behalf of the others: a second answer to one of them ends the wake-up.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use locks::Mutex;
use tokio::sync::{Notify, Semaphore};
use tokio::time::{Instant, timeout_at};

/// The number of watchers at the start of a wake-up that are not held.
const UNHELD_WATCHERS: usize = 64;

/// The silence that ends a wake-up. It outlasts the pauses of a process that shares its core with a few others.
const SILENCE: Duration = Duration::from_millis(25);

/// The longest time that a wake-up lasts, and so the longest that a request is held.
const DURATION_MAX: Duration = Duration::from_millis(500);

/// The number of held requests that are released at a time. The runtime's queue is first in, first out, so any other request
/// waits for all that are released at once.
const RELEASED_AT_ONCE: usize = 16;

/// Identifies the path of a blocking query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct PathHash(u64);

impl PathHash {
    pub(crate) fn of(path: &[u8]) -> Self {
        Self(BuildHasherDefault::<DefaultHasher>::new().hash_one(path))
    }

    fn slot(self) -> u8 {
        self.0.to_le_bytes()[0]
    }
}

/// The latest wake-ups of a server. Paths share 256 slots, so the table is bounded and needs no cleaning.
#[derive(Debug, Default)]
pub(crate) struct WakeUps(Mutex<BTreeMap<u8, Arc<WakeUp>>>);

/// The part of a connection in the wake-up that has answered its last blocking query.
pub(crate) struct Watcher {
    wake_up: Arc<WakeUp>,
    is_held: bool,
}

#[derive(Debug)]
struct WakeUp {
    path: PathHash,
    began: Instant,
    progress: Mutex<Progress>,
    /// Notified when a second change ends it.
    superseded: Notify,
    /// The held requests that have a permit wait for the end. The others queue behind them.
    front: Semaphore,
}

#[derive(Debug)]
struct Progress {
    answers: usize,
    /// When it ends unless more happens; `None` after a second change.
    end: Option<Instant>,
}

impl WakeUps {
    /// Records the answer to a blocking query of a connection, whose last one was answered as `previous`.
    ///
    /// Returns `None` while the wake-up of another path has the slot.
    pub(crate) fn record_answer(
        &self,
        path: PathHash,
        previous: Option<Watcher>,
    ) -> Option<Watcher> {
        if let Some(previous) = previous
            && previous.wake_up.path == path
        {
            previous.wake_up.supersede();
        }
        let (mut slots, now) = (self.0.lock(), Instant::now());
        let wake_up = slots.entry(path.slot()).or_insert_with(|| WakeUp::begin(path, now));
        if wake_up.end_after(now).is_none() {
            *wake_up = WakeUp::begin(path, now);
        }
        if wake_up.path != path {
            return None;
        }
        wake_up.prolong(now);
        let mut progress = wake_up.progress.lock();
        progress.answers += 1;
        Some(Watcher { wake_up: Arc::clone(wake_up), is_held: progress.answers > UNHELD_WATCHERS })
    }
}

impl Watcher {
    /// Records its next blocking query, and returns what that has to wait for.
    pub(crate) fn ask_again(&self, path: PathHash) -> Option<BoxFuture<'static, ()>> {
        if self.wake_up.path != path {
            return None;
        }
        let is_running = self.wake_up.prolong(Instant::now());
        if !is_running || !self.is_held {
            return None;
        }
        Some(Box::pin(Arc::clone(&self.wake_up).until_released()))
    }
}

impl WakeUp {
    fn begin(path: PathHash, now: Instant) -> Arc<Self> {
        Arc::new(Self {
            path,
            began: now,
            progress: Mutex::new(Progress { answers: 0, end: Some(now + SILENCE) }),
            superseded: Notify::new(),
            front: Semaphore::new(RELEASED_AT_ONCE),
        })
    }

    /// Returns its end, unless it is over at `now`.
    fn end_after(&self, now: Instant) -> Option<Instant> {
        self.progress.lock().end.filter(|end| now < *end)
    }

    /// Postpones its end unless it is over, and returns whether it still runs.
    fn prolong(&self, now: Instant) -> bool {
        let mut progress = self.progress.lock();
        let is_running = progress.end.is_some_and(|end| now < end);
        if is_running {
            progress.end = Some((now + SILENCE).min(self.began + DURATION_MAX));
        }
        is_running
    }

    fn supersede(&self) {
        self.progress.lock().end = None;
        self.superseded.notify_waiters();
    }

    async fn until_released(self: Arc<Self>) {
        let _permit = self.front.acquire().await;
        loop {
            // Created before the end is read, so that no notification is lost.
            let superseded = self.superseded.notified();
            let Some(end) = self.end_after(Instant::now()) else { return };
            // Whichever comes first, the end is read again.
            let _ = timeout_at(end, superseded).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn held_requests_are_released_in_portions_and_in_order() {
        let (wake_ups, path) = (WakeUps::default(), PathHash::of(b"/key"));
        let mut held = Vec::new();
        for _ in 0..UNHELD_WATCHERS + 2 * RELEASED_AT_ONCE {
            held.extend(wake_ups.record_answer(path, None).unwrap().ask_again(path));
        }
        let is_released = |request: &mut BoxFuture<'static, ()>| request.now_or_never().is_some();
        assert!(!held.iter_mut().any(is_released));
        tokio::time::sleep(2 * SILENCE).await;
        let (first, second) = held.split_at_mut(RELEASED_AT_ONCE);
        assert!(!second.iter_mut().any(is_released));
        assert!(first.iter_mut().all(is_released));
        assert!(second.iter_mut().all(is_released));
    }

    #[tokio::test(start_paused = true)]
    async fn a_path_gets_its_slot_when_the_wake_up_of_another_is_over() {
        let (wake_ups, one, other) = (WakeUps::default(), PathHash(0x100), PathHash(0x200));
        assert!(wake_ups.record_answer(one, None).is_some());
        assert!(wake_ups.record_answer(other, None).is_none());
        tokio::time::sleep(SILENCE).await;
        assert!(wake_ups.record_answer(other, None).is_some());
    }
}
