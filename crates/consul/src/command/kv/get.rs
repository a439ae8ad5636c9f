//! `consul kv get`.

use std::borrow::Cow;

use anyhow::{Context as _, Result};
use bytes::Bytes;
use client::KvPair;
use telemetry::escape;

use crate::backups::access::Access;
use crate::backups::{point, source, storage};
use crate::console::Console;
use crate::flags::{Argument, Flag, Parsed, Syntax, flags};
use crate::history;
use crate::http::{self, with_client};
use crate::keys::reader::Reader;
use crate::keys::{resolve_key, strip_slash, too_many};
use crate::outcome::{Failure, OK, Status};
use crate::output::{self, print_chunked};

flags! {
    /// Flags of `kv get`.
    struct GetFlags {
        /// Read the keys as they were at a point in history: an index, a time with its zone, or an age such as 10m. Needs write
        /// access to them.
        at: Option<String> as "point",
        /// Encode values in base64.
        base64: bool,
        /// Print the metadata of each key as well.
        detailed: bool,
        /// Print only keys, without values.
        keys: bool,
        /// Print all keys that start with KEY_OR_PREFIX.
        recurse: bool,
        /// With -keys, cut keys after the first separator behind the prefix, so that a directory is one line. Set it to an empty
        /// string to list all keys.
        separator: String as "text" = "/",
        /// Read the continuous backup in this store instead of the servers: a directory or a URL. Without -at, read its latest
        /// point.
        store: Option<String> as "store",
    }
}

/// The flags of `kv get` that complete `-store`.
const STORE_FLAGS: [&[Flag]; 4] =
    [source::IDENTITY, point::TIMELINE, storage::FILES, storage::STORAGE_FLAGS];

pub(crate) const GET: Syntax = Syntax {
    name: "kv get",
    arguments: &[Argument::text("[KEY_OR_PREFIX]")],
    summary: "Retrieve or list data from the KV store",
    about: "Print the value of a key. With -recurse, print all keys that start with a prefix and their values; with \
            -keys, print only the keys.",
    example: "consul kv get config/db\n\
              consul kv get -detailed config/db\n\
              consul kv get -recurse config/\n\
              consul kv get -at=10m config/db\n\
              consul kv get -store=/mnt/backups -identity=recovery.key -at=30d config/db\n\
              consul kv get -keys -separator= config/",
    flags: &[
        GetFlags::TABLE,
        output::FORMAT,
        STORE_FLAGS[0],
        STORE_FLAGS[1],
        http::AGENT,
        http::DATACENTER,
        http::STALE,
        STORE_FLAGS[2],
        STORE_FLAGS[3],
    ],
};

