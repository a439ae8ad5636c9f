//! `consul history`: list, follow, undo, purge, status, enable, disable.

mod author;
mod expiry;
mod filter;
pub(super) mod follow;
pub(super) mod list;
pub(super) mod purge;
mod row;
pub(super) mod settings;
mod stored;
#[cfg(test)]
mod tests;
pub(super) mod undo;

use anyhow::{Context as _, Result};
use client::history::Kind;

/// Parses a value of `-kind`.
fn kind(name: &str) -> Result<Kind> {
    Kind::from_name(name).with_context(|| {
        format!("Invalid -kind {name:?}: expected one of {}", Kind::ALL.map(Kind::name).join(", "))
    })
}
