//! An agent's LAN and WAN gossip pools: their sockets and keys, the joins, and the search for a copy of this agent.
//!
//! The protocol is in the crate `gossip`. Start with [`BoundPool`].

mod bound;
pub mod copies;
pub mod join;
pub mod join_wan;
pub mod key_proof;

pub use self::bound::BoundPool;
