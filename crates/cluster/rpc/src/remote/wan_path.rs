//! Moves a client agent away from a server that alone cannot reach another datacenter.
//!
//! The search runs in the background. A caller that tried each server would wait for a dead link once per server.

use futures::stream::{FuturesUnordered, StreamExt as _};
use model::{Error, Operation, Text};

use super::RemoteBackend;
use crate::{CallError, Hop, OperateOptions, Request, ServerAddress, ServerError};

/// The most searches between two shuffles, whose interval grows with the number of agents.
const SEARCHES_PER_SHUFFLE: u32 = 16;

impl RemoteBackend {
    /// Requests a search if the error says that the server did not reach this other datacenter.
    pub(super) fn note_wan_error(&self, datacenter: &[u8], error: &CallError) {
        if let CallError::Server(ServerError::Failed(error)) = error
            && matches!(
                error.kind(),
                Error::NoPath | Error::Unavailable(_) | Error::Busy(_) | Error::Unsupported(_)
            )
        {
            self.unreachable.send_replace(Text::from(datacenter));
        }
    }

    /// Runs the requested searches. Never completes.
    pub(super) async fn search_wan_paths(&self, members: impl Fn() -> usize) {
        let mut unreachable = self.unreachable.subscribe();
        while unreachable.changed().await.is_ok() {
            let datacenter = unreachable.borrow_and_update().clone();
            if let Some(server) = self.find_server_for(datacenter).await {
                self.servers().set_order(&[server]);
            }
            let pause = self.servers().rebalance_after(members()) / SEARCHES_PER_SHUFFLE;
            tokio::time::sleep(pause).await;
        }
    }

    /// Returns the first server through which the datacenter responds to a probe.
    async fn find_server_for(&self, datacenter: Text) -> Option<ServerAddress> {
        let servers = self.servers().all().to_vec();
        let options = OperateOptions { datacenter, ..OperateOptions::default() };
        let mut probes = FuturesUnordered::new();
        for server in servers {
            let probe = Request::Operate(Operation::Probe, options.clone());
            let call = self.client.call(&server, Hop::First, probe);
            probes.push(async move { call.await.is_ok().then_some(server) });
        }
        loop {
            if let Some(server) = probes.next().await? {
                return Some(server);
            }
        }
    }
}
