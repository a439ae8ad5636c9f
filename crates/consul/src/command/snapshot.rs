//! `consul snapshot`: one file per subcommand, and the code that they share.

mod access;
pub(super) mod agent;
mod build;
mod compare;
mod configure;
mod connection;
mod consent;
pub(super) mod convert;
mod decode;
mod download;
mod earlier;
mod encryption;
mod inspect;
mod list;
mod lost_tokens;
pub(super) mod point;
mod rebuild;
mod redact;
mod rehearse;
mod release;
mod replaced;
mod restore;
mod save;
mod single_keys;
mod source;
mod status;
mod stores;
pub(super) mod survivor;
mod sync;
mod timelines;
mod verify_all;
pub(super) mod versions;
mod wrong_key;

pub(super) use access::Access;
pub(super) use build::{BUILD, build};
pub(super) use compare::{DIFF, VERIFY, diff, verify};
pub(super) use configure::{CONFIGURE, configure};
pub(super) use decode::{DECODE, decode};
pub(super) use inspect::{INSPECT, inspect};
pub(super) use list::{LIST, SHOW, list, show};
pub(super) use rebuild::{RebuildFlags, fetch_for_agent};
pub(super) use redact::{REDACT, redact};
pub(super) use rehearse::{REHEARSE, rehearse};
pub(super) use release::{RELEASE, release};
pub(super) use restore::{RESTORE, restore};
pub(super) use save::{SAVE, save};
pub(super) use source::IDENTITY;
pub(super) use status::{STATUS, status};
pub(super) use sync::{SYNC, sync};

use anyhow::{Result, anyhow};

use super::output::{FORMAT, json_is_chosen, to_json, wants_json};
use crate::console::Console;
use crate::flags::Parsed;

/// Appends the possible values of FILE to the description of a command.
macro_rules! describe_with_file {
    ($about:literal) => {
        concat!(
            $about,
            "\n\nFILE is the name of a file, - for standard input or output, or the URL of an object in cloud storage: \
             s3://bucket/key, gs://bucket/name, az://container/name or \
             az://account.blob.core.windows.net/container/name.\n\n\
             Cloud storage is configured by the environment variables of the providers' own tools: AWS_ACCESS_KEY_ID, \
             AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION, and AWS_S3_ENDPOINT for S3-compatible storage; \
             GOOGLE_APPLICATION_CREDENTIALS; AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY, or \
             AZURE_STORAGE_CONNECTION_STRING. Without credentials there, ~/.aws/credentials and the role of the \
             machine are used."
        )
    };
}
use describe_with_file;

fn file_argument(parsed: &Parsed) -> Result<&str> {
    only_argument(parsed, "FILE")
}

fn only_argument<'a>(parsed: &'a Parsed, what: &str) -> Result<&'a str> {
    match &parsed.arguments[..] {
        [text] if !text.is_empty() => Ok(text),
        [] | [_] => Err(anyhow!("Missing {what} argument")),
        more => Err(anyhow!("Too many arguments (expected 1, got {})", more.len())),
    }
}

/// Prints the summary of a written snapshot; to standard error if the snapshot has gone to standard output.
fn summarize(parsed: &Parsed, console: &mut Console<'_>, is_piped: bool, (text, json): Summary) {
    let summary = if json_is_chosen(parsed) { to_json(&json) } else { text };
    if is_piped {
        console.eprintln(summary);
    } else {
        console.println(summary);
    }
}

/// What was written, as text and as JSON.
type Summary = (String, serde_json::Value);

/// Formats a size in the largest unit that fits, with at most one decimal: `1.5KB`.
pub(super) fn human_size(size: u64) -> String {
    const UNITS: [&str; 4] = ["KB", "MB", "GB", "TB"];
    if size == 0 {
        return "0".to_owned();
    }
    let mut shift = 0;
    while shift < UNITS.len() && size >> (10 * (shift + 1)) > 0 {
        shift += 1;
    }
    let Some(unit) = shift.checked_sub(1).map(|unit| UNITS[unit]) else {
        return format!("{size}B");
    };
    // In tenths, rounded half up, without floating point.
    let one = 1_u128 << (10 * shift);
    let tenths = (u128::from(size) * 10 + one / 2) / one;
    match tenths % 10 {
        0 => format!("{}{unit}", tenths / 10),
        tenth => format!("{}.{tenth}{unit}", tenths / 10),
    }
}

#[cfg(test)]
mod tests;
