//! Carries out `consul history undo` and `consul kv revert`: new writes that return objects to earlier versions.

use anyhow::Result;
use client::Client;
use client::history::{Reverted, UndoRequest, UndoScope};
use telemetry::escape;
use wording::cause;

use crate::console::Console;
use crate::flags::{Parsed, flags};
use crate::history::{self, explain, restores};
use crate::keys::neighbours::Matches;
use crate::outcome::{Failure, OK, Status};
use crate::{http, keys, output};

/// The exit status of a dry run if something would change.
const WOULD_CHANGE: Status = Status(2);

flags! {
    /// Flag for a dry run.
    pub(crate) struct DryRunFlag {
        /// Print what would change, and write nothing. The exit status is 2 if something would change.
        dry_run: bool,
    }
}

/// Sends the request and then the same for the `earlier` records from the last, prints the result, and returns the exit status.
pub(crate) fn reverse(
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
                let stored = keys::resolve_key(client, parsed, *recurse).await?;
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
            history::prefixes(&timeline.exclude_prefixes)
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
