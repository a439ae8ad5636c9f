//! `consul history undo`.

use client::history::{RestoreChoices, UndoRequest, UndoScope};

use super::author;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::history::point;
use crate::outcome::{Failure, Status};
use crate::undo::{DryRunFlag, reverse};
use crate::{http, output};

flags! {
    /// Flags of `history undo`.
    struct UndoFlags {
        /// Undo all changes by the token with this accessor ID, in place of one INDEX; its first 8 characters suffice.
        author: Option<String> as "id",
        /// Overwrite objects that have changed since, write the keys of sessions, and revive deleted tokens.
        force: bool,
        /// In the undo of a whole restore, don't keep the current state, so that this undo is final.
        no_undo: bool,
        /// In the undo of a whole restore, make the tokens valid again that the cluster has deleted.
        revive_deleted_tokens: bool,
        /// With -author, undo the changes after this point: an index, a time with its zone, or an age such as 10m.
        since: Option<String> as "point",
        /// Leave what others have written since, list it, and undo the rest.
        skip_changed: bool,
    }
}

pub(crate) const UNDO: Syntax = Syntax {
    name: "history undo",
    arguments: &[Argument::name("[INDEX...]")],
    summary: "Reverse the changes of one write, or of one token",
    about: "Reverse the changes of the write with this index, which 'consul history list' shows, or with -author and \
            -since all that one token has written. An undo covers keys, tokens, policies, roles, auth methods, binding \
            rules, prepared queries, and nodes without an agent with their services and checks. It writes all of \
            them or none. Locked keys, sessions, and the services and checks of agents are listed and left alone.\n\n\
            Nothing is written if an object has changed since. An undo is a new write, which can be undone too. \
            Several indexes are undone one by one from the newest, up to the first that is refused.\n\n\
            The undo of the restore of a whole snapshot brings back the whole state before it, and discards all later \
            writes. It needs a management token.",
    example: "consul history undo -dry-run 4711\n\
              consul history undo 4711\n\
              consul history undo -author=6f1c20aa -since=10m -skip-changed",
    flags: &[DryRunFlag::TABLE, UndoFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) fn undo(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let UndoFlags { author, force, no_undo, revive_deleted_tokens, since, skip_changed } =
        UndoFlags::read(parsed);
    let restore = RestoreChoices { revives_deleted_tokens: revive_deleted_tokens, no_undo };
    if restore != RestoreChoices::default() && parsed.arguments.len() != 1 {
        return Err(Failure::usage(
            "Error! -no-undo and -revive-deleted-tokens need the INDEX of one restore",
        ));
    }
    let mut earlier = Vec::new();
    for text in &parsed.arguments {
        earlier.push(
            text.parse::<u64>().map_err(|_| {
                Failure::usage(format!("Invalid INDEX {text:?}: expected a number"))
            })?,
        );
    }
    earlier.sort_unstable();
    earlier.dedup();
    let scope = match (earlier.pop(), author, since) {
        (Some(newest), None, None) => UndoScope::Record(newest),
        (None, Some(text), Some(since)) => {
            author::check(&text).map_err(Failure::usage)?;
            let since = point("since", &since).map_err(Failure::usage)?;
            let (client, options) = (http::client(parsed, console)?, http::query_options(parsed));
            let accessor = http::block_on(author::resolve(&client, &options, &text, since))?;
            UndoScope::Author { accessor, since }
        }
        (None, None, None) => {
            return Err(Failure::usage("Error! Missing INDEX argument, or -author and -since"));
        }
        (None, ..) => return Err(Failure::usage("Error! -author and -since need each other")),
        (Some(_), ..) => {
            return Err(Failure::usage("Error! Give either INDEX, or -author and -since"));
        }
    };
    reverse(
        parsed,
        console,
        UndoRequest { force, skip_changed, restore, ..UndoRequest::new(scope) },
        &earlier,
    )
}
