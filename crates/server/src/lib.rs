//! The Consul server: serves reads and writes on the replicated state.
//!
//! This is the only crate that sees both the state (`store`) and Raft (`consensus`). Forwarding,
//! access control, blocking queries and consistency modes live in `read.rs` and `write.rs`. The
//! crate knows neither HTTP nor DNS.
//!
//! Start with [`Server`], then read `write.rs` and `read.rs`. A new read request is one line in
//! `registry.rs`; a new leader duty is a file in `leader/` and a line in `leader.rs`.

mod access;
mod acl;
mod addresses;
mod bootstrap;
mod comparison;
mod config;
mod coordinates;
mod core;
mod datacenters;
mod directory;
mod downgrade;
mod failover;
mod handlers;
mod keyring;
mod lanes;
mod leader;
mod leave;
mod levels;
mod machine;
mod metrics;
mod no_peers;
mod node_locks;
mod operate;
mod prepare;
mod read;
mod read_executor;
mod recovery;
mod registration;
mod registry;
mod restore;
mod restore_preview;
mod route;
mod save;
mod space;
mod state_age;
mod timeline;
mod tombstones;
mod transport;
mod wan;
mod write;

pub use config::{Acl, Config, SnapshotExecution};
pub use core::{
    BootstrapMode, Dependencies, Server, ServerStatus, StartError, SystemClock, WallClock,
};
pub use leader::acl_replication::ReplicationToken;
pub use leader::kv_replication::KvReplication;
pub use no_peers::NoPeers;
pub use recovery::{GossipContext, RecoveryError, read_peers_file, recover, recover_with_gossip};
pub use store::Digest as StateDigest;
pub use transport::PoolTransport;
