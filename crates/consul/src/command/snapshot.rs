//! `consul snapshot`: one file per subcommand, and the code that they share.

pub(super) mod agent;
pub(super) mod build;
mod compare;
pub(super) mod configure;
pub(super) mod decode;
pub(super) mod diff;
mod download;
mod encryption;
pub(super) mod inspect;
pub(super) mod list;
pub(super) mod redact;
pub(super) mod rehearse;
pub(super) mod release;
pub(super) mod restore;
pub(super) mod save;
pub(super) mod status;
pub(super) mod sync;
#[cfg(test)]
mod tests;
pub(super) mod verify;

use crate::console::Console;
use crate::flags::Parsed;
use crate::output::{json_is_chosen, to_json};

/// Appends the possible values of FILE to the description of a command.
macro_rules! describe_with_file {
    ($about:literal) => {
        concat!(
            $about,
            "\n\nFILE is the name of a file, - for standard input or output, or the URL of an object in cloud storage: \
             s3://bucket/key, gs://bucket/name, az://container/name or \
             az://account.blob.core.windows.net/container/name.\n\n\
             Cloud storage is configured by the environment variables of the providers' own tools: AWS_ACCESS_KEY_ID, \
             AWS_SECRET_ACCESS_KEY, AWS_SESSION_TOKEN, AWS_REGION, and AWS_ENDPOINT_URL or AWS_S3_ENDPOINT for \
             S3-compatible storage; \
             GOOGLE_APPLICATION_CREDENTIALS; AZURE_STORAGE_ACCOUNT_NAME and AZURE_STORAGE_ACCOUNT_KEY, or \
             AZURE_STORAGE_CONNECTION_STRING. Without credentials there, ~/.aws/credentials and the role of the \
             machine are used."
        )
    };
}
use describe_with_file;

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
