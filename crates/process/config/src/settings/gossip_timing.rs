//! The groups `gossip_lan` and `gossip_wan`.

use std::time::Duration;

use gossip::Timing;

use crate::field::Field;
use crate::keys::Values;

use crate::location::Problem;

/// The keys of one group.
pub(super) struct TimingKeys {
    /// The pool's values for which there is no key.
    base: Timing,
    gossip_interval: Field<Duration>,
    probe_interval: Field<Duration>,
    probe_timeout: Field<Duration>,
    gossip_nodes: Field<i64>,
    retransmit_mult: Field<i64>,
    suspicion_mult: Field<i64>,
}

impl TimingKeys {
    pub(super) fn lan(values: &Values<'_>) -> Self {
        Self {
            base: Timing::lan(),
            gossip_interval: values.gossip_lan_gossip_interval,
            probe_interval: values.gossip_lan_probe_interval,
            probe_timeout: values.gossip_lan_probe_timeout,
            gossip_nodes: values.gossip_lan_gossip_nodes,
            retransmit_mult: values.gossip_lan_retransmit_mult,
            suspicion_mult: values.gossip_lan_suspicion_mult,
        }
    }

    pub(super) fn wan(values: &Values<'_>) -> Self {
        Self {
            base: Timing::wan(),
            gossip_interval: values.gossip_wan_gossip_interval,
            probe_interval: values.gossip_wan_probe_interval,
            probe_timeout: values.gossip_wan_probe_timeout,
            gossip_nodes: values.gossip_wan_gossip_nodes,
            retransmit_mult: values.gossip_wan_retransmit_mult,
            suspicion_mult: values.gossip_wan_suspicion_mult,
        }
    }
}

pub(super) fn read(keys: &TimingKeys) -> Result<Timing, Problem> {
    let duration = |field: Field<Duration>| {
        let duration = field.non_zero().get();
        if (Duration::from_millis(10)..=Duration::from_secs(3600)).contains(&duration) {
            Ok(duration)
        } else {
            Err(field.problem(format!("{} must be between 10ms and 1h", field.path)))
        }
    };
    let (interval, timeout) = (duration(keys.probe_interval)?, duration(keys.probe_timeout)?);
    let is_given =
        (keys.probe_interval.non_zero().is_set(), keys.probe_timeout.non_zero().is_set());
    // Indirect probes run between the timeout and the end of the interval, so that time must remain.
    let (probe_interval, probe_timeout) = match is_given {
        (false, false) => (interval, timeout),
        (true, false) => (interval, timeout.min(interval / 2)),
        (true, true) if timeout < interval => (interval, timeout),
        (_, true) => (interval.max(timeout * 2), timeout),
    };
    Ok(Timing {
        probe_interval,
        probe_timeout,
        // Configured times hold in pools of any size.
        small_pool: if is_given == (false, false) { keys.base.small_pool } else { 0 },
        gossip_interval: duration(keys.gossip_interval)?,
        gossip_fan_out: keys.gossip_nodes.within(1..=100)? as usize,
        retransmit_factor: keys.retransmit_mult.within(1..=100)?,
        suspicion_factor: keys.suspicion_mult.within(1..=100)?,
        ..keys.base
    })
}
