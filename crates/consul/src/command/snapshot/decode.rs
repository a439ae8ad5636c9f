//! `consul snapshot decode`: prints the records of a snapshot as JSON lines.

use std::io::{BufWriter, Write};

use anyhow::anyhow;
use serde_json::json;
use snapshots::{DecodeError, Options};

use super::describe_with_file;
use crate::backups::source::{self, IdentityFiles, SnapshotCopy, file_argument};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};

pub(crate) const DECODE: Syntax = Syntax {
    name: "snapshot decode",
    arguments: &[Argument::word("FILE")],
    summary: "Print the records of a snapshot as JSON",
    about: describe_with_file!(
        "Verify a snapshot and print its metadata and then each record as a line of JSON, in the order of the file. \
         Values of keys are base64-encoded. The output contains every secret of the cluster. No agent is needed."
    ),
    example: "consul snapshot decode backup.snap | jq -r 'select(.Type == \"KVS\").Data.Key'",
    flags: &[source::IDENTITY, crate::output::ONLY_JSON],
};

pub(crate) fn decode(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let file = file_argument(parsed).map_err(Failure::usage)?;
    let identities = IdentityFiles::read(parsed).load(console)?;
    let held =
        SnapshotCopy::fetch(&source::location(file, console)?, identities.as_ref(), console)?;
    let refused = |why: &dyn std::fmt::Display| anyhow!("Error decoding snapshot: {why}");
    let open = || held.open(identities.as_ref()).map_err(|why| refused(&why));
    // Verify the whole snapshot before printing anything.
    let report = snapshots::inspect(open()?, &Options::default()).map_err(|why| refused(&why))?;
    let meta = &report.meta;
    let data = json!({
        "ID": meta.id,
        "Index": meta.index,
        "Term": meta.term,
        "Version": meta.version,
        "Size": meta.size,
    });
    console.println(json!({"Data": data, "Type": "SnapshotHeader"}));
    let mut output = BufWriter::with_capacity(64 << 10, &mut *console.stdout);
    match snapshots::decode(open()?, &mut output) {
        Ok(()) => Ok(OK),
        // A closed pipe is no error.
        Err(DecodeError::Write(why)) if why.kind() == std::io::ErrorKind::BrokenPipe => Ok(OK),
        Err(why) => {
            let _ = output.flush();
            Err(refused(&why).into())
        }
    }
}
