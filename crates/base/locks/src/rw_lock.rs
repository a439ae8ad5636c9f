//! The lock for many readers or one writer.

use std::fmt;
use std::sync::{self, PoisonError};

use crate::order::{Class, Guard};

/// A [`std::sync::RwLock`] whose order is checked. A waiting writer blocks new readers, so reads count like writes.
pub struct RwLock<T> {
    class: Class,
    inner: sync::RwLock<T>,
}

/// Shared access to the value of a [`RwLock`].
pub type RwLockReadGuard<'a, T> = Guard<sync::RwLockReadGuard<'a, T>>;

/// Exclusive access to the value of a [`RwLock`].
pub type RwLockWriteGuard<'a, T> = Guard<sync::RwLockWriteGuard<'a, T>>;

impl<T> RwLock<T> {
    /// Creates an unlocked lock.
    #[track_caller]
    pub const fn new(value: T) -> Self {
        Self { class: Class::of::<T>(), inner: sync::RwLock::new(value) }
    }

    /// Blocks until this thread may read.
    #[cfg_attr(debug_assertions, track_caller)]
    #[must_use]
    pub fn read(&self) -> RwLockReadGuard<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.read().unwrap_or_else(PoisonError::into_inner), held }
    }

    /// Blocks until this thread may write.
    #[cfg_attr(debug_assertions, track_caller)]
    #[must_use]
    pub fn write(&self) -> RwLockWriteGuard<'_, T> {
        let held = self.class.acquire();
        Guard { inner: self.inner.write().unwrap_or_else(PoisonError::into_inner), held }
    }
}

impl<T: Default> Default for RwLock<T> {
    #[track_caller]
    fn default() -> Self {
        Self::new(T::default())
    }
}

impl<T: fmt::Debug> fmt::Debug for RwLock<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.inner.fmt(f)
    }
}
