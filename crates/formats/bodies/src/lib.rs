//! The JSON bodies of our own endpoints: those that HashiCorp's Consul doesn't have.
//!
//! Each body is declared once. `api` writes the responses and reads the requests, `client` does the reverse, and a test
//! derives the schemas of the OpenAPI document. The conversion from or to the type of `model` stands beside its body.
//!
//! Programs of other releases read and write these bodies too:
//!
//! - A new field needs a default, since an agent of the previous release doesn't send it.
//! - One of a set of names is a string, so that a client can show the names of a later release.
//! - Unknown fields are skipped, except in a request in which a misspelled one would do harm.
//!
//! The endpoints of Consul keep their encoders in `api`, because their clients depend on the bytes that Go writes.

pub mod acl;
pub mod agent;
pub mod authority;
pub mod backup;
pub mod capacity;
pub mod comparison;
pub mod generation;
pub mod health;
pub mod history;
pub mod kv_replication;
pub mod lanes;
pub mod recovery;
pub mod snapshot;
pub mod summary;
pub mod takeover;
pub mod top;
pub mod upgrade;
mod values;

pub use values::{InvalidField, Limit, Period};
