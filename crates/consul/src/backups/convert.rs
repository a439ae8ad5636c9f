//! `consul snapshot save -for`: snapshots that a release of HashiCorp's Consul can restore.

use anyhow::{Result, anyhow};
use snapshots::Release;

use crate::flags::{Flag, Parsed, flags};

flags! {
    /// Flag for the release that is to read the file.
    struct ForFlag {
        /// Write a file for this release of HashiCorp's Consul, 0.7.1 or current, and list what it can't hold. By default, the
        /// file holds everything.
        for_: String as "release",
    }
}

pub(crate) const FOR: &[Flag] = ForFlag::TABLE;

/// Parses `-for`.
pub(crate) fn release(parsed: &Parsed) -> Result<Option<Release>> {
    parse_release(&ForFlag::read(parsed).for_)
}

/// Parses a value of `-for`.
pub(crate) fn parse_release(text: &str) -> Result<Option<Release>> {
    match text {
        "" => Ok(None),
        "0.7.1" => Ok(Some(Release::Original)),
        "current" => Ok(Some(Release::Current)),
        other => Err(anyhow!("Unknown release {other:?} in -for: expected 0.7.1 or current")),
    }
}
