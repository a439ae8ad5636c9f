//! `consul kv revert`.

use anyhow::{Context as _, Result, bail};
use client::history::{UndoRequest, UndoScope};

use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::history::point;
use crate::outcome::{Failure, Status};
use crate::undo::{DryRunFlag, reverse};
use crate::{http, keys, output};

flags! {
    /// Flags of `kv revert`.
    struct RevertFlags {
        /// Point to return to: an index, a time with its zone, or an age such as 10m. Required.
        at: Option<String> as "point",
        /// Also write the keys of sessions: those that are locked now, or were at the point.
        force: bool,
        /// Keep the keys that were created after the point.
        merge: bool,
        /// Revert all keys that start with KEY_OR_PREFIX.
        recurse: bool,
    }
}

pub(crate) const REVERT: Syntax = Syntax {
    name: "kv revert",
    arguments: &[Argument::prefix("KEY_OR_PREFIX")],
    summary: "Return keys to an earlier state",
    about: "Return a key, or with -recurse all keys that start with a prefix, to their values and flags at a point in \
            history. Keys that were created since are deleted, unless -merge is given. All keys are written together or \
            not at all. The keys of sessions are listed and left alone, unless -force is given; locks are never acquired \
            again.",
    example: "consul kv revert -at=4710 config/db\n\
              consul kv revert -at=10m -recurse -dry-run config/",
    flags: &[RevertFlags::TABLE, DryRunFlag::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) fn revert(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let (scope, force) = (keys(parsed).map_err(Failure::usage)?, RevertFlags::read(parsed).force);
    reverse(parsed, console, UndoRequest { force, ..UndoRequest::new(scope) }, &[])
}

fn keys(parsed: &Parsed) -> Result<UndoScope> {
    let RevertFlags { at, merge, recurse, .. } = RevertFlags::read(parsed);
    let key = match &parsed.arguments[..] {
        [key] if recurse || !keys::strip_slash(key).is_empty() => key.as_str().into(),
        // An unset variable in a script must not revert everything.
        [] if recurse => {
            let hint = "To revert all keys, pass / as the prefix.";
            bail!("Error! Missing KEY argument\n{hint}");
        }
        [] | [_] => bail!("Error! Missing KEY argument"),
        more => bail!(keys::too_many("1", more.len())),
    };
    let at = at.context("Error! Missing -at; 'consul history list' shows indexes and times")?;
    Ok(UndoScope::Keys { key, recurse, at: point("at", &at)?, merge })
}
