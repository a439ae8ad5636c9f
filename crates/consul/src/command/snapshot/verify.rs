//! `consul snapshot verify`.

mod all;

use std::fmt::Write as _;

use anyhow::{Result, anyhow};
use serde_json::json;
use snapshots::Verification;
use wording::printable;

use super::describe_with_file;
use crate::backups::access::Access;
use crate::backups::source::{self, Source};
use crate::backups::stores::Wanted;
use crate::backups::{point, storage};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::{FORMAT, pretty_json, wants_json};

pub(crate) const VERIFY: Syntax = Syntax {
    name: "snapshot verify",
    arguments: &[Argument::word("FILE | STORE latest | -at=POINT [STORE] | -all [STORE]")],
    summary: "Verify that a snapshot can be restored",
    about: describe_with_file!(
        "Load a snapshot into a temporary store, as a restore does, and print the number of entries. No agent is \
         needed.\n\n\
         In place of FILE, name a store as for 'consul snapshot list', followed by latest or by the name of a snapshot. \
         With the snapshot agent's configuration files or storage flags, the store may be omitted.\n\n\
         With -at, verify the state at that point of the store's continuous backup, as 'consul snapshot build' makes it."
    ),
    example: "consul snapshot verify backup.snap\n\
              consul snapshot verify -identity=key.txt s3://backups/dc1.snap.age\n\
              consul snapshot verify -at=latest s3://backups/consul-snapshot\n\
              consul snapshot verify -all -identity=key.txt s3://backups/consul-snapshot\n\
              consul snapshot save - | consul snapshot verify -",
    flags: &[
        FORMAT,
        all::ALL,
        http::AGENT,
        http::DATACENTER,
        point::AT,
        point::TIMELINE,
        source::IDENTITY,
        storage::FILES,
        storage::STORAGE_FLAGS,
    ],
};

pub(crate) fn verify(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if all::is_wanted(parsed) {
        return all::verify(parsed, console);
    }
    let file = Wanted::parse(parsed).map_err(Failure::usage)?;
    let as_json = wants_json(parsed)?;
    let access = Access::read(parsed);
    let identities = access.identities.load(console)?;
    let found = file.find(false, &access, console)?;
    if let Some(point) = found.point() {
        console.eprintln(format_args!("Built {point}"));
    }
    let Source { reader, .. } = Source::of(found, identities.as_ref(), console)?;
    let verification =
        snapshots::verify(reader).map_err(|why| anyhow!("Error verifying snapshot: {why}"))?;
    console.println(if as_json { proof_json(&verification) } else { proof_text(&verification) });
    Ok(OK)
}

/// Returns the lines that say what a restore leaves out, in the words of the restore.
pub(super) fn omissions(verification: &Verification) -> impl Iterator<Item = String> {
    let skipped = verification.skipped.iter();
    let skipped = skipped.map(|(kind, count)| format!("Skipped {count} records of type {kind}"));
    let warnings = verification.warnings.iter();
    skipped.chain(warnings.map(|warning| format!("Warning: {}", printable(warning))))
}

fn proof_text(verification: &Verification) -> String {
    let proof = &verification.loaded;
    let mut text =
        format!("Verified snapshot to index {}: it can be restored.\n\n", proof.meta.index);
    for (what, count) in &proof.digest.counts {
        let _ = writeln!(text, "{what:13}{count}");
    }
    let _ = write!(text, "{:13}{}", "Digest", proof.digest);
    for line in omissions(verification) {
        let _ = write!(text, "\n{line}");
    }
    text
}

fn proof_json(verification: &Verification) -> String {
    let proof = &verification.loaded;
    let skipped = verification.skipped.iter();
    let skipped = skipped.map(|(kind, count)| json!({"Type": kind.to_string(), "Count": count}));
    let value = json!({
        "ID": proof.meta.id,
        "Index": proof.meta.index,
        "Size": proof.state_size,
        "Counts": proof.digest.counts,
        "Digest": proof.digest.to_string(),
        "Skipped": skipped.collect::<Vec<_>>(),
        "Warnings": verification.warnings,
    });
    pretty_json(&value, b"   ")
}
