//! Points, refusals and differences of history, as the commands read and print them.

pub(crate) mod diff;
pub(crate) mod explain;
pub(crate) mod restores;

use anyhow::{Result, anyhow};
use client::history::Point;
use model::Text;
use telemetry::escape;

/// Parses the value of a flag that takes a point.
pub(crate) fn point(flag: &str, text: &str) -> Result<Point> {
    api::parse_point(text).map_err(|error| anyhow!("Invalid -{flag} {text:?}: {error}"))
}

pub(crate) fn prefixes(all: &[Text]) -> String {
    or_none(&Vec::from_iter(all.iter().map(|prefix| escape::bytes(prefix))))
}

pub(crate) fn or_none(items: &[String]) -> String {
    if items.is_empty() { "none".to_owned() } else { items.join(", ") }
}
