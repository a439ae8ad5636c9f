//! Polling for a condition with a timeout.

use std::fmt;
use std::time::{Duration, Instant};

/// The default timeout, generous enough for a machine that is busy with other tests.
pub const TIMEOUT: Duration = Duration::from_secs(45);

/// The polling interval. Other processes do not notify us of changes.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Calls `poll` until it succeeds, and returns its value and the elapsed time.
///
/// # Panics
/// After `timeout`, with the last error.
pub fn wait_until<T, E: fmt::Display>(
    timeout: Duration,
    what: &str,
    mut poll: impl FnMut() -> Result<T, E>,
) -> (T, Duration) {
    let start = Instant::now();
    loop {
        match poll() {
            Ok(found) => return (found, start.elapsed()),
            Err(seen) => assert!(
                start.elapsed() < timeout,
                "timed out after waiting {timeout:?} for: {what}. Last state: {seen}"
            ),
        }
        std::thread::park_timeout(POLL_INTERVAL);
    }
}
