//! The RPC protocol of HashiCorp's agents: Go's `net/rpc` with MessagePack, over yamux.
//!
//! Calls of their agents become calls of a [`rpc::Cluster`], and the other way round. No rule of the domain lives here.

mod caller;
pub mod codec;
mod connection_error;

pub mod framing;
pub mod inbound;
mod link;
mod outbound;
mod reader;
#[cfg(test)]
mod recordings;
mod release;
mod snapshot;
pub mod streaming;
mod transport;
pub mod yamux;

pub use caller::Caller;

pub use outbound::{
    Client, ClientConfig, PeersError, PingError, Transport, certificate, peers, ping,
};
pub use release::HashicorpRelease;
pub use transport::{IsHeld, handler};
