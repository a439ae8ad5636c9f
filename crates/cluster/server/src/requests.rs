//! The pipelines of reads, writes, operations and snapshots, which pass each request to its subject.

pub(crate) mod coordinates;
pub(crate) mod core;
mod counted;
mod failover;
mod gate;
pub(crate) mod handlers;
pub(crate) mod operate;
pub(crate) mod own;
mod prepare;
pub(crate) mod read;
mod save;
mod stopping;
mod top;
mod write;
