//! Pauses between the steps of background I/O.
//!
//! A sync of the log waits for everything that is queued at the device. Background work therefore goes in small steps, and
//! leaves the device free most of the time.

use std::thread;
use std::time::{Duration, Instant};

/// Bytes that are written and synced in one step.
pub(crate) const WRITE_STEP_BYTES: usize = 256 << 10;

/// The length of a pause, as a multiple of the step before it.
const PAUSE_FACTOR: u32 = 3;

/// The longest pause, so that a stall of the disk is not multiplied.
const PAUSE_MAX: Duration = Duration::from_millis(10);

/// Runs a step, and then blocks the thread for a pause.
#[expect(
    clippy::disallowed_methods,
    reason = "runs on threads of real disks, never in the simulation"
)]
pub(crate) fn paced<T>(step: impl FnOnce() -> T) -> T {
    let began = Instant::now();
    let result = step();
    thread::sleep((began.elapsed() * PAUSE_FACTOR).min(PAUSE_MAX));
    result
}
