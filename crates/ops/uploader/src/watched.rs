//! A value that several loops share.

use locks::Mutex;
use tokio::sync::Notify;

/// Every change wakes those that wait. Tokio's `watch` wakes them in a random order, which a simulation couldn't repeat.
#[derive(Debug, Default)]
pub(super) struct Watched<S> {
    state: Mutex<S>,
    changed: Notify,
}

impl<S> Watched<S> {
    pub(super) fn new(state: S) -> Self {
        Self { state: Mutex::new(state), changed: Notify::new() }
    }

    pub(super) fn get<T>(&self, read: impl FnOnce(&S) -> T) -> T {
        read(&self.state.lock())
    }

    pub(super) fn update<T>(&self, change: impl FnOnce(&mut S) -> T) -> T {
        let result = change(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until `take` returns a value. What it changes wakes no other.
    pub(super) async fn until<T>(&self, mut take: impl FnMut(&mut S) -> Option<T>) -> T {
        loop {
            let changed = self.changed.notified();
            if let Some(taken) = take(&mut self.state.lock()) {
                return taken;
            }
            changed.await;
        }
    }
}
