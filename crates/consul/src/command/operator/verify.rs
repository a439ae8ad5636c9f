//! `consul operator verify`.

use anyhow::Context as _;
use client::{QueryOptions, StateComparison};
use wording::labeled;

use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

/// The exit status if states differ.
const MISMATCH: Status = Status(2);

pub(crate) const VERIFY: Syntax = Syntax {
    name: "operator verify",
    arguments: &[],
    summary: "Check that all servers hold the same data",
    about: "Compare the states of the servers at the same log index, and name the tables that differ. Servers that \
            don't respond are not compared. The exit status is 2 if states differ, and 1 if \
            none could be compared.",
    example: "consul operator verify",
    flags: &[output::FORMAT, http::DATACENTER, http::AGENT],
};

pub(crate) fn verify(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::refuse_arguments(parsed)?;
    let client = http::client(parsed, console)?;
    let wants_json = output::wants_json(parsed)?;
    let datacenter = http::write_options(parsed).datacenter;
    let options = QueryOptions { datacenter, ..QueryOptions::default() };
    let comparison = http::block_on(async {
        client.verify_states(&options).await.context("Error comparing servers")
    })?;
    let compared = comparison.servers.iter().filter(|it| it.reason.is_empty()).count();
    if wants_json {
        output::print_json(console, &comparison);
    } else {
        print(&comparison, compared, console);
    }
    if compared < comparison.servers.len().clamp(1, 2) {
        let status = if comparison.mismatch { MISMATCH } else { FAILED };
        return Err(Failure::from(labeled!("no two servers could be compared")).with_status(status));
    }
    Ok(if comparison.mismatch { MISMATCH } else { OK })
}

fn print(comparison: &StateComparison, compared: usize, console: &mut Console<'_>) {
    let StateComparison { mismatch, log_index, servers } = comparison;
    let mut table = Table::new(["Node", "Address", "Role", "State", "Details"]);
    for server in servers {
        let role = match (server.leader, server.voter) {
            (true, _) => "leader",
            (false, true) => "voter",
            (false, false) => "non-voter",
        };
        let details = server.tables.join(", ") + &server.reason;
        table.row([&server.name, &server.address, role, &server.status, &details]);
    }
    table.print(console);
    if *mismatch {
        console.println(format_args!("\nThe states differ at log index {log_index}."));
    } else if compared > 0 {
        let all = servers.len();
        console.println(format_args!(
            "\nCompared {compared} of {all} servers at log index {log_index}: no difference."
        ));
    }
}
