//! `consul kv import`.

mod entries;

use anyhow::{Result, anyhow};
use client::KvPut;
use serde_json::json;

use super::batch::{batch_len, is_canonical};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http::{self, with_client};
use crate::input::read_data;
use crate::keys::{strip_slash, too_many};
use crate::outcome::{Failure, Status};
use crate::output;
use crate::output::progress::ProgressMeter;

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
    let puts = read_data(data, IMPORT_SIZE_MAX, console).and_then(|json| entries::decode(&json));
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
    for (first, last) in entries::conflicting_duplicates(&puts) {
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
                        return Err(stopped(full.into(), &puts, count, 0));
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
                    let failed = |reason| stopped(reason, &puts, count, unknown_end);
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

/// Returns the error of an import that has written `count` keys, and perhaps those before the position `unknown_end`.
fn stopped(
    reason: anyhow::Error,
    puts: &[KvPut],
    count: usize,
    unknown_end: usize,
) -> anyhow::Error {
    let perhaps = match unknown_end.saturating_sub(count) {
        0 => String::new(),
        more => format!(", and perhaps the next {more} by a transaction whose outcome is unknown"),
    };
    let message = format!(
        "Error! Failed writing data for key {}: {reason}\n{count} of {} keys were written before it{perhaps}",
        puts[count].key,
        puts.len()
    );
    wording::cause::reword(message, reason)
}
