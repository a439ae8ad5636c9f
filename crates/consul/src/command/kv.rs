//! `consul kv`: one file for each subcommand, and what several of them share.

mod batch;
pub(super) mod delete;
pub(super) mod export;
pub(super) mod get;
pub(super) mod import;
mod json_array;
mod listing;
pub(super) mod put;
pub(super) mod revert;
mod spool;
pub(super) mod sync;
#[cfg(test)]
mod tests;
pub(super) mod usage;
