//! Reads snapshots and stores, for all commands that can work without the servers.

pub(crate) mod access;
pub(crate) mod connection;
pub(crate) mod convert;
pub(crate) mod point;
pub(crate) mod rebuild;
pub(crate) mod source;
pub(crate) mod storage;
pub(crate) mod stores;
pub(crate) mod survivor;
pub(crate) mod timelines;
pub(crate) mod versions;
mod wrong_key;
