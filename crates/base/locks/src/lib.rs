//! Locks and watch channels that threads share.
//!
//! They are those of the standard library and of tokio, with two differences:
//!
//! - A debug build panics when a thread takes a lock that it holds already, or takes two locks in the opposite order of an
//!   earlier acquisition. One pass through the code therefore finds a deadlock that would otherwise need a race.
//! - A panic doesn't poison them, since a panic in one request must not fail all later ones.
//!
//! The order is checked by class, as Linux's lockdep does: all locks that one expression or one `derive(Default)` creates
//! for one type of value count as one lock. The crate `tracing-mutex` checks instances, and so misses an inversion between
//! locks that live for one request or connection. It also has no watch channel. A release build has no checks.

#![expect(clippy::disallowed_types, reason = "this crate wraps them")]

mod mutex;
mod order;
mod rw_lock;
#[cfg(test)]
mod tests;
pub mod watch;

pub use mutex::{Condvar, Mutex, MutexGuard};
pub use order::Guard;
pub use rw_lock::{RwLock, RwLockReadGuard, RwLockWriteGuard};
