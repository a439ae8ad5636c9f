//! The connections of HashiCorp's agents, which share the port with those of our members.
//!
//! The listener does TLS and counts the connection. The handler speaks the protocol, and charges its requests to the same limits.

use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;

use futures::future::BoxFuture;
use model::Error;

use crate::ListenerConfig;
use crate::dialer::MaybeTlsStream;
use crate::frame::ByteBudget;
use crate::inbound::{RESERVED_SIZE, RequestPermit, Shared};
use crate::limits::Budgets;

/// What a connection of a HashiCorp agent carries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum HashicorpProtocol {
    /// Calls, one after the other.
    Calls,
    /// Calls of an agent that has no certificate yet.
    InsecureCalls,
    /// Calls in the streams of yamux.
    Yamux,
    /// One snapshot.
    Snapshot,
    /// gRPC.
    Grpc,
}

impl HashicorpProtocol {
    /// Returns the first byte of such a connection.
    pub fn byte(self) -> u8 {
        match self {
            Self::Calls => 0,
            Self::Yamux => 4,
            Self::Snapshot => 5,
            Self::InsecureCalls => 7,
            Self::Grpc => 8,
        }
    }

    /// Returns the protocol that the first byte alone identifies.
    pub(crate) fn from_first(first: u8) -> Option<Self> {
        [Self::Calls, Self::Grpc].into_iter().find(|protocol| protocol.byte() == first)
    }

    /// Returns the protocol that shares its first byte with one of ours. The second is yamux's version, or starts a map.
    pub(crate) fn from_second(first: u8, second: u8) -> Option<Self> {
        let protocol = match second {
            0 => Self::Yamux,
            0x80..=0x8f => Self::Snapshot,
            _ => return None,
        };
        (protocol.byte() == first).then_some(protocol)
    }
}

/// A connection of a HashiCorp agent, after its first byte.
#[derive(Debug)]
pub struct HashicorpConnection {
    /// The stream, after the TLS handshake if there was one.
    pub stream: MaybeTlsStream,
    /// What it carries.
    pub protocol: HashicorpProtocol,
    /// The byte of the protocol that was read to identify it.
    pub received: Option<u8>,
    /// The address of the peer.
    pub address: IpAddr,
    /// The limits of its requests.
    pub admission: Admission,
}

/// Serves a connection until it ends, and returns the reason.
pub type HashicorpHandler =
    Arc<dyn Fn(HashicorpConnection) -> BoxFuture<'static, String> + Send + Sync>;

/// The limits of a listener, as they apply to the requests of one source address.
#[derive(Debug, Clone)]
pub struct Admission {
    pub(crate) shared: Arc<Shared>,
    pub(crate) budgets: Budgets,
}

impl Admission {
    /// Creates limits that no listener shares.
    pub fn new(config: &ListenerConfig) -> Self {
        Self { shared: Arc::new(Shared::new(config)), budgets: config.budgets() }
    }

    /// Admits a request of `size` bytes. A small urgent one may use the reserve.
    ///
    /// # Errors
    /// [`Error::Busy`] with the limit that is reached.
    pub fn admit(&self, size: usize, is_urgent: bool) -> Result<RequestPermit, Error> {
        self.shared.admit(&self.budgets.running, size).or_else(|error| {
            let may_use_reserve = is_urgent && size <= RESERVED_SIZE;
            may_use_reserve.then(|| self.shared.admit_from_reserve()).flatten().ok_or(error)
        })
    }

    /// Returns an empty reservation for the bytes of incomplete requests.
    pub fn reserve_partial(&self) -> Reservation {
        Reservation { budget: Arc::clone(&self.budgets.partial), size: 0 }
    }
}

/// Bytes that count towards a limit until it is dropped.
pub struct Reservation {
    budget: Arc<ByteBudget>,
    size: usize,
}

impl Reservation {
    /// Changes the number of bytes. Returns false, and changes nothing, if that exceeds the limit.
    #[must_use]
    pub fn resize(&mut self, size: usize) -> bool {
        if size <= self.size {
            self.budget.release(self.size - size);
        } else if !self.budget.try_reserve(size - self.size) {
            return false;
        }
        self.size = size;
        true
    }
}

impl fmt::Debug for Reservation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Reservation").field(&self.size).finish()
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        self.budget.release(self.size);
    }
}
