//! Lists all keys with a prefix for `kv export` and `kv sync`, which must not mistake hidden keys for missing ones.

use anyhow::{Context as _, Result, bail};
use client::{Client, KvPair};

use crate::flags::{Parsed, flags};
use crate::http;

flags! {
    /// The flag of the commands that need all keys with a prefix.
    pub(super) struct PartialFlag {
        /// Go on although access control may hide keys with the prefix from the token.
        allow_partial: bool,
    }
}

/// Returns the keys with a prefix. Without `-allow-partial`, it fails if the token may not read all of them.
pub(super) async fn list_whole(
    client: &Client,
    prefix: &str,
    parsed: &Parsed,
) -> Result<Vec<KvPair>> {
    let listed = client.kv_list(prefix, &http::query_options(parsed)).await;
    let listed = listed.context(http::QUERY_ERROR)?;
    if listed.meta.is_filtered && !PartialFlag::read(parsed).allow_partial {
        let is_folder = prefix.is_empty() || prefix.ends_with('/');
        let slash = if is_folder { "" } else { "end the prefix with a slash if it is a folder, " };
        bail!(
            "Error! The token may not read all keys with the prefix {prefix:?}, so nothing was written\n\
             Grant read on all of them, {slash}or add -allow-partial."
        );
    }
    Ok(listed.value)
}
