//! The state machine that takes over a cluster of HashiCorp's, and hands it back.

pub mod raft_directory;
pub mod ticket;
