//! `consul operator keep-generation`.

use anyhow::Context as _;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax};
use crate::outcome::{Failure, Status};
use crate::{http, output};

pub(crate) const KEEP: Syntax = Syntax {
    name: "operator keep-generation",
    arguments: &[Argument::word("ID")],
    summary: "Choose between servers with different histories",
    about: "Keep this generation of the cluster. Run it on a server of that generation; consul doctor shows the ids. \
            The alive servers of all other generations stop and set their data aside, and join this one at their next \
            start. Client agents that have used another generation move to this one.",
    example: "consul operator keep-generation 5f3a9c01",
    flags: &[output::FORMAT, http::AGENT],
};

pub(crate) fn keep(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let [id] = &parsed.arguments[..] else {
        return Err(Failure::new("Expected the id of one generation; consul doctor shows them"));
    };
    http::with_client(parsed, console, async |client, console| {
        let fenced = client.keep_generation(id, &http::write_options(parsed)).await;
        let fenced = fenced.with_context(|| format!("Error keeping generation {id}"))?;
        output::say(
            parsed,
            console,
            format_args!(
                "Generation {id} is kept. Client agents move to it when no server of their own is alive."
            ),
        );
        if fenced.is_empty() {
            console.eprintln(
                "Warning: this server sees no server of another generation, so none stops. If some are cut off, they go on; run this again when they are in reach.",
            );
        } else {
            output::say(
                parsed,
                console,
                format_args!(
                    "These servers stop, and keep their data as raft/*.superseded: {}\nStart them again to add them. One that has joined only the other side needs an empty data directory and a join token.",
                    fenced.join(", ")
                ),
            );
        }
        output::conclude(parsed, console, &json!({"Generation": id, "Stopping": fenced}));
        Ok(())
    })
}
