//! `consul history`: list, follow, undo, purge, status, enable, disable.

mod author;
pub(super) mod diff;
mod expiry;
pub(super) mod explain;
mod filter;
pub(super) mod follow;
pub(super) mod list;
pub(super) mod purge;
pub(super) mod restores;
mod row;
pub(super) mod settings;
mod stored;
#[cfg(test)]
mod tests;
pub(super) mod undo;

use anyhow::{Context as _, Result, anyhow};
use client::history::{Kind, Point};

/// Parses the value of a flag that takes a point.
pub(super) fn point(flag: &str, text: &str) -> Result<Point> {
    api::parse_point(text).map_err(|error| anyhow!("Invalid -{flag} {text:?}: {error}"))
}

/// Parses a value of `-kind`.
fn kind(name: &str) -> Result<Kind> {
    Kind::from_name(name).with_context(|| {
        format!("Invalid -kind {name:?}: expected one of {}", Kind::ALL.map(Kind::name).join(", "))
    })
}
