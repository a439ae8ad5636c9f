//! `consul kv`: get, put, delete, export, import, sync, usage.

mod import;
pub(super) mod neighbours;
mod reader;
pub(super) mod sync;
pub(super) mod usage;

use std::borrow::Cow;
use std::io::Read;

use anyhow::{Context as _, Result, anyhow, bail};
use bytes::Bytes;
use client::{Client, DeleteCondition, KvPair, KvPut, PutCondition};
use serde::Serialize;
use serde_json::json;

use self::neighbours::Matches;
use self::reader::Reader;
use super::http::{self, with_client};
use super::outcome::{Failure, OK, Status};
use super::progress::ProgressMeter;
use super::{history, output, snapshot};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, flags};
use telemetry::escape;

flags! {
    /// Flags of `kv delete`.
    struct DeleteFlags {
        /// Delete the key only if its ModifyIndex is still -modify-index.
        cas: bool,
        /// Expected ModifyIndex of the key, with -cas.
        modify_index: Option<u64> as "index",
        /// Delete all keys that start with KEY_OR_PREFIX; / stands for all keys.
        recurse: bool,
    }
}

pub(super) const DELETE: Syntax = Syntax {
    name: "kv delete",
    arguments: "KEY_OR_PREFIX",
    summary: "Remove data from the KV store",
    about: "Delete a key, or with -recurse all keys that start with a prefix. A prefix that matches a folder and \
            other names too is refused. Deleting \
            a key that doesn't exist is no error.",
    example: "consul kv delete config/db\n\
              consul kv delete -recurse config/\n\
              consul kv delete -cas -modify-index=42 config/db",
    flags: &[DeleteFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

flags! {
    /// The flag of the commands that need all keys with a prefix.
    struct PartialFlag {
        /// Go on although access control may hide keys with the prefix from the token.
        allow_partial: bool,
    }
}

pub(super) const EXPORT: Syntax = Syntax {
    name: "kv export",
    arguments: "[PREFIX]",
    summary: "Export part of the KV tree in JSON format",
    about: "Print all keys that start with PREFIX, with their values and flags, as a JSON array for kv import. Without \
            PREFIX, print all keys. Locks aren't exported. It fails if the token may not read all of PREFIX.",
    example: "consul kv export config/ > config.json",
    flags: &[PartialFlag::TABLE, output::ONLY_JSON, http::AGENT, http::DATACENTER, http::STALE],
};

flags! {
    /// Flags of `kv get`.
    struct GetFlags {
        /// Read the keys as they were at a point in history: an index, a time with its zone, or an age such as -10m. Needs write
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
const STORE_FLAGS: [&[Flag]; 4] = [
    snapshot::IDENTITY,
    snapshot::point::TIMELINE,
    snapshot::agent::FILES,
    snapshot::agent::STORAGE_FLAGS,
];

pub(super) const GET: Syntax = Syntax {
    name: "kv get",
    arguments: "[KEY_OR_PREFIX]",
    summary: "Retrieve or list data from the KV store",
    about: "Print the value of a key. With -recurse, print all keys that start with a prefix and their values; with \
            -keys, print only the keys.",
    example: "consul kv get config/db\n\
              consul kv get -detailed config/db\n\
              consul kv get -recurse config/\n\
              consul kv get -at=-10m config/db\n\
              consul kv get -store=/mnt/backups -identity=recovery.key -at=-30d config/db\n\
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

flags! {
    /// Flags of `kv import`.
    struct ImportFlags {
        /// Write the keys below this prefix; a slash separates it from each key.
        prefix: String as "prefix",
    }
}

pub(super) const IMPORT: Syntax = Syntax {
    name: "kv import",
    arguments: "DATA",
    summary: "Import part of the KV tree in JSON format",
    about: "Write the keys of a JSON array in the format of kv export. DATA is the JSON text, @ and the name of a file, \
            or - for standard input. All entries are validated before the first is written. The keys are written in \
            order; the first error ends the import.",
    example: "consul kv import @config.json\n\
              consul kv export config/ | consul kv import -http-addr=other:8500 -",
    flags: &[ImportFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

flags! {
    /// Flags of `kv put`.
    struct PutFlags {
        /// Acquire the lock on the key for -session.
        acquire: bool,
        /// Decode DATA from base64 before writing it.
        base64: bool,
        /// Write only if the key's ModifyIndex is still -modify-index; 0 requires that the key doesn't exist.
        cas: bool,
        /// Unsigned integer to store with the value.
        flags: u64 as "number",
        /// Expected ModifyIndex of the key, with -cas.
        modify_index: Option<u64> as "index",
        /// Release the lock on the key for -session.
        release: bool,
        /// ID of the session for -acquire and -release.
        session: String as "id",
    }
}

pub(super) const PUT: Syntax = Syntax {
    name: "kv put",
    arguments: "KEY [DATA]",
    summary: "Set or update data in the KV store",
    about: "Set the value of a key, and create the key if it doesn't exist. DATA is the value, @ and the name of a file, \
            or - for standard input. Without DATA, the value is empty.",
    example: "consul kv put config/db 10.0.0.5\n\
              consul kv put config/motd @/etc/motd\n\
              consul kv put -cas -modify-index=42 config/db 10.0.0.6\n\
              consul kv put -acquire -session=5dbf0f0c-0b4c-4d0f-9a5e-3b7a3f7a8f2c leader me",
    flags: &[PutFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

/// Maximum size of a value to read from a file or standard input. Servers accept 512 KiB.
const VALUE_SIZE_MAX: u64 = 64 << 20;

/// Maximum size of an import; a million keys of 256 bytes need a tenth of it.
const IMPORT_SIZE_MAX: u64 = 4 << 30;

pub(super) fn get(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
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
        let wish = snapshot::point::named(at, parsed)?;
        let built =
            snapshot::point::build(Some(store), &wish, &snapshot::Access::read(parsed), console)?;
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

pub(super) fn put(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = PutFlags::read(parsed);
    let (key, data) = match &parsed.arguments[..] {
        [] => return Err(Failure::usage("Error! Missing KEY argument")),
        [key] => (strip_slash(key), ""),
        [key, data] => (strip_slash(key), data.as_str()),
        more => return Err(Failure::usage(too_many("1 or 2", more.len()))),
    };
    if key.is_empty() {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    let session = flags.session;
    let locking = flags.acquire || flags.release;
    if locking && session.is_empty() {
        let message = "Error! Missing -session (required with -acquire and -release)";
        return Err(Failure::usage(message));
    }
    let condition = if flags.cas {
        // An index of 0 means "only if the key doesn't exist", as in the API.
        PutCondition::Unchanged(flags.modify_index.unwrap_or(0))
    } else if flags.acquire {
        PutCondition::Acquire(session)
    } else if flags.release {
        PutCondition::Release(session)
    } else {
        PutCondition::Always
    };
    let mut value = read_data(data, VALUE_SIZE_MAX, console)?;
    if flags.base64 {
        let decoded = base64_simd::STANDARD.decode_to_vec(value.trim_ascii());
        value = decoded.ok().context("Error! Cannot base 64 decode data")?;
    }
    let put = KvPut { key: key.to_owned(), value: value.into(), flags: flags.flags, condition };
    with_client(parsed, console, async |client, console| {
        let put = KvPut { key: resolve_key(client, parsed, false).await?, ..put };
        let written = client
            .kv_put(&put, &http::write_options(parsed))
            .await
            .context("Error! Failed writing data")?;
        let key = &put.key;
        let line = match (&put.condition, written) {
            (PutCondition::Always | PutCondition::Unchanged(_), true) => {
                format!("Success! Data written to: {key}")
            }
            (PutCondition::Acquire(_), true) => format!("Success! Lock acquired on: {key}"),
            (PutCondition::Release(_), true) => format!("Success! Lock released on: {key}"),
            (PutCondition::Unchanged(_), false) => {
                bail!("Error! Did not write to {key}: CAS failed")
            }
            (PutCondition::Acquire(_), false) => bail!("Error! Did not acquire lock"),
            (PutCondition::Release(_), false) => bail!("Error! Did not release lock"),
            (PutCondition::Always, false) => bail!("Error! Did not write to {key}"),
        };
        output::report(parsed, console, line, &json!({"Key": key}));
        Ok(())
    })
}

pub(super) fn delete(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = DeleteFlags::read(parsed);
    let key = match &parsed.arguments[..] {
        // An unset variable in a script must not delete everything.
        [] if flags.recurse => {
            let message = "Error! Missing KEY argument\nTo delete all keys, pass / as the prefix.";
            return Err(Failure::usage(message));
        }
        [] => return Err(Failure::usage("Error! Missing KEY argument")),
        [key] => strip_slash(key),
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    let (cas, recurse) = (flags.cas, flags.recurse);
    if key.is_empty() && !recurse {
        return Err(Failure::usage("Error! Missing KEY argument"));
    }
    let problem = match (cas, recurse, flags.modify_index.is_some()) {
        (true, true, _) => Some("Cannot specify both -cas and -recurse!"),
        (true, false, false) => Some("Must specify -modify-index with -cas!"),
        (false, _, true) => Some("Cannot specify -modify-index without -cas!"),
        (true, false, true) | (false, _, false) => None,
    };
    if let Some(problem) = problem {
        return Err(Failure::usage(problem));
    }
    with_client(parsed, console, async |client, console| {
        let options = http::write_options(parsed);
        let key = &resolve_key(client, parsed, recurse).await?;
        if recurse {
            if let Some(mut matches) = Matches::of(key) {
                matches.add_present(client, &http::query_options(parsed)).await?;
                matches.refuse_neighbours()?;
            }
            let deleted = client.kv_delete_tree(key, &options).await;
            deleted.with_context(|| format!("Error! Did not delete prefix {key}"))?;
            let text = format!("Success! Deleted keys with prefix: {key}");
            output::report(parsed, console, text, &json!({"Prefix": key}));
            return Ok(());
        }
        let condition =
            flags.modify_index.map_or(DeleteCondition::Always, DeleteCondition::Unchanged);
        let deleted = client.kv_delete(key, condition, &options).await;
        if !deleted.with_context(|| format!("Error! Did not delete key {key}"))? {
            bail!("Error! Did not delete key {key}: CAS failed");
        }
        output::report(
            parsed,
            console,
            format!("Success! Deleted key: {key}"),
            &json!({"Key": key}),
        );
        Ok(())
    })
}

/// An entry of `kv export`.
#[derive(Debug, Serialize)]
struct ExportedPair {
    key: String,
    flags: u64,
    value: String,
}

pub(super) fn export(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if let more @ [_, _, ..] = &parsed.arguments[..] {
        return Err(Failure::usage(too_many("1", more.len())));
    }
    with_client(parsed, console, async |client, console| {
        let prefix = &resolve_key(client, parsed, true).await?;
        let pairs = list_whole(client, prefix, parsed).await?;
        let mut first = true;
        let begun = if pairs.is_empty() { "[]\n" } else { "[" };
        console.write(begun.as_bytes()).map_err(|error| output_error(&error))?;
        print_chunked(console, pairs.iter(), |text, pair| {
            text.extend_from_slice(if std::mem::take(&mut first) { b"\n\t" } else { b",\n\t" });
            let exported = ExportedPair {
                key: pair.key.clone(),
                flags: pair.flags,
                value: base64_simd::STANDARD.encode_to_string(&pair.value),
            };
            // Indented by one level, as an element of the array.
            let json = pretty_json(&exported, b"\t");
            text.extend_from_slice(json.replace('\n', "\n\t").as_bytes());
        })?;
        if pairs.is_empty() {
            return Ok(());
        }
        console.write(b"\n]\n").map_err(|error| output_error(&error))
    })
}

/// Returns the keys with a prefix. Without `-allow-partial`, it fails if the token may not read all of them.
async fn list_whole(client: &Client, prefix: &str, parsed: &Parsed) -> Result<Vec<KvPair>> {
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

pub(super) fn import(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let data = match &parsed.arguments[..] {
        [] => return Err(Failure::usage("Error! Missing DATA argument")),
        [data] if data.is_empty() => {
            return Err(Failure::usage("Error! Empty DATA argument"));
        }
        [data] => data,
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    let puts = read_data(data, IMPORT_SIZE_MAX, console).and_then(|json| import::decode(&json));
    let mut puts = puts.map_err(|reason| {
        if std::path::Path::new(data).is_file() {
            anyhow!("{reason:#}; to read the file, pass @{data}")
        } else {
            reason
        }
    })?;
    let ImportFlags { prefix } = ImportFlags::read(parsed);
    let prefix = prefix.trim_matches('/');
    for put in puts.iter_mut().filter(|_| !prefix.is_empty()) {
        put.key = format!("{prefix}/{}", strip_slash(&put.key));
    }
    for (first, last) in import::conflicting_duplicates(&puts) {
        let key = &puts[last].key;
        console.eprintln(format_args!(
            "duplicate key {key:?} in entries {} and {}: the last one wins",
            first + 1,
            last + 1
        ));
    }
    with_client(parsed, console, async |client, console| {
        let options = http::write_options(parsed);
        // Under a small budget, one transaction is paid for over minutes.
        let client = client.clone().with_retry_timeout(std::time::Duration::from_secs(600));
        let mut rest = &puts[..];
        let mut count = 0;
        let is_json = output::json_is_chosen(parsed);
        let progress = ProgressMeter::of_keys("Importing", puts.len(), console);
        while !rest.is_empty() {
            let (batch, after) = rest.split_at(batch_len(rest));
            rest = after;
            // Write many keys in one transaction. If that fails, write them one by one to find out which key is at fault.
            let (mut together, mut unknown_end) = (false, 0);
            if batch.len() > 1 {
                match client.kv_put_all(batch, &options).await {
                    Ok(is_written) => together = is_written,
                    Err(full) if full.is_full() => {
                        return Err(import::stopped(full.into(), &puts, count, 0));
                    }
                    Err(error) if error.is_refusal() => {}
                    Err(_) => unknown_end = count + batch.len(),
                }
            }
            for put in batch {
                let key = &put.key;
                if !together {
                    let written = if is_canonical(key) {
                        client.kv_put(put, &options).await
                    } else {
                        client.kv_put_all(std::slice::from_ref(put), &options).await
                    };
                    let failed = |reason| import::stopped(reason, &puts, count, unknown_end);
                    match written {
                        Ok(true) => {}
                        Ok(false) => return Err(failed(anyhow!("rejected by the server"))),
                        Err(reason) => return Err(failed(reason.into())),
                    }
                }
                count += 1;
                if !is_json {
                    let line = format!("Imported: {}", console.escape(key));
                    progress.println(console, &line);
                }
                progress.advance(1);
            }
        }
        drop(progress);
        if is_json {
            let keys = Vec::from_iter(puts.iter().map(|put| &put.key));
            output::print_json(console, &json!({"Imported": keys}));
        }
        Ok(())
    })
}

/// Returns the number of keys for the next transaction, at least 1, well below the servers' limits.
fn batch_len(puts: &[KvPut]) -> usize {
    fitting(puts.iter().map(|put| put.key.len() + put.value.len()))
}

/// Like [`batch_len`], for writes with these sizes.
fn fitting(sizes: impl Iterator<Item = usize>) -> usize {
    const COUNT_MAX: usize = 64;
    const SIZE_MAX: usize = 256 << 10;
    let mut size = 0;
    let fits = |more: &usize| {
        size += more;
        size <= SIZE_MAX
    };
    sizes.take(COUNT_MAX).take_while(fits).count().max(1)
}

/// Reads a DATA argument: the text itself, or the content of a file or of standard input.
pub(super) fn read_data(data: &str, size_max: u64, console: &mut Console<'_>) -> Result<Vec<u8>> {
    read_argument(data, size_max, console).map_err(|error| anyhow!("Error! {error:#}"))
}

/// Like [`read_data`], for commands that begin an error with their own words.
pub(super) fn read_argument(
    data: &str,
    size_max: u64,
    console: &mut Console<'_>,
) -> Result<Vec<u8>> {
    let mut bytes = Vec::new();
    let read = if data == "-" {
        console.stdin.take(size_max + 1).read_to_end(&mut bytes)
    } else if let Some(path) = data.strip_prefix('@') {
        std::fs::File::open(path)
            .and_then(|file| file.take(size_max + 1).read_to_end(&mut bytes))
            .map_err(|error| {
                std::io::Error::other(format!("open {path}: {}", gocompat::reason(&error)))
            })
    } else {
        return Ok(data.as_bytes().to_vec());
    };
    match read {
        Err(error) if data == "-" => Err(anyhow!("Failed to read stdin: {error}")),
        Err(error) => Err(anyhow!("Failed to read file: {error}")),
        Ok(size) if size as u64 > size_max => {
            Err(anyhow!("Data exceeds the limit of {} MiB", size_max >> 20))
        }
        Ok(_) => Ok(bytes),
    }
}

/// Removes the leading slash that users write because keys look like paths.
pub(super) fn strip_slash(key: &str) -> &str {
    key.strip_prefix('/').unwrap_or(key)
}

/// Returns the key or prefix on the command line, as it is stored.
pub(super) async fn resolve_key(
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
pub(super) async fn stored_name<'a>(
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

/// Returns whether a key can be written through its URL. Servers clean paths; the body of a transaction is left as it is.
fn is_canonical(key: &str) -> bool {
    let inner = key.strip_suffix('/').unwrap_or(key);
    inner.split('/').all(|segment| !matches!(segment, "" | "." | ".."))
}

pub(super) fn too_many(expected: &str, given: usize) -> String {
    format!("Too many arguments (expected {expected}, got {given})")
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

pub(super) fn pretty_json(value: &impl Serialize, indent: &[u8]) -> String {
    let mut json = Vec::new();
    let formatter = serde_json::ser::PrettyFormatter::with_indent(indent);
    let mut serializer = serde_json::Serializer::with_formatter(&mut json, formatter);
    value.serialize(&mut serializer).expect("plain data always has a JSON form");
    String::from_utf8(json).expect("JSON is text")
}

/// Prints items in chunks, to limit both memory and the number of writes.
fn print_chunked<T>(
    console: &mut Console<'_>,
    items: impl Iterator<Item = T>,
    mut render: impl FnMut(&mut Vec<u8>, T),
) -> Result<()> {
    const PIECE_SIZE: usize = 64 << 10;
    let mut piece = Vec::new();
    for item in items {
        render(&mut piece, item);
        if piece.len() >= PIECE_SIZE {
            console.write(&piece).map_err(|error| output_error(&error))?;
            piece.clear();
        }
    }
    console.write(&piece).map_err(|error| output_error(&error))
}

fn output_error(reason: &std::io::Error) -> anyhow::Error {
    anyhow!("Error writing the result: {}", gocompat::reason(reason))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command::mock_agent::{MockAgent, MockResponse, ReceivedRequest};
    use crate::console::tests::{Output, consul, on_terminal};

    const PAIRS: &str = r#"[
        {"LockIndex":0,"Key":"foo/a","Flags":7,"Value":"NQ==","CreateIndex":17,"ModifyIndex":18},
        {"LockIndex":1,"Key":"foo/b","Flags":0,"Value":null,"Session":"s1","CreateIndex":19,"ModifyIndex":20}]"#;

    fn agent(received: &ReceivedRequest) -> MockResponse {
        match received.line.as_str() {
            line if line.starts_with("PUT") || line.starts_with("DELETE") => {
                let conditional =
                    ["cas=", "acquire=", "release="].iter().any(|part| line.contains(part));
                MockResponse::ok(if conditional && line.contains("held") {
                    "false"
                } else {
                    "true"
                })
            }
            line if line.contains("keys=") => MockResponse::ok(r#"["foo/","top"]"#),
            line if line.contains("missing") => MockResponse::status(404, ""),
            line if line.contains("secret") => MockResponse::status(403, "Permission denied"),
            line if line.contains("recurse=") => MockResponse::ok(PAIRS),
            _ => MockResponse::ok(format!(
                "[{}]",
                PAIRS.trim().trim_matches(['[', ']']).split("},").next().unwrap().to_owned() + "}"
            )),
        }
    }

    fn run(mock: &MockAgent, line: &[&str], input: &[u8]) -> Output {
        let (words, rest) = line.split_at(2);
        let address = format!("-http-addr={}", mock.address);
        consul(&[words, &[&address], rest].concat(), input, &[])
    }

    #[test]
    fn requests_and_output_of_every_command() {
        let mock = MockAgent::tcp(agent);
        let detailed = "CreateIndex      17\nFlags            7\nKey              foo/a\nLockIndex        0\n\
                        ModifyIndex      18\nSession          -\nValue            5\n";
        let both = format!(
            "{detailed}\nCreateIndex      19\nFlags            0\nKey              foo/b\nLockIndex        1\n\
             ModifyIndex      20\nSession          s1\nValue            \n"
        );
        let exported = "[\n\t{\n\t\t\"key\": \"foo/a\",\n\t\t\"flags\": 7,\n\t\t\"value\": \"NQ==\"\n\t},\
                        \n\t{\n\t\t\"key\": \"foo/b\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"\"\n\t}\n]\n";
        let cases: &[(&[&str], &str, u8, &str)] = &[
            (&["kv", "get", "foo/a"], "GET /v1/kv/foo/a", 0, "5\n"),
            (&["kv", "get", "-base64", "foo/a"], "GET /v1/kv/foo/a", 0, "NQ==\n"),
            (&["kv", "get", "-detailed", "foo/a"], "GET /v1/kv/foo/a", 0, detailed),
            (
                &["kv", "get", "missing"],
                "GET /v1/kv/missing",
                1,
                "Error! No key exists at: missing\n",
            ),
            (
                &["kv", "get", "secret"],
                "GET /v1/kv/secret",
                1,
                "Error querying Consul agent: Unexpected response code: 403 (Permission denied)\nNo ACL token was given, and access control denies or hides results: set CONSUL_HTTP_TOKEN, or use -token-file\n",
            ),
            (
                &["kv", "get", "-recurse", "foo/"],
                "GET /v1/kv/foo/?recurse=",
                0,
                "foo/a:5\nfoo/b:\n",
            ),
            (&["kv", "get", "-recurse", "missing"], "GET /v1/kv/missing?recurse=", 0, ""),
            (&["kv", "get", "-recurse", "-detailed"], "GET /v1/kv/?recurse=", 0, &both),
            (
                &["kv", "get", "-recurse", "-base64"],
                "GET /v1/kv/?recurse=",
                0,
                "foo/a:NQ==\nfoo/b:\n",
            ),
            (&["kv", "get", "-keys", "-recurse"], "GET /v1/kv/?keys=", 0, "foo/\ntop\n"),
            (&["kv", "get", "-keys", "-separator=", "x"], "GET /v1/kv/x?keys=", 0, "foo/\ntop\n"),
            (&["kv", "get", "-stale", "-datacenter=d", "a"], "GET /v1/kv/a?dc=d&stale=", 0, "5\n"),
            (&["kv", "put", "k", "v"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
            (&["kv", "put", "k", "-5"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
            (&["kv", "put", "k"], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
            (&["kv", "put", "k", ""], "PUT /v1/kv/k", 0, "Success! Data written to: k\n"),
            (
                &["kv", "put", "-flags=9", "-datacenter=d", "k", "v"],
                "PUT /v1/kv/k?dc=d&flags=9",
                0,
                "Success! Data written to: k\n",
            ),
            (
                &["kv", "put", "-cas", "-modify-index=3", "k", "v"],
                "PUT /v1/kv/k?cas=3",
                0,
                "Success! Data written to: k\n",
            ),
            (
                &["kv", "put", "-cas", "-modify-index=0", "held", "v"],
                "PUT /v1/kv/held?cas=0",
                1,
                "Error! Did not write to held: CAS failed\n",
            ),
            (
                &["kv", "put", "-acquire", "-session=s", "k"],
                "PUT /v1/kv/k?acquire=s",
                0,
                "Success! Lock acquired on: k\n",
            ),
            (
                &["kv", "put", "-acquire", "-session=s", "held"],
                "PUT /v1/kv/held?acquire=s",
                1,
                "Error! Did not acquire lock\n",
            ),
            (
                &["kv", "put", "-release", "-session=s", "k"],
                "PUT /v1/kv/k?release=s",
                0,
                "Success! Lock released on: k\n",
            ),
            (
                &["kv", "put", "-release", "-session=s", "held"],
                "PUT /v1/kv/held?release=s",
                1,
                "Error! Did not release lock\n",
            ),
            (&["kv", "delete", "k"], "DELETE /v1/kv/k", 0, "Success! Deleted key: k\n"),
            (
                &["kv", "delete", "-recurse", "p/"],
                "DELETE /v1/kv/p/?recurse=",
                0,
                "Success! Deleted keys with prefix: p/\n",
            ),
            (
                &["kv", "delete", "-recurse", "/"],
                "DELETE /v1/kv/?recurse=",
                0,
                "Success! Deleted keys with prefix: \n",
            ),
            (
                &["kv", "delete", "-cas", "-modify-index=3", "held"],
                "DELETE /v1/kv/held?cas=3",
                1,
                "Error! Did not delete key held: CAS failed\n",
            ),
            (&["kv", "export", "foo/"], "GET /v1/kv/foo/?recurse=", 0, exported),
            (&["kv", "export", "missing"], "GET /v1/kv/missing?recurse=", 0, "[]\n"),
        ];
        for (line, request, status, output) in cases {
            let printed = run(&mock, line, b"");
            assert_eq!((printed.text(), printed.status), (*output, *status), "{line:?}");
            assert_eq!(printed.stderr.is_empty(), *status == 0, "{line:?}");
            assert_eq!(mock.request_lines(), [*request], "{line:?}");
        }
    }

    #[test]
    fn a_folder_without_its_slash_does_not_delete_its_neighbours() {
        let mock = MockAgent::tcp(|_| MockResponse::ok(r#"["app-billing/","app/"]"#));
        let printed = run(&mock, &["kv", "delete", "-recurse", "app"], b"");
        assert_eq!(printed.status, 1);
        assert!(printed.stderr.contains("For the folder, pass app/\n"), "{printed:?}");
        assert_eq!(mock.request_lines(), ["GET /v1/kv/app?keys=&separator=%2F"]);
    }

    /// A transaction can store a key with a leading slash.
    #[test]
    fn a_leading_slash_is_removed_unless_keys_have_one() {
        let mock = MockAgent::tcp(|received| match received.line.as_str() {
            "GET /v1/kv//old?keys=&separator=%2F" | "GET /v1/kv//ol?keys=&separator=%2F" => {
                MockResponse::ok(r#"["/old","/old/"]"#)
            }
            "GET /v1/kv//new?keys=&separator=%2F" | "GET /v1/kv/new?keys=&separator=%2F" => {
                MockResponse::status(404, "")
            }
            "GET /v1/kv//denied?keys=&separator=%2F" => {
                MockResponse::status(403, "Permission denied")
            }
            // Response of a server that cleans the path by itself.
            "GET /v1/kv//clean?keys=&separator=%2F" => MockResponse::ok(r#"["clean"]"#),
            line if line.contains("keys=") => panic!("{line}"),
            _ => agent(received),
        });
        for (line, request) in [
            (&["kv", "get", "/old"][..], "GET /v1/kv//old"),
            (&["kv", "get", "/new"], "GET /v1/kv/new"),
            (&["kv", "get", "/denied"], "GET /v1/kv/denied"),
            (&["kv", "get", "/clean"], "GET /v1/kv/clean"),
            (&["kv", "get", "/ol"], "GET /v1/kv/ol"),
            (&["kv", "get", "-recurse", "/ol"], "GET /v1/kv//ol?recurse="),
            (&["kv", "put", "/old", "-5"], "PUT /v1/kv//old"),
            (&["kv", "put", "/new", "-5"], "PUT /v1/kv/new"),
            (&["kv", "delete", "/old"], "DELETE /v1/kv//old"),
            (&["kv", "delete", "/new"], "DELETE /v1/kv/new"),
            (&["kv", "delete", "-recurse", "/new"], "DELETE /v1/kv/new?recurse="),
            (&["kv", "export", "/ol"], "GET /v1/kv//ol?recurse="),
            (&["kv", "export", "/new"], "GET /v1/kv/new?recurse="),
        ] {
            let printed = run(&mock, line, b"");
            assert_eq!(printed.status, 0, "{line:?}: {}", printed.stdout);
            assert_eq!(mock.request_lines().pop().as_deref(), Some(request), "{line:?}");
        }
    }

    #[test]
    fn invalid_arguments_send_no_request() {
        let mock = MockAgent::tcp(agent);
        let cases: &[(&[&str], &str)] = &[
            (&["kv", "get"], "Error! Missing KEY argument"),
            (&["kv", "get", "a", "b"], "Too many arguments (expected 1, got 2)"),
            (&["kv", "put"], "Error! Missing KEY argument"),
            (&["kv", "put", "a", "b", "c"], "Too many arguments (expected 1 or 2, got 3)"),
            (
                &["kv", "put", "a", "@/nonexistent"],
                "Error! Failed to read file: open /nonexistent: no such file or directory",
            ),
            (
                &["kv", "put", "-acquire", "a"],
                "Error! Missing -session (required with -acquire and -release)",
            ),
            (&["kv", "put", "-base64", "a", "?"], "Error! Cannot base 64 decode data"),
            (&["kv", "delete"], "Error! Missing KEY argument"),
            (&["kv", "delete", ""], "Error! Missing KEY argument"),
            (&["kv", "delete", "-cas", "a"], "Must specify -modify-index with -cas!"),
            (
                &["kv", "delete", "-cas", "-recurse", "-modify-index=1", "a"],
                "Cannot specify both -cas and -recurse!",
            ),
            (
                &["kv", "delete", "-modify-index=1", "a"],
                "Cannot specify -modify-index without -cas!",
            ),
            (&["kv", "import"], "Error! Missing DATA argument"),
            (&["kv", "import", ""], "Error! Empty DATA argument"),
            (&["kv", "import", "-"], "Error! Empty DATA argument"),
            (
                &["kv", "import", "{}"],
                "Cannot unmarshal data: invalid type: map, expected an array in the format of kv export: \
                 [{\"key\": \"a\", \"flags\": 0, \"value\": \"base64\"}] at line 1 column 2",
            ),
            (
                &[
                    "kv",
                    "import",
                    r#"[{"key":"a","flags":0,"value":"YQ=="},{"key":"b","flags":0,"value":"?"}]"#,
                ],
                "Error base 64 decoding value for key b: illegal base64 data in entry 2; values must be \
                 base64-encoded, as in the output of kv export",
            ),
        ];
        for (line, problem) in cases {
            let printed = run(&mock, line, b"");
            assert_eq!(
                (printed.text(), printed.status),
                (format!("{problem}\n").as_str(), 1),
                "{line:?}"
            );
            assert_eq!(mock.request_lines(), [""; 0], "{line:?}");
        }
    }

    #[test]
    fn data_is_an_argument_a_file_or_standard_input() {
        let mock = MockAgent::tcp(agent);
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), "from a file\n").unwrap();
        let at_file = format!("@{}", file.path().display());
        for (line, body) in [
            (&["kv", "put", "k", "v"][..], "v"),
            (&["kv", "put", "k", "-"], "from standard input"),
            (&["kv", "put", "k", &at_file], "from a file\n"),
            (&["kv", "put", "-base64", "k", "aGVsbG8="], "hello"),
        ] {
            assert_eq!(run(&mock, line, b"from standard input").status, 0, "{line:?}");
            assert_eq!(mock.requests()[0].body, body.as_bytes(), "{line:?}");
        }
    }

    #[test]
    fn values_are_escaped_on_a_terminal() {
        let mock = MockAgent::tcp(|_| {
            MockResponse::ok(
                r#"[{"LockIndex":0,"Key":"k","Flags":0,"Value":"YQpiOmMbWzJK/w==","CreateIndex":1,"ModifyIndex":1}]"#,
            )
        });
        let flag = format!("-http-addr={}", mock.address);
        let recursive = on_terminal(&["kv", "get", &flag, "-recurse", "k"]);
        assert_eq!(recursive, "k:a\\nb:c\\x1b[2J\\xff\n");
        // A single value keeps its line breaks.
        let single = on_terminal(&["kv", "get", &flag, "k"]);
        assert!(single.starts_with("a\nb:c"), "{single}");
    }

    #[test]
    fn an_import_writes_in_order_and_stops_at_the_first_failure() {
        let mock = MockAgent::tcp(|received| match received.line.as_str() {
            "PUT /v1/kv/bad" => MockResponse::status(500, "No cluster leader"),
            "PUT /v1/txn" if received.body.windows(5).any(|part| part == b"\"bad\"") => {
                MockResponse::status(409, "{}")
            }
            _ => MockResponse::ok("true"),
        });
        let list =
            br#"[{"key":"a","flags":5,"value":"YQ=="},{"Key":"/b/../c","Flags":0,"Value":""}]"#;
        let printed = run(&mock, &["kv", "import", "-"], list);
        assert_eq!(
            (printed.status, printed.stdout.as_str()),
            (0, "Imported: a\nImported: /b/../c\n")
        );
        let received = mock.requests();
        assert_eq!(received[0].line, "PUT /v1/txn");
        assert_eq!(
            String::from_utf8_lossy(&received[0].body),
            r#"[{"KV":{"Verb":"set","Key":"a","Value":"YQ==","Flags":5}},{"KV":{"Verb":"set","Key":"/b/../c","Value":"","Flags":0}}]"#
        );

        let single = r#"[{"key":"b/c","flags":5,"value":"YQ=="}]"#;
        assert_eq!(run(&mock, &["kv", "import", single], b"").status, 0);
        let received = mock.requests();
        assert_eq!(received[0].line, "PUT /v1/kv/b/c?flags=5");
        assert_eq!(received[0].body, b"a");

        // The URL of this key would be cleaned to that of `c`.
        let single = r#"[{"key":"/b/../c","flags":5,"value":"YQ=="}]"#;
        assert_eq!(run(&mock, &["kv", "import", single], b"").status, 0);
        assert_eq!(mock.request_lines(), ["PUT /v1/txn"]);

        let list = r#"[{"key":"a","value":""},{"key":"bad","value":""},{"key":"c","value":""}]"#;
        let printed = run(&mock, &["kv", "import", list], b"");
        assert_eq!(
            (printed.status, printed.stdout.as_str(), printed.stderr.as_str()),
            (
                1,
                "Imported: a\n",
                "Error! Failed writing data for key bad: Unexpected response code: 500 (No cluster leader)\n\
                 1 of 3 keys were written before it\n"
            )
        );
        assert_eq!(mock.request_lines(), ["PUT /v1/txn", "PUT /v1/kv/a", "PUT /v1/kv/bad"]);
    }

    #[test]
    fn an_import_repeats_no_refusal_for_room_and_says_what_may_be_written() {
        let entries = (0..130).map(|number| json!({"key": format!("k{number}"), "value": ""}));
        let list = json!(Vec::from_iter(entries)).to_string();
        let stopped = "Error! Failed writing data for key k64: Unexpected response code: 507 (full)\n\
                       64 of 130 keys were written before it";
        for (status, requests, rest) in [
            (507, 2, "\n"),
            (500, 3, ", and perhaps the next 64 by a transaction whose outcome is unknown\n"),
        ] {
            let mock = MockAgent::tcp(move |received| match received.line.as_str() {
                "PUT /v1/txn" if received.body.windows(4).any(|part| part == b"\"k0\"") => {
                    MockResponse::ok("{}")
                }
                "PUT /v1/txn" => MockResponse::status(status, "full"),
                _ => MockResponse::status(507, "full"),
            });
            let printed = run(&mock, &["kv", "import", &list], b"");
            assert_eq!((printed.status, printed.stderr), (1, format!("{stopped}{rest}")));
            assert_eq!((printed.stdout.lines().count(), mock.requests().len()), (64, requests));
        }
    }

    #[test]
    fn batches_stay_within_the_servers_limits() {
        let put = |size: usize| KvPut {
            key: "key".to_owned(),
            value: vec![0; size].into(),
            flags: 0,
            condition: PutCondition::Always,
        };
        assert_eq!(batch_len(&vec![put(1); 100]), 64);
        assert_eq!(batch_len(&vec![put(100 << 10); 10]), 2);
        assert_eq!(batch_len(&vec![put(600 << 10); 10]), 1);
    }

    #[test]
    fn an_import_can_have_a_prefix() {
        let mock = MockAgent::tcp(agent);
        let list = r#"[{"key":"a","value":""},{"key":"b/","value":""}]"#;
        let printed = run(&mock, &["kv", "import", "-prefix=/p/q/", list], b"");
        assert_eq!(printed.stdout, "Imported: p/q/a\nImported: p/q/b/\n");
        assert!(String::from_utf8_lossy(&mock.requests()[0].body).contains(r#""Key":"p/q/a""#));
    }

    #[test]
    fn flags_change_the_defaults_of_other_flags() {
        let mock = MockAgent::tcp(agent);
        for (command, arguments, request) in [
            ("kv put", "-cas k v", "PUT /v1/kv/k?cas=0"),
            ("kv get", "-keys -recurse", "GET /v1/kv/?keys="),
        ] {
            assert_eq!(mock.run(command, arguments).0, 0);
            assert_eq!(mock.request_lines().pop().unwrap(), request);
        }
        let (_, details) = mock.run("kv get", "-keys -recurse -detailed");
        assert!(
            details.ends_with("Session          s1\n") && !details.contains("Value"),
            "{details}"
        );
    }
}
