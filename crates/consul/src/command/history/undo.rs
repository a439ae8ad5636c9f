//! `consul history undo` and `consul kv revert`: new writes that return objects to earlier versions.

use anyhow::{Context as _, Result, bail};
use client::Client;
use client::history::{RestoreChoices, Reverted, UndoRequest, UndoScope};
use telemetry::escape;
use wording::cause;

use super::{author, explain, point, restores, settings};
use crate::command::kv::neighbours::Matches;
use crate::command::outcome::{Failure, OK, Status};
use crate::command::{http, kv, output};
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
        /// Undo all changes by the token with this accessor ID, in place of one INDEX; its first 8 characters suffice.
        author: Option<String> as "id",
        /// Overwrite objects that have changed since, write the keys of sessions, and revive deleted tokens.
        force: bool,
        /// In the undo of a whole restore, don't keep the current state, so that this undo is final.
        no_undo: bool,
        /// In the undo of a whole restore, make the tokens valid again that the cluster has deleted.
        revive_deleted_tokens: bool,
        /// With -author, undo the changes after this point: an index, a time with its zone, or an age such as -10m.
        since: Option<String> as "point",
        /// Leave what others have written since, list it, and undo the rest.
        skip_changed: bool,
    }

    /// Flags of `kv revert`.
    struct RevertFlags {
        /// Point to return to: an index, a time with its zone, or an age such as -10m. Required.
        at: Option<String> as "point",
        /// Also write the keys of sessions: those that are locked now, or were at the point.
        force: bool,
        /// Keep the keys that were created after the point.
        merge: bool,
        /// Revert all keys that start with KEY_OR_PREFIX.
        recurse: bool,
    }
}

