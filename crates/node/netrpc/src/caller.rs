//! The origin of a call.

use std::net::IpAddr;
use std::sync::Arc;

use locks::watch;
use tokio::sync::{Semaphore, SemaphorePermit};

/// The long responses of a connection that are being encoded, or are encoded and not taken by it yet.
const ENCODINGS_MAX: usize = 4;

/// The connection of the agent that makes a call.
#[derive(Debug, Clone)]
pub struct Caller {
    /// The address of the peer.
    pub address: IpAddr,
    /// Whether the connection began with the byte `07`: TLS without a client certificate, for `AutoEncrypt.Sign` only.
    pub is_insecure: bool,
    pub(crate) room: Arc<Room>,
}

impl Caller {
    /// Returns the caller of a new connection.
    pub fn new(address: IpAddr, is_insecure: bool) -> Self {
        let room =
            Room { encodings: Semaphore::new(ENCODINGS_MAX), is_full: watch::Sender::new(false) };
        Self { address, is_insecure, room: Arc::new(room) }
    }
}

/// Bounds the long responses of a connection.
#[derive(Debug)]
pub(crate) struct Room {
    encodings: Semaphore,
    is_full: watch::Sender<bool>,
}

impl Room {
    /// Records whether the connection has too many unsent responses.
    pub(crate) fn set_full(&self, is_full: bool) {
        self.is_full.send_if_modified(|it| std::mem::replace(it, is_full) != is_full);
    }

    /// Waits until another long response may be encoded. The permit is to be kept until it is returned.
    pub(crate) async fn enter(&self) -> Option<SemaphorePermit<'_>> {
        let permit = self.encodings.acquire().await.ok();
        drop(self.is_full.subscribe().wait_for(|is_full| !is_full).await);
        permit
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn encodings_wait_for_each_other_and_for_the_peer() {
        let room = Caller::new([127, 0, 0, 1].into(), false).room;
        let mut permits = Vec::from_iter(std::iter::from_fn(|| room.enter().now_or_never()));
        assert_eq!(permits.len(), ENCODINGS_MAX);
        permits.pop();
        for is_full in [true, false] {
            room.set_full(is_full);
            assert_eq!(room.enter().now_or_never().is_none(), is_full);
        }
    }
}
