//! What an agent is told to do, as plain values: its services and checks, and some of its settings.
//!
//! `config` fills them, and `agent` and `server` act on them. They are a crate of their own so that `config` compiles beside those.

mod acl;
pub mod definition;
mod kv_replication;

pub use acl::{Acl, TokenKind};
pub use kv_replication::KvReplication;

/// The oldest supported version of the Consul protocol.
pub const PROTOCOL_MIN: u8 = 2;

/// The newest supported version of the Consul protocol.
pub const PROTOCOL_MAX: u8 = 3;

/// The version of the Consul protocol that an agent advertises by default.
pub const PROTOCOL_DEFAULT: u8 = 2;
