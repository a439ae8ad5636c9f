//! Tells servers that are slow from servers that are away. Heartbeats and deregistrations wait only for the first.

use std::time::Duration;

use futures::future::BoxFuture;
use rpc::Cluster;
use tokio::time::{sleep, timeout};

/// How long a request waits before a server is asked for the leader, and between two such questions.
const INTERVAL: Duration = Duration::from_millis(150);

/// The time for an answer, which needs neither the leader nor a disk.
const TIMEOUT: Duration = Duration::from_millis(500);

/// Whether the servers are away.
#[derive(Default)]
pub(super) struct Silence {
    is_found: bool,
    probe: Option<BoxFuture<'static, ()>>,
}

impl Silence {
    /// Whether no server has named a leader, and none was heard of since then.
    pub(super) fn is_found(&self) -> bool {
        self.is_found
    }

    /// Notes that the servers have answered, or may do so now.
    pub(super) fn end(&mut self) {
        self.is_found = false;
    }

    /// Probes the servers for as long as a request waits for them.
    pub(super) fn watch(&mut self, cluster: &Cluster, is_awaited: bool) {
        if !is_awaited {
            self.probe = None;
        } else if self.probe.is_none() {
            self.probe = Some(Box::pin(until_away(cluster.clone())));
        }
    }

    /// Completes when the probe finds the servers away.
    pub(super) async fn begins(&mut self) {
        match &mut self.probe {
            Some(probe) => probe.await,
            None => std::future::pending().await,
        }
        (self.is_found, self.probe) = (true, None);
    }
}

async fn until_away(cluster: Cluster) {
    loop {
        sleep(INTERVAL).await;
        let peers = timeout(TIMEOUT, cluster.peers()).await;
        if !matches!(peers, Ok(Ok(peers)) if !peers.leader.is_empty()) {
            return;
        }
    }
}
