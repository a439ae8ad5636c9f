//! Keys as users name them on a command line, with or without a leading slash.

pub(crate) mod neighbours;
pub(crate) mod reader;

use anyhow::{Context as _, Result};
use client::Client;

use crate::flags::Parsed;
use crate::http;

/// Removes the leading slash that users write because keys look like paths.
pub(crate) fn strip_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Returns the key or prefix on the command line, as it is stored.
pub(crate) async fn resolve_key(
    client: &Client,
    parsed: &Parsed,
    is_prefix: bool,
) -> Result<String> {
    let typed = parsed.arguments.first().map_or("", String::as_str);
    let stored = stored_name(client, typed, is_prefix, &http::query_options(parsed)).await;
    stored.map(str::to_owned).context(http::QUERY_ERROR)
}

/// Returns a key or prefix without its leading slash, unless stored keys start with one.
///
/// Our servers resolve this by themselves, but HashiCorp's don't. So the slash is sent only if such keys exist.
pub(crate) async fn stored_name<'a>(
    client: &Client,
    typed: &'a str,
    is_prefix: bool,
    options: &client::QueryOptions,
) -> Result<&'a str, client::Error> {
    let key = strip_slash(typed);
    if key.is_empty() || key == typed {
        return Ok(key);
    }
    let stored = match client.kv_keys(typed, "/", options).await {
        Ok(listed) => listed.value,
        // The token may still have access to the name without the slash.
        Err(client::Error::Unexpected { code: 403, .. }) => Vec::new(),
        Err(error) => return Err(error),
    };
    let is_stored = stored
        .iter()
        .any(|stored| if is_prefix { stored.starts_with(typed) } else { stored == typed });
    Ok(if is_stored { typed } else { key })
}

pub(crate) fn too_many(expected: &str, given: usize) -> String {
    format!("Too many arguments (expected {expected}, got {given})")
}
