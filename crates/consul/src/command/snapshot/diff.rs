//! `consul snapshot diff`.

use anyhow::{Result, anyhow};
use model::history::SessionKeys;
use snapshots::Difference;
use snapshots::seal::Identities;

use super::compare::{live_snapshot, print_difference};
use super::describe_with_file;
use crate::backups::access::Access;
use crate::backups::source::{self, SnapshotCopy};
use crate::backups::{point, stores};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, Status};
use crate::output::{FORMAT, wants_json};

flags! {
    /// Flag for the length of the output.
    struct NamesFlag {
        /// Maximum number of names to list for each kind of change; more are counted by their first path segment.
        names: u64 as "number" = 20,
    }

    /// Flags of `snapshot diff`.
    struct DiffFlags {
        /// Compare with the current state of the cluster.
        live: bool,
        /// Compare the state at this point of a continuous backup: an index, a time with its zone, an age such as 1d, or
        /// latest. Give two, or one with -live.
        at: Vec<String> as "point",
    }
}

pub(crate) const DIFF: Syntax = Syntax {
    name: "snapshot diff",
    arguments: &[Argument::name("FILE [FILE] | -at=POINT -at=POINT [STORE]")],
    summary: "Show the differences between two snapshots",
    about: describe_with_file!(
        "Print what is added, changed and removed from the first snapshot to the second. With -live, the second is the \
         current state of the cluster. Indexes are ignored, and tokens are listed by name. The exit status is 0 without \
         differences, 2 with differences, and 1 if the snapshots can't be compared."
    ),
    example: "consul snapshot diff monday.snap tuesday.snap\n\
              consul snapshot diff -live monday.snap\n\
              consul snapshot diff -at=1h -at=latest /var/backups/consul\n\
              consul snapshot diff -format=json monday.snap tuesday.snap",
    flags: &[
        DiffFlags::TABLE,
        point::TIMELINE,
        FORMAT,
        NamesFlag::TABLE,
        source::IDENTITY,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
    ],
};

pub(crate) fn diff(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let DiffFlags { live, at } = DiffFlags::read(parsed);
    let store =
        (!at.is_empty()).then(|| stores::argument(parsed)).transpose().map_err(Failure::usage)?;
    let (first, second) =
        match (if store.is_some() { &at[..] } else { &parsed.arguments[..] }, live) {
            ([first], true) => (first, None),
            ([first, second], false) => (first, Some(second)),
            _ if store.is_some() => {
                return Err(Failure::usage("Two -at are required, or one with -live"));
            }
            (_, true) => {
                return Err(Failure::usage("Exactly one FILE is required with -live"));
            }
            (_, false) => {
                let message = "Two FILE arguments are required, or one with -live";
                return Err(Failure::usage(message));
            }
        };
    if store.is_none() && parsed.has_any(point::TIMELINE) {
        return Err(Failure::usage("-timeline requires -at"));
    }
    if first == "-" && second.is_some_and(|second| second == "-") {
        return Err(Failure::usage("Only one FILE can be standard input"));
    }
    let as_json = wants_json(parsed)?;
    let access = Access::read(parsed);
    let identities = access.identities.load(console)?;
    let fetch = |word: &str, console: &mut Console<'_>| {
        let Some(store) = store else {
            return SnapshotCopy::fetch(
                &source::location(word, console)?,
                identities.as_ref(),
                console,
            );
        };
        let built = point::build(store, &point::named(word, parsed)?, &access, console)?;
        console.eprintln(format_args!("Built {}", point::describe(&built)));
        point::to_file(|file| built.write(file)).map(SnapshotCopy::from_file)
    };
    let one = fetch(first, console)?;
    let other = match second {
        Some(second) => fetch(second, console)?,
        None => {
            let client = http::client(parsed, console)?;
            live_snapshot(&client, &http::query_options(parsed), console)?
        }
    };
    let difference = compare(&one, &other, identities.as_ref())?;
    let names = NamesFlag::read(parsed).names;
    print_difference((difference, SessionKeys::default()), as_json, (names, false), console)
}

fn compare(
    first: &SnapshotCopy,
    second: &SnapshotCopy,
    identities: Option<&Identities>,
) -> Result<Difference> {
    snapshots::diff(|| first.open(identities), || second.open(identities))
        .map_err(|error| anyhow!("Error comparing snapshots: {error}"))
}
