//! Polling for a condition with a timeout.

use std::fmt;
use std::time::{Duration, Instant};

use anyhow::{Result, bail};

/// The default timeout, generous enough for a machine that is busy with other tests.
pub const TIMEOUT: Duration = Duration::from_secs(60);

/// Other processes do not notify us of changes. The pause is a fiftieth of the time waited, within these bounds, so that a
/// measured time is accurate and a long wait is cheap.
const PAUSE_MIN: Duration = Duration::from_millis(1);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// Calls `poll` until it succeeds.
///
/// # Errors
/// After `timeout`, with the last error.
pub fn retry<T, E: fmt::Display>(
    timeout: Duration,
    what: &str,
    mut poll: impl FnMut() -> Result<T, E>,
) -> Result<T> {
    let start = Instant::now();
    loop {
        match poll() {
            Ok(found) => return Ok(found),
            Err(seen) if start.elapsed() >= timeout => {
                bail!("timed out after waiting {timeout:?} for: {what}. Last state: {seen:#}")
            }
            Err(_) => std::thread::park_timeout((start.elapsed() / 50).clamp(PAUSE_MIN, PAUSE_MAX)),
        }
    }
}

/// Calls `poll` until it succeeds, and returns its value and the elapsed time.
///
/// # Panics
/// After `timeout`, with the last error.
#[track_caller]
pub fn wait_until<T, E: fmt::Display>(
    timeout: Duration,
    what: &str,
    poll: impl FnMut() -> Result<T, E>,
) -> (T, Duration) {
    let start = Instant::now();
    (or_panic(retry(timeout, what, poll)), start.elapsed())
}

/// Waits until a condition is true.
///
/// # Panics
/// After [`TIMEOUT`].
#[track_caller]
pub fn wait_for(what: &str, mut is_so: impl FnMut() -> bool) {
    wait_until(TIMEOUT, what, || is_so().then_some(()).ok_or("it is not so"));
}

#[track_caller]
pub(crate) fn or_panic<T>(result: Result<T>) -> T {
    match result {
        Ok(value) => value,
        Err(error) => panic!("{error:#}"),
    }
}
