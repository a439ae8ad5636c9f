//! The data model: nodes, services, checks, keys, sessions and tokens, the commands that change them and the requests that read them.
//!
//! This crate does no I/O, reads no clock and knows neither HTTP nor a file format.
//! Its types derive `serde` only for the replicated log, the checkpoint and calls between members; the crates that read and write JSON or archives have types of their own for that.
//!
//! Start with [`Command`] (all changes of the state) and [`ReadRequest`] (all reads); both are closed lists.
//! A new resource is one file here, its variants in those lists, and a file of the same name in the crates above.
//!
//! ```
//! use model::{KvGet, ReadRequest, Text};
//! let request: ReadRequest = KvGet { key: Text::from("config/db") }.into();
//! assert!(matches!(request, ReadRequest::KvGet(_)));
//! ```

mod acl;
mod acl_policy;
mod acl_replication;
mod acl_token;
mod authorize;
mod autopilot;
mod catalog;
mod catalog_filter;
mod catalog_txn;
mod check_details;
mod command;
mod comparison;
mod coordinate;
mod error;
mod event;
mod feature_level;
mod filtered;
mod health;
mod kv;
mod kv_replication;
mod lanes;
mod lookup;
mod node_access;
pub mod node_meta;
mod operator;
mod part;
mod partly_enforced;
mod permissions;
mod policy;
mod query;
mod query_details;
mod read;
mod restore;
mod restore_preview;
mod service_details;
mod service_tags;
mod session;
mod stored_definition;
mod summary;
mod text;
mod txn;
mod usage;
mod version;

pub use acl::*;
pub use acl_policy::*;
pub use acl_replication::*;
pub use acl_token::*;
pub use authorize::*;
pub use autopilot::*;
pub use catalog::*;
pub use catalog_filter::*;
pub use catalog_txn::*;
pub use check_details::*;
pub use command::*;
pub use comparison::*;
pub use coordinate::*;
pub use error::*;
pub use event::*;
pub use feature_level::FeatureLevel;
pub use health::*;
pub use kv::*;
pub use kv_replication::*;
pub use lanes::*;
pub use lookup::*;
pub use node_access::{NodeAccess, NodeRows, Presence};
pub use operator::*;
pub use part::*;
pub use partly_enforced::*;
pub use permissions::*;
pub use policy::*;
pub use query::*;
pub use query_details::QueryDetails;
pub use read::*;
pub use restore::*;
pub use restore_preview::{ChangedNames, RestoreChanges};
pub use service_details::*;
pub use service_tags::ServiceTags;
pub use session::*;
pub use stored_definition::*;
pub use summary::*;
pub use text::*;
pub use txn::*;
pub use usage::*;
pub use uuid::Uuid;
pub use version::*;

/// The index of a change as the API shows it: the log index plus the offset that restores have added.
///
/// 0 means "never".
pub type Index = u64;

/// Parses a UUID in the hyphenated form of 36 characters.
///
/// Like the original for the ids of sessions and queries, it rejects braces, missing hyphens and other spellings.
pub fn parse_uuid(text: &[u8]) -> Option<Uuid> {
    if text.len() != 36 {
        return None;
    }
    Uuid::try_parse_ascii(text).ok()
}

/// Parses a UUID from a request as leniently as the original's tables do: 36 characters, which are hexadecimal digits
/// and up to four hyphens in any position.
///
/// With fewer than four hyphens there are too many digits for an id. Such a text is valid but matches no object, so the
/// result is [`Uuid::max`], an id that is never assigned.
pub fn parse_typed_uuid(text: &[u8]) -> Option<Uuid> {
    if text.len() != 36 {
        return None;
    }
    let digits: Vec<u8> = text.iter().copied().filter(|byte| *byte != b'-').collect();
    if !digits.iter().all(u8::is_ascii_hexdigit) {
        return None;
    }
    match digits.len() {
        32 => Uuid::try_parse_ascii(&digits).ok(),
        34 | 36 => Some(Uuid::max()),
        _ => None,
    }
}
