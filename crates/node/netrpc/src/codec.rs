//! The requests, responses and rows of HashiCorp's RPC, and their conversions to and from `model`.
//!
//! The crate `hashicorp` has the encodings, and the rows that snapshots have too.

pub mod acl;
pub mod acl_authorize;
pub mod acl_legacy;
pub mod acl_login;
pub mod catalog;
pub mod coordinate;
mod error;
pub mod event;
#[doc(hidden)]
pub mod fuzzing;
pub mod health;
pub mod kv;
pub mod operator;
mod options;
pub mod query;
pub mod session;
#[cfg(test)]
pub(crate) mod tests;
pub mod trust;
pub mod txn;

pub use error::error_text;
pub(crate) use hashicorp::non_empty;
pub use hashicorp::{DecodeError, Time, Value, decode, encode};
pub use options::{DatacenterRequest, Empty, QueryOptions, Source, WriteRequest};
