//! The mutex and its condition variable.

use std::fmt;
use std::sync::{self, PoisonError, TryLockError, WaitTimeoutResult};
use std::time::Duration;

use crate::order::{Class, Guard};

/// A [`std::sync::Mutex`] whose order is checked.
pub struct Mutex<T> {
    class: Class,
    inner: sync::Mutex<T>,
}

/// Exclusive access to the value of a [`Mutex`].
pub type MutexGuard<'a, T> = Guard<sync::MutexGuard<'a, T>>;

impl<T> Mutex<T> {
    /// Creates an unlocked mutex.
    #[track_caller]
    pub const fn new(value: T) -> Self {
        Self { class: Class::of::<T>(), inner: sync::Mutex::new(value) }
    }

    /// Blocks until this thread has the lock.
    #[cfg_attr(debug_assertions, track_caller)]
    #[must_use]
    pub fn lock(&self) -> MutexGuard<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.lock().unwrap_or_else(PoisonError::into_inner), held }
    }

    /// Takes the lock if it is free. This never waits, so it is allowed in any order.
    #[cfg_attr(debug_assertions, track_caller)]
    pub fn try_lock(&self) -> Option<MutexGuard<'_, T>> {
        let inner = match self.inner.try_lock() {
            Ok(inner) => inner,
            Err(TryLockError::Poisoned(poisoned)) => poisoned.into_inner(),
            Err(TryLockError::WouldBlock) => return None,
        };
        Some(Guard { inner, held: self.class.acquired_without_waiting() })
    }

    /// Returns the value without locking.
    pub fn get_mut(&mut self) -> &mut T {
        self.inner.get_mut().unwrap_or_else(PoisonError::into_inner)
    }

    /// Consumes the mutex and returns its value.
    pub fn into_inner(self) -> T {
        self.inner.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<T: Default> Default for Mutex<T> {
    #[track_caller]
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for Mutex<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}

/// A [`std::sync::Condvar`] for a [`Mutex`].
#[derive(Debug, Default)]
pub struct Condvar(sync::Condvar);

impl Condvar {
    /// Creates a condition variable.
    pub const fn new() -> Self {
        Self(sync::Condvar::new())
    }

    /// Wakes one waiting thread.
    pub fn notify_one(&self) {
        self.0.notify_one();
    }

    /// Wakes all waiting threads.
    pub fn notify_all(&self) {
        self.0.notify_all();
    }

    /// Releases the lock until a notification. It may also return without one.
    pub fn wait<'a, T>(&self, guard: MutexGuard<'a, T>) -> MutexGuard<'a, T> {
        let inner = self.0.wait(guard.inner).unwrap_or_else(PoisonError::into_inner);
        Guard { inner, held: guard.held }
    }

    /// Waits for notifications as long as `condition` holds.
    pub fn wait_while<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        condition: impl FnMut(&mut T) -> bool,
    ) -> MutexGuard<'a, T> {
        let waited = self.0.wait_while(guard.inner, condition);
        Guard { inner: waited.unwrap_or_else(PoisonError::into_inner), held: guard.held }
    }

    /// Like [`wait`](Self::wait), for at most `timeout`.
    pub fn wait_timeout<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
    ) -> (MutexGuard<'a, T>, WaitTimeoutResult) {
        let waited = self.0.wait_timeout(guard.inner, timeout);
        let (inner, result) = waited.unwrap_or_else(PoisonError::into_inner);
        (Guard { inner, held: guard.held }, result)
    }

    /// Like [`wait_while`](Self::wait_while), for at most `timeout`.
    pub fn wait_timeout_while<'a, T>(
        &self,
        guard: MutexGuard<'a, T>,
        timeout: Duration,
        condition: impl FnMut(&mut T) -> bool,
    ) -> (MutexGuard<'a, T>, WaitTimeoutResult) {
        let waited = self.0.wait_timeout_while(guard.inner, timeout, condition);
        let (inner, result) = waited.unwrap_or_else(PoisonError::into_inner);
        (Guard { inner, held: guard.held }, result)
    }
}
