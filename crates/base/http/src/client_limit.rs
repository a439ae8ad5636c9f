//! The limit on connections from one IP address.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;

use locks::Mutex;

pub(crate) const REASON: &str = "too many connections from this address: close some, or raise the agent's \
    limits.http_max_conns_per_client";

/// The number of open connections of each address that has any.
#[derive(Debug, Default)]
pub(crate) struct ClientCounts(Mutex<HashMap<IpAddr, usize>>);

impl ClientCounts {
    /// Counts a connection, unless its address has `limit` already.
    pub(crate) fn acquire(self: &Arc<Self>, client: IpAddr, limit: usize) -> Option<ClientPermit> {
        let mut counts = self.0.lock();
        let count = counts.get(&client).copied().unwrap_or(0);
        if count >= limit {
            return None;
        }
        counts.insert(client, count + 1);
        Some(ClientPermit { counts: Arc::clone(self), client })
    }
}

/// Counts a connection until it is dropped.
pub(crate) struct ClientPermit {
    counts: Arc<ClientCounts>,
    client: IpAddr,
}

impl Drop for ClientPermit {
    fn drop(&mut self) {
        let mut counts = self.counts.0.lock();
        if let Some(count @ 2..) = counts.remove(&self.client) {
            counts.insert(self.client, count - 1);
        }
    }
}
