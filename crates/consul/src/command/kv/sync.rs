//! `consul kv sync`: makes the keys below a prefix equal to the files of a folder.

mod exclude;
mod folder;
mod plan;
mod report;
#[cfg(test)]
mod tests;
mod undo;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, bail};
use client::{Client, KvCas, KvPut, PutCondition, WriteOptions};
use telemetry::escape;
use wording::cause;

use self::exclude::Excluded;
use self::plan::{Plan, Skipped};
use self::report::Report;
use self::undo::UndoSearch;
use super::batch;
use super::listing::{self, PartialFlag};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::output::progress::ProgressMeter;
use crate::{http, keys, output};

/// The exit status of a dry run if something would change.
const WOULD_CHANGE: Status = Status(2);

/// Under a small budget, one transaction is paid for over minutes.
const RETRY_TIMEOUT: Duration = Duration::from_secs(600);

flags! {
    /// Flags of `kv sync`.
    struct SyncFlags {
        /// Print the differences, and write nothing. The exit status is 2 if something would change.
        dry_run: bool,
        /// Also delete the keys below PREFIX that have no file. Refused if DIR has no files.
        prune: bool,
        /// Leave out the files and folders whose name, or whose path below DIR, matches this pattern, in which * stands for any
        /// characters but a slash, ? for one, and ** for any folders. -prune keeps their keys.
        exclude: Vec<String> as "pattern",
    }
}

