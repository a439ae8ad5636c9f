//! `consul operator recover`: the flags, and the choice among its three forms.

mod plan;
mod running;
mod stopped;
#[cfg(test)]
mod tests;

use anyhow::Context as _;
use client::bodies::recovery::RecordedRecovery;
use serde_json::json;
use wording::printable;

use self::running::RunningFlags;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, Status};
use crate::{http, output};

flags! {
    /// Flags that select another form of `operator recover`.
    struct RecoverFlags {
        /// Only end the report of past recoveries in the status.
        acknowledge: bool,
        /// Data directory of a stopped server to read, instead of asking a running one.
        data_dir: String as "path",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "operator recover",
    arguments: &[Argument::name("[SERVER...]")],
    summary: "Recover a cluster that has lost most or all of its servers",
    about: "Ask a running server for the remaining servers and the stores of the backup, and show how far each is. \
            After one question, recover from the most complete, and wait until the server serves. Writes that only the \
            lost servers have are lost. It needs operator write; at an empty server, the recovery key instead.\n\n\
            With -data-dir, show the members in the data directory of a stopped server, where its log ends, and whether \
            it lacks writes that the backup has. With the names or addresses of the servers that remain, also write \
            raft/peers.json, which makes them the only members at the next start.",
    example: "consul operator recover\n\
              consul operator recover -identity=recovery.key -yes\n\
              consul operator recover -acknowledge\n\
              consul operator recover -data-dir=/var/lib/consul server-1",
    flags: &[RunningFlags::TABLE, RecoverFlags::TABLE, output::FORMAT, http::AGENT],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let flags = RecoverFlags::read(parsed);
    let is_stopped = !flags.data_dir.is_empty();
    if is_stopped && flags.acknowledge {
        return Err(Failure::usage("-acknowledge excludes -data-dir."));
    }
    // The other forms would change something in spite of -dry-run.
    if (is_stopped || flags.acknowledge) && parsed.has_any(RunningFlags::TABLE) {
        return Err(Failure::usage(
            "-acknowledge and -data-dir exclude -dry-run, -identity, -wait and -yes.",
        ));
    }
    if is_stopped {
        return stopped::run(&flags.data_dir, parsed, console);
    }
    if !parsed.arguments.is_empty() {
        return Err(Failure::usage("Names of servers need -data-dir."));
    }
    if flags.acknowledge { acknowledge(parsed, console) } else { running::run(parsed, console) }
}

fn acknowledge(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let recoveries = client.acknowledge_recoveries(&http::write_options(parsed)).await;
        let recoveries = recoveries.context("Error acknowledging the recoveries")?;
        if recoveries.is_empty() {
            output::say(parsed, console, "There is no recovery to acknowledge.");
        }
        for RecordedRecovery { time, node, source, .. } in &recoveries {
            let line =
                format!("Acknowledged: at {time}, {node} recovered the cluster from {source}");
            output::say(parsed, console, printable(&line));
        }
        output::conclude(parsed, console, &json!({"Acknowledged": recoveries}));
        Ok(())
    })
}
