//! `consul snapshot inspect`: verifies a snapshot and counts its records.

use std::fmt::Display;

use anyhow::anyhow;
use backup::Location;
use serde_json::json;
use snapshots::{ArchiveError, KeyDetails, Options, Report, Usage};
use wire::archive::{GzipError, TarError};
use wording::printable;

use super::describe_with_file;
use crate::backups::source::{self, IdentityFiles, Source, file_argument};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::{FORMAT, human_size, pretty_json, wants_json};

flags! {
    /// Flags of `snapshot inspect`.
    struct InspectFlags {
        /// Count keys by prefix as well.
        kvdetails: bool,
        /// Number of path segments of the prefixes, with -kvdetails.
        kvdepth: u64 as "number" = 2,
        /// Count only keys with this prefix. Implies -kvdetails.
        kvfilter: String as "prefix",
    }
}

pub(crate) const INSPECT: Syntax = Syntax {
    name: "snapshot inspect",
    arguments: &[Argument::word("FILE")],
    summary: "Display information about a Consul snapshot file",
    about: describe_with_file!(
        "Verify a snapshot and print its metadata, the number and size of its records, and the memory that they take on a server. No agent is needed."
    ),
    example: "consul snapshot inspect backup.snap\n\
              consul snapshot inspect -kvdetails -kvdepth=1 backup.snap\n\
              consul snapshot inspect -format=json backup.snap",
    flags: &[FORMAT, InspectFlags::TABLE, source::IDENTITY],
};

pub(crate) fn inspect(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = InspectFlags::read(parsed);
    // A prefix implies key details.
    let wants_keys = flags.kvdetails || !flags.kvfilter.is_empty();
    let keys = wants_keys.then(|| KeyDetails {
        depth: usize::try_from(flags.kvdepth).unwrap_or(usize::MAX),
        filter: flags.kvfilter.as_bytes().to_vec(),
    });
    let options = Options { keys };
    let file = file_argument(parsed).map_err(Failure::usage)?;
    let render = if wants_json(parsed)? { as_json } else { as_text };
    let identities = IdentityFiles::read(parsed).load(console)?;
    let location = source::location(file, console)?;
    let Source { reader, .. } = Source::open(&location, identities.as_ref(), console)?;
    let refused = |why: &dyn Display| anyhow!("Error verifying snapshot: {why}");
    let report = snapshots::inspect(reader, &options)
        .map_err(|error| refused(&explain(&error, &location)))?;
    // Print the counts even if the state can't be restored.
    console.println(render(&report, &options));
    report.fault.map_or(Ok(OK), |why| Err(refused(&why).into()))
}

/// Returns Consul 0.7.1's text of an error, followed by the file's name if the file has another format.
fn explain(error: &ArchiveError, location: &Location) -> String {
    let verdict = match error {
        ArchiveError::Gzip(GzipError::Empty | GzipError::TruncatedHeader | GzipError::Header)
        | ArchiveError::UnexpectedFile(_) => "is not a Consul snapshot",
        ArchiveError::Tar(TarError::Header | TarError::Truncated) => {
            "is not a Consul snapshot, or is damaged"
        }
        _ => return error.to_string(),
    };
    match location {
        Location::Standard => format!("{error} (standard input {verdict})"),
        Location::File(_) | Location::Object(_) => format!("{error} ({location} {verdict})"),
    }
}

/// Formats the five lines of Consul 0.7.1, which tools parse, then the counts.
fn as_text(report: &Report, options: &Options) -> String {
    let meta = &report.meta;
    let mut text = format!(
        "ID           {}\nSize         {}\nIndex        {}\nTerm         {}\nVersion      {}\n",
        printable(&meta.id),
        meta.size,
        meta.index,
        meta.term,
        meta.version
    );
    text.push('\n');
    text.push_str(&table("Type", &report.types));
    if let Some(size) = report.memory_size {
        text.push_str(&format!("\nMemory       {}\n", human_size(size)));
    }
    if options.keys.is_some() {
        text.push('\n');
        text.push_str(&table("Key Name", &report.keys));
    }
    if !report.skipped.is_empty() {
        text.push_str("\nSkipped: record types of other releases, which a restore leaves out.\n");
        text.push_str(&table("Type", &report.skipped));
    }
    for warning in &report.warnings {
        text.push_str(&format!("\nWarning: {}", printable(warning)));
    }
    text.truncate(text.trim_end().len());
    text
}

fn table(title: &str, tallies: &[Usage]) -> String {
    let rule = || ["----".to_owned(), "----".to_owned(), "----".to_owned()];
    let row =
        |tally: &Usage| [printable(&tally.name), tally.count.to_string(), human_size(tally.size)];
    let total = Usage {
        name: "Total".to_owned(),
        count: tallies.iter().map(|tally| tally.count).sum(),
        size: total_size(tallies),
    };
    let mut rows = vec![[title.to_owned(), "Count".to_owned(), "Size".to_owned()], rule()];
    rows.extend(tallies.iter().map(row));
    rows.extend([rule(), row(&total)]);

    const GAP: usize = 6;
    let width =
        |column: usize| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0) + GAP;
    let (first, second) = (width(0), width(1));
    rows.iter().map(|[name, count, size]| format!("{name:first$}{count:second$}{size}\n")).collect()
}

fn as_json(report: &Report, options: &Options) -> String {
    let list = |tallies: &[Usage]| -> serde_json::Value {
        tallies
            .iter()
            .map(|tally| json!({"Name": tally.name, "Sum": tally.size, "Count": tally.count}))
            .collect()
    };
    let meta = &report.meta;
    let mut value = json!({
        "Meta": {
            "ID": meta.id,
            "Size": meta.size,
            "Index": meta.index,
            "Term": meta.term,
            "Version": meta.version,
        },
        "Stats": list(&report.types),
        "Skipped": list(&report.skipped),
        "TotalSize": total_size(&report.types),
        "MemorySize": report.memory_size,
    });
    if options.keys.is_some() {
        value["StatsKV"] = list(&report.keys);
        value["TotalSizeKV"] = json!(total_size(&report.keys));
    }
    if !report.warnings.is_empty() {
        value["Warnings"] = json!(report.warnings);
    }
    pretty_json(&value, b"   ")
}

fn total_size(tallies: &[Usage]) -> u64 {
    tallies.iter().map(|tally| tally.size).sum()
}