pub(crate) const SYNC: Syntax = Syntax {
    name: "kv sync",
    arguments: &[Argument::word("DIR"), Argument::prefix("PREFIX")],
    summary: "Write the files of a folder as keys",
    about: "Write each file below DIR as the key PREFIX/PATH, unless the key has that value already. .git is skipped, \
            and so are links that lead out of DIR, and the hidden folders of a Kubernetes volume. If another client changes a key between the comparison and its \
            write, the sync stops with an error. The last line is the command that undoes it. The PREFIX / stands for \
            all keys.",
    example: "consul kv sync -dry-run -prune ./config app/\n\
              consul kv sync -prune ./config app/",
    flags: &[SyncFlags::TABLE, PartialFlag::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) fn sync(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let SyncFlags { dry_run, prune, exclude } = SyncFlags::read(parsed);
    let (dir, prefix) = match &parsed.arguments[..] {
        [dir, prefix] => (dir, folder_prefix(prefix).map_err(Failure::usage)?),
        [] | [_] => return Err(Failure::usage("Error! Missing DIR or PREFIX argument")),
        more => return Err(Failure::usage(keys::too_many("2", more.len()))),
    };
    let is_json = output::wants_json(parsed)?;
    let excluded = Excluded::new(&prefix, &exclude).map_err(Failure::usage)?;
    let folder =
        folder::read(Path::new(dir), &prefix, &excluded).context("Error! Nothing was written")?;
    // A checkout that has failed, or a volume that isn't mounted, must not delete everything.
    if prune && folder.files.is_empty() {
        let others = if exclude.is_empty() { "" } else { " but excluded ones" };
        return Err(Failure::new(format!(
            "Error! Refusing to prune: {dir:?} has no files{others}\n\
             To delete all keys with the prefix, use 'consul kv delete -recurse'."
        )));
    }
    let client = http::client(parsed, console)?.with_retry_timeout(RETRY_TIMEOUT);
    let status = http::block_on(async {
        let stored = listing::list_whole(&client, &prefix, parsed).await?;
        let plan = Plan::new(folder, &stored, &excluded, prune)?;
        drop(stored);
        for (_, pattern) in exclude.iter().enumerate().filter(|(at, _)| !excluded.is_used(*at)) {
            console
                .eprintln(format_args!("Warning: -exclude={pattern} matches no file and no key"));
        }
        for Skipped { key, reason } in &plan.skipped {
            console.eprintln(format_args!("Warning: skipped {}: {reason}", escape::field(key)));
        }
        let total = plan.actions().count();
        if dry_run || total == 0 {
            Report { plan: &plan, done: total, dry_run, undo: None }.print(is_json, console)?;
            return Ok(if total == 0 { OK } else { WOULD_CHANGE });
        }
        let mut search = UndoSearch::begin(&client, parsed).await;
        let progress = ProgressMeter::of_keys("Writing", total, console);
        let (options, mut count) = (http::write_options(parsed), Count::default());
        let mut writes = plan.changes().map(|change| change.map(|change| change.write)).peekable();
        let mut last_sent = Vec::new();
        let written = http::interruptible(async {
            while count.done < total {
                last_sent = batch::next(&mut writes, batch::COUNT, size)?;
                write(&client, &last_sent, &options, &mut count).await?;
                progress.advance(last_sent.len());
                search.note_transaction(last_sent[0].clone()).await;
            }
            Ok(())
        })
        .await;
        drop(progress);
        let undo = search.finish(&last_sent, count).await;
        if let Some(warning) = &undo.warning {
            console.eprintln(format_args!("Warning: {warning}"));
        }
        let report =
            Report { plan: &plan, done: count.done, dry_run, undo: undo.command.as_deref() };
        let printed = report.print(is_json, console);
        written.map_err(|error| stopped(error, count, total))?;
        printed.map(|()| OK)
    })?;
    Ok(status)
}

/// Returns the prefix with one slash at its end, so that `app` never matches the keys of `apple`.
fn folder_prefix(typed: &str) -> Result<String> {
    match typed.trim_matches('/') {
        "" => Ok(String::new()),
        name if batch::is_canonical(name) => Ok(format!("{name}/")),
        _ => bail!("Error! Invalid PREFIX {typed:?}: it has an empty, . or .. segment"),
    }
}

/// How far the writes have come.
#[derive(Debug, Clone, Copy, Default)]
struct Count {
    /// The number of changes that the servers have confirmed.
    done: usize,
    /// The number of further changes that were sent without an answer, and may have been applied.
    unknown: usize,
}

/// Returns the bytes that a change takes in a transaction.
fn size(change: &KvCas) -> usize {
    change.key.len() + change.value.as_deref().map_or(0, <[u8]>::len)
}

/// Writes a batch, unless one of its keys has changed since it was read.
async fn write(
    client: &Client,
    writes: &[KvCas],
    options: &WriteOptions,
    count: &mut Count,
) -> Result<()> {
    count.unknown = writes.len();
    let result = if let [KvCas { key, index, flags, value: Some(value) }] = writes {
        // The largest values don't fit into the body of a transaction.
        let condition = PutCondition::Unchanged(*index);
        let put = KvPut { key: key.clone(), value: value.clone(), flags: *flags, condition };
        let stale = || vec![(0, "index is stale".to_owned())];
        let written = client.kv_put(&put, options).await;
        written.map(|is_written| is_written.then_some(()).ok_or_else(stale))
    } else {
        client.kv_cas_all(writes, options).await
    };
    if result.as_ref().err().is_none_or(client::Error::is_refusal) {
        count.unknown = 0;
    }
    let Err(refusals) = result? else {
        count.done += writes.len();
        return Ok(());
    };
    let lines = refusals.iter().map(|(at, reason)| {
        let key = writes.get(*at).map_or("", |write| write.key.as_str());
        format!("\n  {}: {}", escape::field(key), escape::field(reason))
    });
    let mut text: String = lines.collect();
    if refusals.iter().any(|(_, reason)| reason.contains("index is stale")) {
        text.push_str(
            "\nIf an index is stale, another client has changed that key during the sync, and its value was kept.",
        );
    }
    Err(anyhow!("the servers have refused these keys:{text}"))
}

/// Returns the error of a sync that has ended before its last change.
fn stopped(error: anyhow::Error, Count { done, unknown }: Count, total: usize) -> anyhow::Error {
    let perhaps =
        if unknown == 0 { String::new() } else { format!(", and perhaps {unknown} more") };
    let message = format!(
        "Error! The sync has stopped: {error:#}\n\
         {done} of {total} changes were written{perhaps}. -dry-run shows what differs now, and another sync writes it."
    );
    cause::reword(message, error)
}