pub(in crate::command) const UNDO: Syntax = Syntax {
    name: "history undo",
    arguments: "[INDEX...]",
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
              consul history undo -author=6f1c20aa -since=-10m -skip-changed",
    flags: &[DryRunFlag::TABLE, UndoFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(in crate::command) const REVERT: Syntax = Syntax {
    name: "kv revert",
    arguments: "KEY_OR_PREFIX",
    summary: "Return keys to an earlier state",
    about: "Return a key, or with -recurse all keys that start with a prefix, to their values and flags at a point in \
            history. Keys that were created since are deleted, unless -merge is given. All keys are written together or \
            not at all. The keys of sessions are listed and left alone, unless -force is given; locks are never acquired \
            again.",
    example: "consul kv revert -at=4710 config/db\n\
              consul kv revert -at=-10m -recurse -dry-run config/",
    flags: &[RevertFlags::TABLE, DryRunFlag::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(in crate::command) fn undo(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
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

pub(in crate::command) fn revert(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let (scope, force) = (keys(parsed).map_err(Failure::usage)?, RevertFlags::read(parsed).force);
    reverse(parsed, console, UndoRequest { force, ..UndoRequest::new(scope) }, &[])
}

fn keys(parsed: &Parsed) -> Result<UndoScope> {
    let RevertFlags { at, merge, recurse, .. } = RevertFlags::read(parsed);
    let key = match &parsed.arguments[..] {
        [key] if recurse || !kv::strip_slash(key).is_empty() => key.as_str().into(),
        // An unset variable in a script must not revert everything.
        [] if recurse => {
            let hint = "To revert all keys, pass / as the prefix.";
            bail!("Error! Missing KEY argument\n{hint}");
        }
        [] | [_] => bail!("Error! Missing KEY argument"),
        more => bail!(kv::too_many("1", more.len())),
    };
    let at = at.context("Error! Missing -at; 'consul history list' shows indexes and times")?;
    Ok(UndoScope::Keys { key, recurse, at: point("at", &at)?, merge })
}

/// Sends the request and then the same for the `earlier` records from the last, prints the result, and returns the exit status.
fn reverse(
    parsed: &Parsed,
    console: &mut Console<'_>,
    mut request: UndoRequest,
    earlier: &[u64],
) -> Result<Status, Failure> {
    request.dry_run = DryRunFlag::read(parsed).dry_run;
    let client = &http::client(parsed, console)?;
    let is_changed = http::block_on(async {
        let needs = match &mut request.scope {
            UndoScope::Record(_) => {
                "an undo needs a token with write access to all objects of the record"
            }
            UndoScope::Author { .. } => {
                "an undo needs a token with write access to all objects, and acl = \"read\" for another author"
            }
            UndoScope::Keys { key, recurse, at, .. } => {
                let stored = kv::resolve_key(client, parsed, *recurse).await?;
                if *recurse
                    && !request.dry_run
                    && let Some(mut matches) = Matches::of(&stored)
                {
                    let options = http::query_options(parsed);
                    matches.add_present(client, &options).await?;
                    matches.add_past(client, &options, *at).await?;
                    matches.refuse_neighbours()?;
                }
                *key = stored.into();
                explain::NEEDS_KEYS
            }
        };
        if let UndoScope::Record(newest) = request.scope {
            let kept = restores::kept(client, parsed).await;
            let named = kept.iter().filter(|it| it.index == newest || earlier.contains(&it.index));
            named.rev().for_each(|it| restores::announce(it, console));
        }
        let result = client.history_undo(&request, &http::write_options(parsed)).await;
        let mut reverted = explain::undo_outcome(result, needs, &request.scope)?;
        for index in earlier.iter().rev() {
            request.scope = UndoScope::Record(*index);
            let result = client.history_undo(&request, &http::write_options(parsed)).await;
            let more = explain::undo_outcome(result, needs, &request.scope)
                .map_err(|error| stopped(error, *index, request.dry_run))?;
            add(&mut reverted, more);
        }
        output::print(parsed, console, &reverted, |console| {
            print(&request, earlier.len() + 1, &reverted, console);
            print_left(&reverted, console);
        })?;
        restores::conclude(&reverted, parsed, console);
        if reverted.restore.is_none() && !matches!(request.scope, UndoScope::Keys { .. }) {
            warn_of_exclusions(client, parsed, console).await;
        }
        Ok(count(&reverted) > 0)
    })?;
    Ok(if request.dry_run && is_changed { WOULD_CHANGE } else { OK })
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

/// Adds the result of one more undo.
fn add(total: &mut Reverted, more: Reverted) {
    total.index = total.index.max(more.index);
    total.created += more.created;
    total.changed += more.changed;
    total.deleted += more.deleted;
    total.skipped += more.skipped;
    total.restore = more.restore.or(total.restore.take());
    total.objects.extend(more.objects);
    total.left.extend(more.left);
    total.left.sort_by(|one, other| one.reason.cmp(&other.reason));
}

/// Returns the error of an undo of several records that has failed at this one.
fn stopped(error: anyhow::Error, index: u64, is_dry_run: bool) -> anyhow::Error {
    let done = if is_dry_run { "would be" } else { "were" };
    let message = format!(
        "{error:#}\nThe undo has stopped at index {index}; the newer ones {done} undone. Repeating those changes nothing."
    );
    cause::reword(message, error)
}

fn print(request: &UndoRequest, records: usize, reverted: &Reverted, console: &mut Console<'_>) {
    let Reverted { created, changed, deleted, objects, .. } = reverted;
    let (verb, done, subject) = match &request.scope {
        UndoScope::Record(_) if records > 1 => ("undo", "Undid", format!("{records} writes")),
        UndoScope::Record(index) => ("undo", "Undid", format!("index {index}")),
        UndoScope::Author { accessor, .. } => {
            ("undo", "Undid", format!("the changes of token {accessor}"))
        }
        UndoScope::Keys { key, .. } if key.is_empty() => ("revert", "Reverted", "all keys".into()),
        UndoScope::Keys { key, .. } => ("revert", "Reverted", escape::bytes(key)),
    };
    if count(reverted) == 0 && (reverted.restore.is_none() || request.dry_run) {
        console.println(format_args!("Nothing to {verb} for {subject}: no object would change"));
        if reverted.skipped == 0 && matches!(request.scope, UndoScope::Keys { recurse: false, .. })
        {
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
}

/// Lists the objects that stay, below their reasons.
fn print_left(Reverted { skipped, left, .. }: &Reverted, console: &mut Console<'_>) {
    for group in left.chunk_by(|one, other| one.reason == other.reason) {
        let why = match group[0].reason.as_str() {
            "changed" => "others have written them since",
            "session" => "sessions hold or held them, or would end; -force writes them",
            "dependency" => "their node or service is gone, or has other rows",
            "agent" => "their node has an agent, which would overwrite them",
            _ => "the servers don't undo objects of their kind",
        };
        console.println(format_args!("Left {}, because {why}:", group.len()));
        for object in group {
            console.println(escape::field(&format!("  {} {}", object.kind, object.name)));
        }
    }
    match skipped.saturating_sub(left.len() as u64) {
        0 => {}
        rest => console.println(format_args!("Left {rest} more")),
    }
}
