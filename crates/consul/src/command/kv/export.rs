//! `consul kv export`.

use anyhow::Result;
use serde::Serialize;

use super::listing::{PartialFlag, list_whole};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http::{self, with_client};
use crate::keys::{resolve_key, too_many};
use crate::outcome::{Failure, Status};
use crate::output::{self, output_error, pretty_json, print_chunked};

pub(crate) const EXPORT: Syntax = Syntax {
    name: "kv export",
    arguments: &[Argument::text("[PREFIX]")],
    summary: "Export part of the KV tree in JSON format",
    about: "Print all keys that start with PREFIX, with their values and flags, as a JSON array for kv import. Without \
            PREFIX, print all keys. Locks aren't exported. It fails if the token may not read all of PREFIX.",
    example: "consul kv export config/ > config.json",
    flags: &[PartialFlag::TABLE, output::ONLY_JSON, http::AGENT, http::DATACENTER, http::STALE],
};

/// An entry of `kv export`.
#[derive(Debug, Serialize)]
struct ExportedPair {
    key: String,
    flags: u64,
    value: String,
}

pub(crate) fn export(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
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
