//! Lists all keys with a prefix for `kv export` and `kv sync`, which must not mistake hidden keys for missing ones.

use anyhow::{Context as _, Result, bail};
use client::{Client, KvPair};

use super::json_array::{self, Element};
use super::spool::{self, Spool};
use crate::flags::{Parsed, flags};
use crate::http;

const BROKEN_OFF: &str = "\nThe list of keys has broken off, perhaps because a server or the agent has stopped. \
                          Nothing was written; repeat the command.";

flags! {
    /// The flag of the commands that need all keys with a prefix.
    pub(super) struct PartialFlag {
        /// Go on although access control may hide keys with the prefix from the token.
        allow_partial: bool,
    }
}

/// The keys with a prefix at one index.
///
/// They are received before the first is used. A slow reader of an export would make the agent close its response.
pub(super) struct Listing {
    json: Spool,
}

impl Listing {
    /// Calls `each` with the keys in their order, until it fails.
    pub(super) fn for_each(&self, mut each: impl FnMut(KvPair) -> Result<()>) -> Result<()> {
        let each_element = |element: Element<KvPair, KvPair>| {
            let (Element::Usual(pair) | Element::Any(pair)) = element;
            each(pair)
        };
        match json_array::for_each(self.json.read_from(0), "a list of keys", each_element) {
            Ok(outcome) => outcome,
            Err(error) => match error.downcast::<serde_json::Error>() {
                Ok(error) => {
                    Err(client::Error::Decode(error.to_string())).context(http::QUERY_ERROR)
                }
                Err(error) => Err(spool::unreadable(&error)),
            },
        }
    }
}

/// Returns the keys with a prefix. Without `-allow-partial`, it fails if the token may not read all of them.
pub(super) async fn list_whole(client: &Client, prefix: &str, parsed: &Parsed) -> Result<Listing> {
    let (options, mut json) = (http::query_options(parsed), Spool::default());
    let meta = client.kv_list_json(prefix, &options, |piece| json.append(piece)).await;
    let has_broken_off = matches!(meta, Err(client::Error::Body(_)));
    let meta = meta.context(http::QUERY_ERROR).map_err(|error| {
        if has_broken_off { wording::cause::append(error, BROKEN_OFF) } else { error }
    })?;
    if meta.is_filtered && !PartialFlag::read(parsed).allow_partial {
        let is_folder = prefix.is_empty() || prefix.ends_with('/');
        let slash = if is_folder { "" } else { "end the prefix with a slash if it is a folder, " };
        bail!(
            "Error! The token may not read all keys with the prefix {prefix:?}, so nothing was written\n\
             Grant read on all of them, {slash}or add -allow-partial."
        );
    }
    Ok(Listing { json })
}
