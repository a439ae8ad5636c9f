//! Group membership by gossip: failure detection, user events, network coordinates, encryption
//! keys.
//!
//! Members of a pool exchange small datagrams. They detect within seconds that a member has failed.
//! A member's tags and the payloads of user events are opaque here: this crate knows no catalog,
//! services or datacenters, only members with a name, an address and a status.
//!
//! Start reading at [`Gossip`], the handle that callers hold. Behind it, one task (`driver.rs`)
//! owns the state of the pool (`pool/`). That state is a pure state machine: time is an argument,
//! the random generator is seeded, and its outputs are a list of packets to send and events to
//! publish. `foca` is the SWIM core: it decides which member to probe and when, which of two
//! updates about a member is newer, and when this member must renew its identity. This crate adds
//! what the core lacks: names and tags, broadcasts, suspicion with confirmations and local health
//! awareness (the Lifeguard extensions), graceful leave, user events, full state sync between two
//! members, reaping, and keys.
//!
//! To add a gossiped message: a variant of `Item` in `item.rs`, and its arm in `pool/receive.rs`.
//!
//! `docs/internals/gossip.md` specifies the wire format.

mod config;
mod connections;
mod driver;
mod event;
mod exchange;
mod fields;
mod handle;
mod identity;
mod item;
mod member;
mod member_table;
mod metrics;
mod name_conflict;
mod network;
mod packet;
mod pool;
mod sockets;
mod verification;

pub mod coordinate;
pub mod keyring;
pub mod member_file;
mod private_file;
#[cfg(feature = "sim")]
pub mod sim;

pub use config::{
    Admit, Config, LABEL_LENGTH_MAX, NAME_LENGTH_MAX, PoolKind, StartError, TAGS_SIZE_MAX,
    TagsError, Timing,
};
pub use coordinate::Coordinate;
pub use event::{EVENTS_QUEUED_MAX, Event, EventError, Events, USER_EVENT_SIZE_MAX, UserEvent};
pub use fields::DecodeError;
pub use handle::{Gossip, JoinReport, KeyOperation, KeyReport, Stats};
pub use keyring::Keyring;
pub use member::{JoinFilter, Member, MemberRef, Status, Versions};
pub use member_table::MemberSnapshot;
pub use name_conflict::NameConflict;
pub use network::{
    DATAGRAM_SIZE_MAX, EXCHANGE_SIZE_MAX, Incoming, Network, NetworkFuture, RequestFilter,
};
pub use packet::{decode_content, decode_packet, decode_stream};
pub use sockets::Sockets;
pub use verification::Claim;
