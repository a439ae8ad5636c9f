//! What members send to each other and what servers store: the messages, their feature levels, and their formats.
//!
//! Fields have tags, so that a receiver skips what it doesn't know. [`earlier`] reads what releases up to 0.6.0 have stored.
//! This crate turns values into bytes and back; `rpc` has the connections, and `state` the checkpoint's records.
//!
//! Start with [`Call`] and [`Reply`]; `docs/internals/rpc.md` tells how to add a field, a request or a kind of error.
//!
//! ```
//! use protocol::{Call, Hop, Request};
//! let call = Call::new(Hop::First, Request::Ping);
//! assert_eq!(Call::decode(&call.encode().unwrap()).unwrap(), call);
//! ```

pub mod earlier;
mod failure;
mod features;
mod format;
mod generation;
pub mod handshake;
mod level;
mod lists;
pub mod log;
mod message;
mod options;
pub mod pages;
mod pieces;
#[cfg(test)]
mod recorded;
mod reply;
mod server_call;
mod snapshot;
mod source;
pub mod subscription;

pub use features::{Feature, Leveled};
pub use format::Format;
pub use generation::{GenerationId, GenerationTag, InvalidGenerationId};
pub use level::FeatureLevel;
pub use message::{Call, Hop, Request, Response, ServerError, SpanIds};
pub use options::{
    Consistency, Meta, OperateOptions, ReadOptions, RestoreOptions, RestoreSummary, SaveOptions,
    WithMeta, WriteOptions,
};
pub use pieces::Pieces;
pub use reply::{Reply, ReplyValue};
pub use server_call::ServerCall;
pub use snapshot::{Saved, SnapshotHistory, SnapshotRequest};
pub use source::Source;
pub use wire::compact::{DecodeError, EncodeError};
