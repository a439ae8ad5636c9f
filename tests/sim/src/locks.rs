//! The lock scenario: clients acquire locks and semaphore slots with sessions that they renew or
//! abandon.
//!
//! One more client fails a health check to which some sessions are bound. Faults include wall clock
//! jumps. After the last fault, every lock must become available again. The clients record a
//! [`LockHistory`](crate::history::locks::LockHistory), which
//! [`check_locks`](crate::check::check_locks) verifies.

mod health;
mod holder;
mod lock;
mod scenario;
mod semaphore;

pub use scenario::{LocksReport, run_locks};

use std::time::Duration;

/// The node that owns the sessions.
const NODE: &str = "holder";

/// The health check to which some sessions are bound.
const CHECK: &str = "alive";

/// Number of lock keys. Only sessions with the `release` behaviour lock the first, so it is never
/// deleted.
const LOCKS: u32 = 3;

/// Maximum number of holders of a semaphore.
const LIMIT: usize = 2;

/// Timeout of a client request.
const TIMEOUT: Duration = Duration::from_secs(3);
