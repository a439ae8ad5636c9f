//! `consul migrate check`: reports how an installation of HashiCorp's Consul would behave with this program.

pub(super) mod back;
mod run;
pub(super) mod takeover;
#[cfg(test)]
mod takeover_tests;
#[cfg(test)]
mod tests;

use std::path::PathBuf;

use anyhow::{Result, bail};
use config::{FileReview, Finding, Host, KeyTreatment};
use migration::Section;
use wording::printable;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::{FORMAT, print_json, wants_json};

pub(super) use back::{BACK, back};
pub(super) use takeover::{TAKEOVER, takeover};

/// The exit status if the installation uses something that is missing here.
const INCOMPLETE: Status = Status(2);

pub(super) const CHECK: Syntax = Syntax {
    name: "migrate check",
    arguments: &[Argument::name("[FILE OR DIRECTORY...]")],
    summary: "Check an installation of HashiCorp's Consul before a migration",
    about: "Read the configuration of one agent and print, file by file, what works here, what changes and what is \
            missing, and then the defaults that differ. With -http-addr, also check the state of that agent's datacenter; this reads a snapshot, and needs \
            a management token. Nothing is changed or stored.\n\nThe exit status is 0 if nothing is missing, 2 if \
            something is, and 1 if the check failed.",
    example: "consul migrate check /etc/consul.d\n\
              consul migrate check -http-addr=127.0.0.1:8500 /etc/consul.d",
    flags: &[FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

pub(super) fn check(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if parsed.arguments.is_empty() && http::AgentFlags::read(parsed).http_addr.is_none() {
        let message = "Must specify a configuration file or directory, or -http-addr";
        return Err(Failure::usage(message));
    }
    let is_json = wants_json(parsed).map_err(Failure::usage)?;
    let sections = review(parsed, console)?;
    if is_json {
        print_json(console, &sections);
    } else {
        print(&sections, console);
    }
    Ok(if sections.iter().all(|section| section.missing.is_empty()) { OK } else { INCOMPLETE })
}

fn review(parsed: &Parsed, console: &mut Console<'_>) -> Result<Vec<Section>> {
    let sources = Vec::from_iter(parsed.arguments.iter().map(PathBuf::from));
    let mut sections = if sources.is_empty() { Vec::new() } else { review_files(&sources)? };
    if http::AgentFlags::read(parsed).http_addr.is_some() {
        let client = http::client(parsed, console)?;
        sections.push(http::block_on(migration::review_cluster(
            &client,
            &http::query_options(parsed),
        ))?);
    }
    Ok(sections)
}

fn review_files(sources: &[PathBuf]) -> Result<Vec<Section>> {
    let config::Review { files, errors, warnings, defaults } =
        config::review(sources, &Host::detect());
    if files.is_empty() {
        let heading = "Found no readable .hcl or .json file".to_owned();
        bail!([vec![heading], errors].concat().join("\n"));
    }
    let merged = (!errors.is_empty() || !warnings.is_empty()).then(|| Section {
        source: "All files together".to_owned(),
        works: Vec::new(),
        changes: warnings,
        missing: errors,
    });
    let defaults = (!defaults.is_empty()).then(|| Section {
        source: "Defaults that differ from those of HashiCorp's agent".to_owned(),
        changes: defaults,
        ..Section::default()
    });
    Ok(files.into_iter().map(file_section).chain(merged).chain(defaults).collect())
}

fn file_section(file: FileReview) -> Section {
    let mut section = Section { source: file.path.display().to_string(), ..Section::default() };
    for Finding { key, line, verdict, message } in file.findings {
        let subject = if message.starts_with(&key) || message.contains(&format!("'{key}'")) {
            String::new()
        } else {
            format!("{key}: ")
        };
        let text = format!("line {line}: {subject}{message}");
        match verdict {
            KeyTreatment::Supported => section.works.push(key),
            KeyTreatment::NoEffect => section.changes.push(text),
            KeyTreatment::Refused | KeyTreatment::Unknown | KeyTreatment::Invalid => {
                section.missing.push(text)
            }
        }
    }
    section
}

fn print(sections: &[Section], console: &mut Console<'_>) {
    for Section { source, works, changes, missing } in sections {
        console.println(printable(source));
        let works = Vec::from_iter(works.chunks(4).map(|names| names.join(", ")));
        for (label, lines) in [("works", &works), ("changes", changes), ("missing", missing)] {
            for line in lines {
                console.println(format_args!("  {label:7}  {}", printable(line)));
            }
        }
        console.println("");
    }
    let changes: usize = sections.iter().map(|section| section.changes.len()).sum();
    let missing: usize = sections.iter().map(|section| section.missing.len()).sum();
    console.println(format_args!("Changes: {changes}. Missing: {missing}."));
}
