//! Group membership by gossip: failure detection, user events, network coordinates, encryption
//! keys.
//!
//! Members of a pool exchange small datagrams. They detect within seconds that a member has failed.
//! A member's tags and the payloads of user events are opaque here: this crate knows no catalog,
//! services or datacenters, only members with a name, an address and a status.
//!
//! Start reading at [`Gossip`], the handle that callers hold. Behind it, one task (`driver.rs`)
//! owns the state of the pool (`serf/`). That state is a pure state machine: time is an argument,
//! the random generator is seeded, and its outputs are a list of packets to send and members to
//! publish. It speaks the protocols of HashiCorp's memberlist and Serf; the crates of those names
//! don't share Go's encoding.
//!
//! To add a gossiped message: a variant of `Message` in `serf/message.rs`, and its arm in `serf/receive.rs`.
//!
//! `docs/internals/gossip.md` specifies the wire format.

mod bans;
mod config;
mod connections;
mod driver;
mod error;
mod event;
mod handle;
mod id;
mod keys;
mod limits;
mod local_tags;
mod member;
mod member_table;
mod metrics;
mod name_conflict;
mod network;
mod output;
mod published;
mod queue;
mod rate_limit;
mod serf;
mod sockets;
mod suspicion;
mod timers;
mod verification;

pub mod coordinate;
pub mod keyring;
pub mod member_file;
mod private_file;
#[cfg(feature = "sim")]
pub mod sim;

pub use bans::{Ban, BanStatus, Bans};
pub use config::{
    Admit, Config, Encounter, Gate, LABEL_LENGTH_MAX, NAME_LENGTH_MAX, PoolKind,
    RECONNECT_TIMEOUT_TAG, StartError, TAGS_SIZE_MAX, TagsError, Timing,
};
pub use coordinate::Coordinate;
pub use error::DecodeError;
pub use event::{EVENTS_QUEUED_MAX, Event, EventError, Events, USER_EVENT_SIZE_MAX, UserEvent};
pub use handle::{Gossip, JoinReport, KeyOperation, KeyReport, Stats};
pub use keyring::Keyring;
pub use member::{JoinFilter, Member, MemberRef, Status, Versions};
pub use member_table::MemberSnapshot;
pub use name_conflict::NameConflict;
pub use network::{DATAGRAM_SIZE_MAX, EXCHANGE_SIZE_MAX, Incoming, Network, NetworkFuture};
pub use serf::{Listing, Observer, decode_any};
pub use sockets::Sockets;
pub use verification::Claim;
