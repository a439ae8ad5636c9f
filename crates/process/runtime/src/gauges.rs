//! The pace and the number format of the periodic gauges.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

/// The sampling period: once per aggregation interval of the registry.
pub const INTERVAL: Duration = Duration::from_secs(10);

/// Converts a time to a metric value.
pub fn unix_seconds(time: SystemTime) -> f64 {
    time.duration_since(UNIX_EPOCH).unwrap_or_default().as_secs_f64()
}

/// Converts a count to a metric value.
#[expect(clippy::cast_precision_loss, reason = "counts stay below 2^53")]
pub fn to_f64(count: usize) -> f64 {
    count as f64
}
