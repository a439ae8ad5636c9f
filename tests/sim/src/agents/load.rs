//! Measures the traffic of a pool in which no service or check changes.

use std::fmt;
use std::time::Duration;

use tokio::time::sleep;

use crate::network::{Network, Traffic};

/// Time for the broadcasts of the last joins to end, which takes over a minute with 1,000 agents.
const SETTLING: Duration = Duration::from_secs(120);

/// The length of the measurement. It covers a full sync of each of 1,000 agents.
const WINDOW: Duration = Duration::from_secs(300);

/// The traffic of an idle pool during [`WINDOW`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct IdleLoad {
    agents: usize,
    servers: usize,
    before: Traffic,
    after: Traffic,
}

impl IdleLoad {
    pub(super) async fn measure(network: &Network, agents: usize, servers: usize) -> Self {
        sleep(SETTLING).await;
        let before = network.traffic();
        sleep(WINDOW).await;
        Self { agents, servers, before, after: network.traffic() }
    }
}

impl fmt::Display for IdleLoad {
    #[allow(clippy::cast_precision_loss, reason = "the counts are far below 2^52")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { agents, servers, before, after } = *self;
        let agent_minutes = agents as f64 * WINDOW.as_secs_f64() / 60.0;
        let member_seconds = (agents + servers) as f64 * WINDOW.as_secs_f64();
        write!(
            f,
            "per idle agent and minute: {:.2} reads, {:.2} writes, {:.2} other calls; gossip per member and second: {:.2} packets, {:.0} bytes",
            (after.reads - before.reads) as f64 / agent_minutes,
            (after.writes - before.writes) as f64 / agent_minutes,
            (after.other_calls - before.other_calls) as f64 / agent_minutes,
            (after.gossip_packets - before.gossip_packets) as f64 / member_seconds,
            (after.gossip_bytes - before.gossip_bytes) as f64 / member_seconds,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rates_cover_only_the_window() {
        let before = Traffic { reads: 7, ..Traffic::default() };
        let after = Traffic { reads: 27, gossip_packets: 1800, gossip_bytes: 9000, ..before };
        assert_eq!(
            IdleLoad { agents: 2, servers: 1, before, after }.to_string(),
            "per idle agent and minute: 2.00 reads, 0.00 writes, 0.00 other calls; gossip per member and second: 2.00 packets, 10 bytes"
        );
    }
}
