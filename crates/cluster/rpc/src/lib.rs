//! Calls between members, and the [`Cluster`] interface that all layers above use.
//!
//! A [`Cluster`] is a handle around one object-safe trait, [`Backend`], that takes a closed set of requests; its typed methods wrap and unwrap them.
//! A backend in the same process never serializes.
//! This crate neither checks permissions nor elects leaders. [`RemoteBackend`] alone retries, and only requests that are safe to repeat.
//! While no server answers, a handle that accepts old data answers from the agent's [`copies`].
//!
//! Below it are [`RpcClient`] and [`RpcHandler`], the two ends of a call to a certain member.
//! [`Pool`] and [`Listener`] connect them over TCP, in the format of [`frame`] and `docs/internals/rpc.md`; the simulator puts its own [`Socket`]s below them.
//!
//! Start with [`Cluster`]; a further way to reach servers is one more [`Backend`], a further request a variant of [`Request`].

pub mod client_metrics;
mod cluster;
pub mod copies;
mod datacenter_lists;
mod selection;

mod calls;

mod stream;

mod pages;
mod remote;
mod revoked;
mod subscriptions;

mod envelope;
mod trace;

mod server_list;
mod standing;

mod pool;

mod dialer;
mod server_name;
mod streams;

mod liveness;
mod muting;
mod outbound;
mod tcp_state;

mod listener;

mod handover;
mod limits;

mod inbound;

mod snapshots;
mod token_hash;
mod token_lookup;

mod frame_io;

mod message;

mod turn;

pub mod enrollment;
pub mod event;

pub mod frame;

mod agreement;
mod preface;
mod profile;
mod proof;

#[cfg(test)]
mod recorded;

pub use calls::{CallError, DisconnectedClient, RpcClient, RpcHandler, ServerAddress};
pub use cluster::{Backend, Cluster, ListBody, ListStream, Listed, SnapshotStream};
pub use dialer::{Dialer, MaybeTlsStream};
pub use envelope::{Envelope, current_source, forward, with_source, with_source_sync};
pub use handover::{
    Admission, HashicorpConnection, HashicorpHandler, HashicorpProtocol, Reservation,
};
pub use inbound::RequestPermit;
pub use listener::{Listener, ListenerConfig, MeetingHandler};
pub use liveness::{Delivery, Tracked};
pub use pool::{Pool, PoolConfig};
pub use preface::MEETING;
pub use proof::KeyProof;
pub use protocol::{
    Consistency, FeatureLevel, Hop, Meta, OperateOptions, ReadOptions, Request, Response,
    RestoreOptions, RestoreSummary, SaveOptions, ServerError, SnapshotHistory, Source, WithMeta,
    WriteOptions,
};
pub use remote::{RPC_HOLD_TIMEOUT, RemoteBackend};
pub use selection::{RowFilter, Selection, Selector};
pub use server_list::ServerList;
pub use server_name::{ServerNameCheck, ServerNameError};
pub use stream::{Bodies, ByteSender, ByteStream, CheckedSender, StreamError, byte_stream};
pub use streams::{Connect, Socket, serve_socket};
pub use subscriptions::{CacheControl, List, Subscribed};
pub use token_hash::TokenHash;
pub use trace::handle_traced;
