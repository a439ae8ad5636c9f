//! `consul kv import`.

mod duplicates;
mod entries;
mod writer;

use anyhow::{Result, anyhow};
use serde::Serialize;

use self::duplicates::Duplicates;
use super::spool::Entries;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::input::Data;
use crate::keys::{strip_slash, too_many};
use crate::outcome::{Failure, OK, Status};
use crate::output::{self, long_json};

flags! {
    /// Flags of `kv import`.
    struct ImportFlags {
        /// Write the keys below this prefix; a slash separates it from each key.
        prefix: String as "prefix",
    }
}

pub(crate) const IMPORT: Syntax = Syntax {
    name: "kv import",
    arguments: &[Argument::text("DATA")],
    summary: "Import part of the KV tree in JSON format",
    about: "Write the keys of a JSON array in the format of kv export. DATA is the JSON text, @ and the name of a file, \
            or - for standard input. All entries are validated before the first is written. The keys are written in \
            order; the first error ends the import.",
    example: "consul kv import @config.json\n\
              consul kv export config/ | consul kv import -http-addr=other:8500 -",
    flags: &[ImportFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

/// Maximum size of an import; a million keys of 256 bytes need a tenth of it.
const IMPORT_SIZE_MAX: u64 = 4 << 30;

pub(crate) fn import(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let data = match &parsed.arguments[..] {
        [] => return Err(Failure::usage("Error! Missing DATA argument")),
        [data] if data.is_empty() => {
            return Err(Failure::usage("Error! Empty DATA argument"));
        }
        [data] => data,
        more => return Err(Failure::usage(too_many("1", more.len()))),
    };
    let ImportFlags { prefix } = ImportFlags::read(parsed);
    let entries = read(data, prefix.trim_matches('/'), console).map_err(|reason| {
        if std::path::Path::new(data).is_file() {
            anyhow!("{reason:#}; to read the file, pass @{data}")
        } else {
            reason
        }
    })?;
    let client = http::client(parsed, console)?;
    let _guard = http::exit_if_stuck()?;
    http::block_on(async {
        writer::write_all(&entries, &client, parsed, console).await?;
        if output::json_is_chosen(parsed) {
            let keys = || entries.iter().map(|entry| entry.map(|entry| entry.key));
            long_json::print(console, &Report { imported: long_json::List(keys) }, b"  ")?;
        }
        Ok(())
    })?;
    Ok(OK)
}

/// The result with `-format=json`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct Report<L> {
    imported: L,
}

/// Reads and validates all of the input, and warns about keys that it has twice.
fn read(data: &str, prefix: &str, console: &mut Console<'_>) -> Result<Entries> {
    let input =
        Data::open(data, IMPORT_SIZE_MAX, console).map_err(|error| anyhow!("Error! {error}"))?;
    let (mut valid, mut duplicates) = (Entries::default(), Duplicates::default());
    entries::decode(input, |mut entry| {
        if !prefix.is_empty() {
            entry.key = format!("{prefix}/{}", strip_slash(&entry.key));
        }
        duplicates.note(&entry.key);
        valid.push(&entry);
    })?;
    duplicates.for_each_conflict(&valid, |key, earlier, later| {
        console.eprintln(format_args!(
            "duplicate key {key:?} in entries {earlier} and {later}: the last one wins"
        ));
    })?;
    Ok(valid)
}
