//! Work that each lasting thread must do for itself between its jobs, such as giving up its empty pages of the allocator.

use std::sync::OnceLock;
use std::time::Duration;

/// The time after which the upkeep must be due again. An idle thread of a pool calls it once more after this time.
pub const INTERVAL_MAX: Duration = Duration::from_secs(10);

static UPKEEP: OnceLock<fn()> = OnceLock::new();

/// Sets the upkeep of this process, once. It is called after every job, so it must be cheap unless it is due.
pub fn set(upkeep: fn()) {
    UPKEEP.get_or_init(|| upkeep);
}

/// Runs the upkeep on this thread, which must not be the event loop.
///
/// The threads of [`offload`](crate::offload()) do so by themselves. Those of tokio's blocking pool have no such hook, so a
/// job that is frequent enough to keep them from ending calls this function.
pub fn run() {
    if let Some(upkeep) = UPKEEP.get() {
        upkeep();
    }
}
