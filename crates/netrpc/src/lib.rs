//! The RPC protocol of HashiCorp's agents: Go's `net/rpc` with MessagePack, over yamux.
//!
//! Calls of their agents become calls of a [`rpc::Cluster`], and the other way round. No rule of the domain lives here.

mod caller;

pub use caller::Caller;
