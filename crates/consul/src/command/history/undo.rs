//! `consul history undo` and `consul kv revert`: new writes that return objects to earlier versions.

use anyhow::{Context as _, Result, bail};
use client::Client;
use client::history::{RevertRequest, RevertTarget, Reverted};
use telemetry::escape;

use super::{explain, point, settings};
use crate::command::outcome::{Failure, OK, Status};
use crate::command::{http, kv};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

/// The exit status of a dry run if something would change.
const WOULD_CHANGE: Status = Status(2);

flags! {
    /// Flag for a dry run.
    struct DryRunFlag {
        /// Print what would change, and write nothing. The exit status is 2 if something would change.
        dry_run: bool,
    }

    /// Flags of `history undo`.
    struct UndoFlags {
        /// Overwrite objects that have changed since, and revive deleted tokens.
        force: bool,
    }

    /// Flags of `kv revert`.
    struct RevertFlags {
        /// Point to return to: an index, a time with its zone, or an age such as -10m. Required.
        at: Option<String> as "point",
        /// Keep the keys that were created after the point.
        merge: bool,
        /// Revert all keys that start with KEY_OR_PREFIX.
        recurse: bool,
    }
}

pub(in crate::command) const UNDO: Syntax = Syntax {
    name: "history undo",
    arguments: "INDEX",
    summary: "Reverse the changes of one write",
    about: "Reverse the changes of the write with this index, which 'consul history list' shows. Keys, policies, roles, \
            tokens and prepared queries are written together or not at all; the catalog and sessions stay as they are. \
            Nothing is written if an object has changed since. An undo is a new write, which can be undone too.",
    example: "consul history undo -dry-run 4711\n\
              consul history undo 4711",
    flags: &[DryRunFlag::TABLE, UndoFlags::TABLE, http::AGENT, http::DATACENTER],
};

pub(in crate::command) const REVERT: Syntax = Syntax {
    name: "kv revert",
    arguments: "KEY_OR_PREFIX",
    summary: "Return keys to an earlier state",
    about: "Return a key, or with -recurse all keys that start with a prefix, to their values and flags at a point in \
            history. Keys that were created since are deleted, unless -merge is given. All keys are written together or \
            not at all. Locks are not acquired again.",
    example: "consul kv revert -at=4710 config/db\n\
              consul kv revert -at=-10m -recurse -dry-run config/",
    flags: &[RevertFlags::TABLE, DryRunFlag::TABLE, http::AGENT, http::DATACENTER],
};

pub(in crate::command) fn undo(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let index = match &parsed.arguments[..] {
        [] => return Err(Failure::usage("Error! Missing INDEX argument")),
        [text] => text
            .parse()
            .map_err(|_| Failure::usage(format!("Invalid INDEX {text:?}: expected a number")))?,
        more => return Err(Failure::usage(kv::too_many("1", more.len()))),
    };
    reverse(parsed, console, RevertTarget::Record { index, force: UndoFlags::read(parsed).force })
}

pub(in crate::command) fn revert(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    reverse(parsed, console, keys(parsed).map_err(Failure::usage)?)
}

fn keys(parsed: &Parsed) -> Result<RevertTarget> {
    let RevertFlags { at, merge, recurse } = RevertFlags::read(parsed);
    let key = match &parsed.arguments[..] {
        [key] if recurse || !kv::strip_slash(key).is_empty() => key.as_str().into(),
        // An unset variable in a script must not revert everything.
        [] if recurse => {
            let hint = "To revert all keys, pass \"\" or / as the prefix.";
            bail!("Error! Missing KEY argument\n{hint}");
        }
        [] | [_] => bail!("Error! Missing KEY argument"),
        more => bail!(kv::too_many("1", more.len())),
    };
    let at = at.context("Error! Missing -at; 'consul history list' shows indexes and times")?;
    Ok(RevertTarget::Keys { key, recurse, at: point("at", &at)?, merge })
}

/// Sends the request, prints its result, and returns the exit status.
fn reverse(
    parsed: &Parsed,
    console: &mut Console<'_>,
    mut target: RevertTarget,
) -> Result<Status, Failure> {
    let dry_run = DryRunFlag::read(parsed).dry_run;
    let client = &http::client(parsed, console)?;
    let is_changed = http::block_on(async {
        let needs = match &mut target {
            RevertTarget::Record { .. } => {
                "an undo needs a token with write access to all objects of the record"
            }
            RevertTarget::Keys { key, recurse, .. } => {
                *key = kv::resolve_key(client, parsed, *recurse).await?.into();
                explain::NEEDS_KEYS
            }
        };
        let request = RevertRequest { target, dry_run };
        let result = client.history_revert(&request, &http::write_options(parsed)).await;
        let reverted = explain::outcome(result, needs)?;
        print(&request, &reverted, console);
        if matches!(request.target, RevertTarget::Record { .. }) {
            warn_of_exclusions(client, parsed, console).await;
        }
        Ok(count(&reverted) > 0)
    })?;
    Ok(if dry_run && is_changed { WOULD_CHANGE } else { OK })
}

/// A record doesn't tell whether its write has also changed excluded keys. A token may be unable to read the exclusions.
async fn warn_of_exclusions(client: &Client, parsed: &Parsed, console: &mut Console<'_>) {
    let status = client.history_status(&http::query_options(parsed)).await;
    let timeline = status.ok().and_then(|status| status.timeline);
    if let Some(timeline) = timeline.filter(|it| !it.exclude_prefixes.is_empty()) {
        console.eprintln(format_args!(
            "Warning: history excludes {}. If that write changed such keys, only a snapshot brings them back.",
            settings::prefixes(&timeline.exclude_prefixes)
        ));
    }
}

fn count(reverted: &Reverted) -> u64 {
    reverted.created + reverted.changed + reverted.deleted
}

fn print(request: &RevertRequest, reverted: &Reverted, console: &mut Console<'_>) {
    let Reverted { created, changed, deleted, skipped, objects, .. } = reverted;
    let (verb, done, subject) = match &request.target {
        RevertTarget::Record { index, .. } => ("undo", "Undid", format!("index {index}")),
        RevertTarget::Keys { key, .. } if key.is_empty() => {
            ("revert", "Reverted", "all keys".into())
        }
        RevertTarget::Keys { key, .. } => ("revert", "Reverted", escape::bytes(key)),
    };
    if count(reverted) == 0 {
        console.println(format_args!("Nothing to {verb} for {subject}: no object would change"));
        if matches!(request.target, RevertTarget::Keys { recurse: false, .. }) {
            console.eprintln("Only this one key was compared; add -recurse for the keys below it.");
        }
        return;
    }
    for object in objects {
        let line = format!("{} {} {}", object.action, object.kind, object.name);
        console.println(escape::field(&line));
    }
    let rest = count(reverted).saturating_sub(objects.len() as u64);
    if request.dry_run && rest > 0 {
        console.println(format_args!("and {rest} more"));
    }
    let lead = if request.dry_run { format!("Would {verb}") } else { done.to_owned() };
    console.println(format_args!(
        "{lead} {subject}: {created} created, {changed} changed, {deleted} deleted"
    ));
    if *skipped > 0 {
        console.eprintln(format_args!("Skipped {skipped} of its changes: an undo doesn't write the catalog, sessions or settings."));
    }
}
