//! `consul kv export`.

use std::io::{BufWriter, Write as _};

use anyhow::Result;

use super::listing::{PartialFlag, list_whole};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http::{self, with_client};
use crate::keys::{resolve_key, too_many};
use crate::outcome::{Failure, Status};
use crate::output::{self, output_error};

pub(crate) const EXPORT: Syntax = Syntax {
    name: "kv export",
    arguments: &[Argument::text("[PREFIX]")],
    summary: "Export part of the KV tree in JSON format",
    about: "Print all keys that start with PREFIX, with their values and flags, as a JSON array for kv import. Without \
            PREFIX, print all keys. Locks aren't exported. It fails if the token may not read all of PREFIX.",
    example: "consul kv export config/ > config.json",
    flags: &[PartialFlag::TABLE, output::ONLY_JSON, http::AGENT, http::DATACENTER, http::STALE],
};

/// The size of the buffer of the output.
const WRITE_BYTES: usize = 64 << 10;

pub(crate) fn export(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if let more @ [_, _, ..] = &parsed.arguments[..] {
        return Err(Failure::usage(too_many("1", more.len())));
    }
    with_client(parsed, console, async |client, console| {
        let prefix = &resolve_key(client, parsed, true).await?;
        let listing = list_whole(client, prefix, parsed).await?;
        let mut output = BufWriter::with_capacity(WRITE_BYTES, &mut *console.stdout);
        let mut is_first = true;
        listing.for_each(|pair| {
            let lead = if std::mem::take(&mut is_first) { "[" } else { "," };
            let (key, flags) = (serde_json::to_string(&pair.key)?, pair.flags);
            // Base64 needs no escapes, and a search for them would take longer than the encoding.
            let value = base64_simd::STANDARD.encode_to_string(&pair.value);
            let written = write!(
                output,
                "{lead}\n\t{{\n\t\t\"key\": {key},\n\t\t\"flags\": {flags},\n\t\t\"value\": \"{value}\"\n\t}}"
            );
            written.map_err(|error| output_error(&error))
        })?;
        let end = if is_first { "[]\n" } else { "\n]\n" };
        let written = output.write_all(end.as_bytes()).and_then(|()| output.flush());
        written.map_err(|error| output_error(&error))
    })
}