pub(crate) fn get(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = GetFlags::read(parsed);
    let listing = flags.keys || flags.recurse;
    let key = match &parsed.arguments[..] {
        [] => "",
        [key] => strip_slash(key),
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    if key.is_empty() && !listing {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    if let Some(store) = &flags.store {
        let at = flags.at.as_deref().unwrap_or("latest");
        let wish = point::named(at, parsed)?;
        let built = point::build(Some(store), &wish, &Access::read(parsed), console)?;
        // Like the servers, it removes a leading slash unless keys have one.
        let typed = parsed.arguments.first().filter(|it| *it != key && !key.is_empty());
        let is_stored = |typed: &&String| {
            built.entries(typed, listing).first().is_some_and(|it| it.key().starts_with(b"/"))
        };
        let key = typed.filter(is_stored).map_or(key, String::as_str);
        http::block_on(print_keys(&Reader::Store(&built), key, &flags, parsed, console))?;
        return Ok(OK);
    }
    if STORE_FLAGS.iter().any(|it| parsed.has_any(it)) {
        return Err(Failure::usage("-identity, -timeline and the flags of stores require -store"));
    }
    with_client(parsed, console, async |client, console| {
        let at = flags.at.as_deref().map(|text| history::point("at", text)).transpose()?;
        let reader = Reader::Servers(client, http::query_options(parsed), at);
        let key = resolve_key(client, parsed, listing).await?;
        print_keys(&reader, &key, &flags, parsed, console).await
    })
}

/// Prints the result of `kv get`.
async fn print_keys(
    reader: &Reader<'_>,
    key: &str,
    flags: &GetFlags,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    if output::wants_json(parsed)? {
        let json = get_json(reader, flags, key).await?;
        console.println(json.with_context(|| no_key(key))?);
        return Ok(());
    }
    if flags.keys {
        let keys = list_keys(reader, flags, key).await?;
        // With both flags, the details are printed without the values.
        if !(flags.recurse && flags.detailed) {
            return print_chunked(console, keys.iter(), |text, key| {
                text.extend_from_slice(escape::field(key).as_bytes());
                text.push(b'\n');
            });
        }
    }
    let encode = flags.base64;
    let detailed = flags.detailed;
    if flags.recurse {
        let pairs = reader.list(key).await?;
        let mut first = true;
        // A line break in a value would look like another key.
        let on_terminal = console.stdout_is_terminal;
        return print_chunked(console, pairs.iter(), |text, pair| {
            let value = shown_value(pair, encode);
            let value = escape_on_terminal(&value, on_terminal);
            if !detailed {
                text.extend_from_slice(escape::field(&pair.key).as_bytes());
                text.push(b':');
                text.extend_from_slice(&value);
                text.push(b'\n');
                return;
            }
            if !std::mem::take(&mut first) {
                text.push(b'\n');
            }
            write_details(text, pair, (!flags.keys).then_some(&*value));
        });
    }
    let pair = reader.get(key).await?.with_context(|| no_key(key))?;
    let value = shown_value(&pair, encode);
    print_chunked(console, [&pair].into_iter(), |text, pair| {
        if detailed {
            write_details(text, pair, Some(&value));
        } else {
            text.extend_from_slice(&value);
            text.push(b'\n');
        }
    })
}

/// Returns the result of `kv get` as JSON; `None` if the one key doesn't exist.
async fn get_json(reader: &Reader<'_>, flags: &GetFlags, key: &str) -> Result<Option<String>> {
    Ok(if flags.keys {
        Some(output::to_json(&list_keys(reader, flags, key).await?))
    } else if flags.recurse {
        Some(output::to_json(&reader.list(key).await?))
    } else {
        reader.get(key).await?.as_ref().map(output::to_json)
    })
}

/// Returns the result of `kv get -keys`. `-recurse` turns the separator off.
async fn list_keys(reader: &Reader<'_>, flags: &GetFlags, prefix: &str) -> Result<Vec<String>> {
    reader.keys(prefix, if flags.recurse { "" } else { &flags.separator }).await
}

fn no_key(key: &str) -> String {
    format!("Error! No key exists at: {key}")
}

fn shown_value(pair: &KvPair, encode: bool) -> Bytes {
    if encode {
        Bytes::from(base64_simd::STANDARD.encode_to_string(&pair.value))
    } else {
        pair.value.clone()
    }
}

/// Escapes control characters of a value for a terminal, so that it can't forge lines. A pipe gets the stored bytes.
fn escape_on_terminal(bytes: &[u8], on_terminal: bool) -> Cow<'_, [u8]> {
    if on_terminal { Cow::Owned(escape::bytes(bytes).into_bytes()) } else { Cow::Borrowed(bytes) }
}

/// Appends the details of a key, one field per line.
fn write_details(text: &mut Vec<u8>, pair: &KvPair, value: Option<&[u8]>) {
    let session = if pair.session.is_empty() { "-" } else { &pair.session };
    let lines = format!(
        "CreateIndex      {}\nFlags            {}\nKey              {}\nLockIndex        {}\n\
         ModifyIndex      {}\nSession          {session}\n",
        pair.create_index,
        pair.flags,
        escape::field(&pair.key),
        pair.lock_index,
        pair.modify_index
    );
    text.extend_from_slice(lines.as_bytes());
    if let Some(value) = value {
        text.extend_from_slice(b"Value            ");
        text.extend_from_slice(value);
        text.push(b'\n');
    }
}
