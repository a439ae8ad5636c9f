//! The groups `gossip_lan` and `gossip_wan`.

use std::time::Duration;

use gossip::Timing;

use super::values::Values;
use crate::keys;
use crate::location::Problem;

/// Applies the keys of `group` to a pool's default timing.
pub(super) fn read(values: Values<'_>, group: &str, default: Timing) -> Result<Timing, Problem> {
    let path =
        |name: &str| keys::find(&format!("{group}.{name}")).expect("both groups have the key").path;
    let count = |name| values.int_in(path(name), 1..=100);
    let duration = |name| {
        let (path, range) = (path(name), Duration::from_millis(10)..=Duration::from_secs(3600));
        match values.duration(path).filter(|duration| !duration.is_zero()) {
            Some(duration) if !range.contains(&duration) => {
                Err(Problem::of(path, format!("{path} must be between 10ms and 1h")))
            }
            duration => Ok(duration),
        }
    };
    let given = (duration("probe_interval")?, duration("probe_timeout")?);
    // Indirect probes run between the timeout and the end of the interval, so that time must remain.
    let (probe_interval, probe_timeout) = match given {
        (None, None) => (default.probe_interval, default.probe_timeout),
        (Some(interval), None) => (interval, default.probe_timeout.min(interval / 2)),
        (Some(interval), Some(timeout)) if timeout < interval => (interval, timeout),
        (interval, Some(timeout)) => {
            (interval.unwrap_or(default.probe_interval).max(timeout * 2), timeout)
        }
    };
    Ok(Timing {
        probe_interval,
        probe_timeout,
        // Configured times hold in pools of any size.
        small_pool: if given == (None, None) { default.small_pool } else { 0 },
        gossip_interval: duration("gossip_interval")?.unwrap_or(default.gossip_interval),
        gossip_fan_out: count("gossip_nodes")?
            .map_or(default.gossip_fan_out, |count| count as usize),
        retransmit_factor: count("retransmit_mult")?.unwrap_or(default.retransmit_factor),
        suspicion_factor: count("suspicion_mult")?.unwrap_or(default.suspicion_factor),
        ..default
    })
}
