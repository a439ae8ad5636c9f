//! Holds the first calls of a client agent until gossip has named a server.
//!
//! An agent opens its ports before it has rejoined, and applications reconnect at once after its restart.

use std::time::Duration;

use model::Error;
use tokio::time::{Instant, timeout_at};

use super::RemoteBackend;
use crate::ServerAddress;

/// How long after its start an agent holds calls for want of a server.
const JOIN_TIMEOUT: Duration = Duration::from_secs(2);

impl RemoteBackend {
    /// Makes calls wait for [`Self::note_joined`] instead of failing without a server, during the next two seconds.
    pub fn expect_join(&self) {
        self.joins_by.send_replace(Some(Instant::now() + JOIN_TIMEOUT));
    }

    /// Releases the calls that wait, because the list has a server now.
    pub fn note_joined(&self) {
        self.joins_by.send_if_modified(|deadline| deadline.take().is_some());
    }

    /// Returns the server to call, after the join if that is still expected.
    pub(super) async fn first_after_join(&self) -> Result<ServerAddress, Error> {
        let first = self.first();
        if !matches!(first, Err(Error::NoServers)) {
            return first;
        }
        let mut joins_by = self.joins_by.subscribe();
        let deadline = joins_by.borrow().filter(|at| Instant::now() < *at);
        if let Some(deadline) = deadline {
            // Any change is the join, and the list tells the result.
            let _ = Box::pin(timeout_at(deadline, joins_by.changed())).await;
        }
        self.first()
    }
}
