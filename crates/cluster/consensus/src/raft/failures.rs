//! Logs replication that keeps failing. The library retries without end, and its own log is not shown.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use locks::Mutex;
use tokio::time::Instant;

use crate::peer::{NodeId, Peer};

/// Time for which replication may fail without a log line, as it does when a peer restarts.
const GRACE: Duration = Duration::from_secs(5);

/// Time between two log lines about one peer. Failures that are further apart don't belong together.
const INTERVAL: Duration = Duration::from_secs(60);

/// The peers to which replication is failing. Clones share the state.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failures {
    peers: Arc<Mutex<BTreeMap<NodeId, Streak>>>,
}

#[derive(Debug)]
struct Streak {
    last_failure: Instant,
    next_line: Instant,
}

impl Failures {
    /// Records the outcome of sending entries or a checkpoint. Returns whether it was logged.
    pub(crate) fn record(&self, peer: &Peer, error: Option<&impl Display>) -> bool {
        let mut peers = self.peers.lock();
        let Some(error) = error else {
            peers.remove(&peer.id);
            return false;
        };
        let now = Instant::now();
        peers.retain(|_, streak| {
            now - streak.last_failure < super::network::INSTALL_TIMEOUT + INTERVAL
        });
        let streak =
            peers.entry(peer.id).or_insert(Streak { last_failure: now, next_line: now + GRACE });
        streak.last_failure = now;
        let is_due = now >= streak.next_line;
        if is_due {
            streak.next_line = now + INTERVAL;
            tracing::warn!(
                "cannot replicate the log to server '{}' at {}, retrying: {error}",
                peer.name,
                peer.address
            );
        }
        is_due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn lasting_failures_are_logged_once_a_minute() {
        let (failures, peer) = (Failures::default(), Peer::default());
        let mut logged = Vec::new();
        for second in 0..140 {
            let error = (second != 100).then_some(&"refused");
            if failures.record(&peer, error) {
                logged.push(second);
            }
            tokio::time::advance(Duration::from_secs(1)).await;
        }
        assert_eq!(logged, [5, 65, 106]);
    }
}
