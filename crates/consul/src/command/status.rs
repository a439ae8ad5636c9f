//! `consul status`. The crate `status` makes the report.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use anyhow::Context as _;
use doctor::Severity::Critical;
use status::Report;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::outcome::{FAILED, Failure, OK, Status, hints};
use crate::output::table::Table;
use crate::{http, output};

flags! {
    /// Flags of `status`.
    struct StatusFlags {
        /// First end the report of the large losses that restores have caused. It needs a management token.
        acknowledge: bool,
    }
}

pub(super) const SYNTAX: Syntax = Syntax {
    name: "status",
    arguments: &[],
    summary: "Show the state of the cluster and what is broken",
    about: "Show the leader of the agent's datacenter, how many servers may fail, the releases of the agents, the state of \
            the backup, how full the cluster is, and what is broken: services, agents, and the findings of consul doctor.\n\n\
            The exit status is 2 if a problem is critical, else 1 if a line says UNCHECKED, and else 0. Such a line \
            names a part that could not be read, or external checks that no agent runs.",
    example: "consul status",
    flags: &[StatusFlags::TABLE, output::FORMAT, http::AGENT],
};

/// The exit status if a problem is critical.
const BROKEN: Status = Status(2);

/// How many problems of one kind are printed, so that all fits on a screen.
const SHOWN_MAX: usize = 4;

pub(super) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let client = http::client(parsed, console)?;
    if StatusFlags::read(parsed).acknowledge {
        let options = client::WriteOptions::default();
        let acknowledged = async { Ok(client.history_acknowledge(&options).await?) };
        http::block_on(acknowledged).context("Error acknowledging the losses")?;
    }
    let report = http::block_on(status::collect(&client, remedy)).context(http::QUERY_ERROR)?;
    output::print(parsed, console, &report, |console| print(&report, console))?;
    Ok(match report.problems.first() {
        Some(worst) if worst.severity == Critical => BROKEN,
        _ if report.is_complete => OK,
        _ => FAILED,
    })
}

fn remedy(error: &anyhow::Error) -> &'static str {
    if hints::is_unknown_token(error) { hints::UNKNOWN_TOKEN } else { "" }
}

fn print(report: &Report, console: &mut Console<'_>) {
    let mut table = Table::default();
    for (label, text) in report.summary() {
        table.row([&format!("{label}:"), &text]);
    }
    table.print(console);
    console.println(if report.problems.is_empty() { "\nNo problem was found." } else { "" });
    let (mut shown, mut omitted) = (BTreeMap::<&str, usize>::new(), 0);
    for problem in &report.problems {
        let count = shown.entry(&problem.check).or_default();
        *count += 1;
        if *count <= SHOWN_MAX {
            console.println(telemetry::escape::line(&problem.to_string()));
            for line in &problem.details {
                console.println(format_args!("    {}", telemetry::escape::line(line)));
            }
        } else {
            omitted += 1;
        }
    }
    if omitted > 0 {
        console.println(format_args!(
            "... and {omitted} more: see `consul health` and `consul doctor`"
        ));
    }
    for note in &report.notes {
        console.println(format_args!("Note: {}", telemetry::escape::line(note)));
    }
}
