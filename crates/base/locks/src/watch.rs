//! [`tokio::sync::watch`], whose borrows are read locks, and whose sends take the write lock.

use tokio::sync::watch;
pub use tokio::sync::watch::error::{RecvError, SendError};

use crate::order::{Class, Guard};

/// The borrowed value of a channel. It blocks the sender, so copy from it and drop it.
pub type Ref<'a, T> = Guard<watch::Ref<'a, T>>;

/// Creates a channel with its first value.
#[track_caller]
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// The side of a channel that replaces its value.
#[derive(Debug)]
pub struct Sender<T> {
    class: Class,
    inner: watch::Sender<T>,
}

impl<T> Sender<T> {
    /// Creates a channel without receivers.
    #[track_caller]
    pub fn new(value: T) -> Self {
        Self { class: Class::of::<T>(), inner: watch::Sender::new(value) }
    }

    /// Returns a receiver that has seen the present value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { class: self.class, inner: self.inner.subscribe() }
    }

    /// Borrows the present value.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn borrow(&self) -> Ref<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.borrow(), held }
    }

    /// Replaces the value, unless the channel has no receiver.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn send(&self, value: T) -> Result<(), SendError<T>> {
        let _held = self.class.acquire();
        self.inner.send(value)
    }

    /// Replaces the value, and returns the previous one.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn send_replace(&self, value: T) -> T {
        let _held = self.class.acquire();
        self.inner.send_replace(value)
    }

    /// Changes the value in place.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        let _held = self.class.acquire();
        self.inner.send_modify(modify);
    }

    /// Changes the value in place, and wakes the receivers only if `modify` returns true.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) -> bool {
        let _held = self.class.acquire();
        self.inner.send_if_modified(modify)
    }

    /// Returns the number of receivers.
    pub fn receiver_count(&self) -> usize {
        self.inner.receiver_count()
    }

    /// Returns when the channel has no receiver.
    pub async fn closed(&self) {
        self.inner.closed().await;
    }
}

impl<T> Clone for Sender<T> {
    fn clone(&self) -> Self {
        Self { class: self.class, inner: self.inner.clone() }
    }
}

impl<T: Default> Default for Sender<T> {
    #[track_caller]
    fn default() -> Self {
        Self::new(T::default())
    }
}

/// The side of a channel that reads its value and waits for changes.
#[derive(Debug)]
pub struct Receiver<T> {
    class: Class,
    inner: watch::Receiver<T>,
}

impl<T> Receiver<T> {
    /// Borrows the present value.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn borrow(&self) -> Ref<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.borrow(), held }
    }

    /// Borrows the present value, and marks it as seen.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.borrow_and_update(), held }
    }

    /// Returns whether there is an unseen value, or an error if all senders are gone.
    pub fn has_changed(&self) -> Result<bool, RecvError> {
        self.inner.has_changed()
    }

    /// Marks the present value as seen.
    pub fn mark_unchanged(&mut self) {
        self.inner.mark_unchanged();
    }

    /// Returns when there is an unseen value, or with an error when all senders are gone.
    pub fn changed(&mut self) -> impl Future<Output = Result<(), RecvError>> {
        self.inner.changed()
    }

    /// Returns the first value that satisfies `condition`, or an error when all senders are gone.
    pub async fn wait_for(
        &mut self,
        mut condition: impl FnMut(&T) -> bool,
    ) -> Result<Ref<'_, T>, RecvError> {
        let class = self.class;
        let waiting = self.inner.wait_for(move |value| {
            let _held = class.acquire();
            condition(value)
        });
        Ok(Guard { inner: waiting.await?, held: class.acquired_without_waiting() })
    }
}

impl<T> Clone for Receiver<T> {
    fn clone(&self) -> Self {
        Self { class: self.class, inner: self.inner.clone() }
    }
}
