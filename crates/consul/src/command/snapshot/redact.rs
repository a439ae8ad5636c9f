//! `consul snapshot redact`: removes the secrets from a snapshot, to share it with support.

use std::io::{self, BufWriter, Seek};

use anyhow::{Result, anyhow, ensure};
use gocompat::reason;
use serde_json::json;
use snapshots::{Redacted, TypeName};

use super::download::read_chunks;
use super::encryption::{ENCRYPT_TO, Origin, given_recipients};
use super::{Summary, describe_with_file, save, summarize};
use crate::backups::source::{self, IdentityFiles, Source};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::FORMAT;

pub(crate) const REDACT: Syntax = Syntax {
    name: "snapshot redact",
    arguments: &[Argument::name("FILE"), Argument::name("FILE")],
    summary: "Remove the secrets from a snapshot",
    about: describe_with_file!(
        "Read the first FILE and write a copy without secrets to the second: without values of keys, ACL tokens, output \
         of checks and metadata. Names, sizes, indexes, locks and rules remain, for debugging. Check the names before \
         you share the file. The result is a valid snapshot, which can be inspected, compared and restored. No agent is \
         needed."
    ),
    example: "consul snapshot redact backup.snap redacted.snap\n\
              consul snapshot redact -identity=key.txt -encrypt-to=age1… backup.snap.age ticket.snap.age",
    flags: &[source::IDENTITY, ENCRYPT_TO, FORMAT],
};

pub(crate) fn redact(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [from, to] = &parsed.arguments[..] else {
        let message = "Two FILE arguments are required: the input and the output";
        return Err(Failure::usage(message));
    };
    let summary = summary(&write_redacted(from, to, parsed, console)?);
    summarize(parsed, console, to == "-", summary);
    Ok(OK)
}

fn write_redacted(
    from: &str,
    to: &str,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Redacted> {
    let identities = IdentityFiles::read(parsed).load(console)?;
    let recipients = given_recipients(parsed)?;
    let from = source::location(from, console)?;
    let to = source::location(to, console)?;
    ensure!(
        !is_same(&from, &to),
        "Error! The output is the input, whose values would be lost; name another file"
    );
    let Source { reader, .. } = Source::open(&from, identities.as_ref(), console)?;
    let origin = if reader.is_encrypted() { Origin::EncryptedFile } else { Origin::File };
    let writing = |error: io::Error| anyhow!("Error writing snapshot file: {}", reason(&error));
    let mut scratch = tempfile::tempfile().map_err(writing)?;
    let redacted = snapshots::redact(reader, BufWriter::new(&mut scratch))
        .map_err(|error| anyhow!("Error redacting snapshot: {error}"))?;
    if matches!(to, backup::Location::Object(_)) {
        let size = scratch.metadata().map_err(writing)?.len();
        backup::stores::check_upload_size(size)
            .map_err(|error| anyhow!("Error writing snapshot file: {to}: {error}"))?;
    }
    scratch.rewind().map_err(writing)?;
    http::block_on(save::store(read_chunks(scratch), recipients, origin, &to, console))?;
    Ok(redacted)
}

/// Returns whether two locations are one file or one object.
fn is_same(one: &backup::Location, other: &backup::Location) -> bool {
    use backup::Location::{File, Object, Standard};
    match (one, other) {
        (File(one), File(other)) => {
            backup::location::real_path(one) == backup::location::real_path(other)
        }
        (Object(one), Object(other)) => one == other,
        (File(_) | Object(_) | Standard, _) => false,
    }
}

/// Formats the result, with the number of omitted records.
fn summary(redacted: &Redacted) -> Summary {
    let mut omitted = Vec::new();
    let mut text = format!("Redacted snapshot to index {}", redacted.meta.index);
    for (kind, count) in &redacted.omitted {
        let kind = TypeName(*kind);
        text.push_str(&format!("\nOmitted {count} records of type {kind}"));
        omitted.push(json!({"Type": kind.to_string(), "Count": count}));
    }
    (text, json!({"Index": redacted.meta.index, "Omitted": omitted}))
}
