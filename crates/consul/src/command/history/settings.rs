//! `consul history status`, `enable` and `disable`.

use anyhow::{Context as _, Result, bail};
use client::Client;
use client::history::{Archive, Configure, RecordId, Status, Timeline};
use model::Text;
use serde_json::json;

use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::history::explain::{self, NEEDS_MANAGEMENT};
use crate::history::{or_none, prefixes};
use crate::output::table::Table;
use crate::output::{self, human_size};
use crate::{http, keys};

flags! {
    /// Flags of `history enable`.
    struct EnableFlags {
        /// Do not record the keys that start with this prefix. Name those that are excluded already too; an empty
        /// flag drops them.
        exclude_prefix: Vec<String> as "prefix",
    }
}

pub(crate) const STATUS: Syntax = Syntax {
    name: "history status",
    arguments: &[],
    summary: "Show how far history and its backups reach",
    about: "Show whether history is enabled, which records the responding server has, and how far each destination of \
            continuous backup lags behind.",
    example: "consul history status",
    flags: &[output::FORMAT, http::AGENT, http::DATACENTER, http::STALE],
};

pub(crate) const ENABLE: Syntax = Syntax {
    name: "history enable",
    arguments: &[],
    summary: "Start recording changes, or set the excluded keys",
    about: "Record all changes from now on. Other exclusions start a new timeline: what came before stays listed, but \
            can't be undone or read with -at.",
    example: "consul history enable\n\
              consul history enable -exclude-prefix=vault/ -exclude-prefix=locks/",
    flags: &[EnableFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) const DISABLE: Syntax = Syntax {
    name: "history disable",
    arguments: &[],
    summary: "Stop recording changes, and erase history",
    about: "Stop recording changes, and erase the history of all servers for good. It is refused while a continuous \
            backup depends on history.",
    example: "consul history disable",
    flags: &[output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) async fn status(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let failed =
        |error| explain::failure(error, "the status needs a token with operator = \"read\"");
    let wants_json = output::wants_json(parsed)?;
    let read = client.history_overview(&http::query_options(parsed)).await;
    let client::history::Overview { status, warning, restores, .. } = read.map_err(failed)?;
    if wants_json {
        let json = http::read_json::<serde_json::Value>(client, parsed, "/v1/history/status", None);
        output::print_json(console, &json.await.map_err(failed)?);
    } else if let Some(timeline) = &status.timeline {
        print_status(&status, timeline, &restores, console);
        if let Some((warning, remedy)) = warning {
            console.eprintln(format_args!("Warning: {warning}.\n{remedy}"));
        }
    } else {
        console.println("History is disabled; 'consul history enable' starts it.");
    }
    Ok(())
}

fn print_status(
    status: &Status,
    timeline: &Timeline,
    restores: &[client::history::KeptRestore],
    console: &mut Console<'_>,
) {
    let Timeline { id, origin, first_index, exclude_prefixes } = timeline;
    let gaps = Vec::from_iter(status.gaps.iter().map(|gap| explain::indexes(*gap)));
    let mut table = Table::default();
    table.row(["History", "enabled"]);
    table.row(["Timeline", &format!("{id} ({}, since index {first_index})", origin.name())]);
    table.row(["Oldest", &record(status.first)]);
    table.row(["Newest", &record(status.last)]);
    table.row(["Size", &human_size(status.bytes)]);
    table.row(["Gaps", &or_none(&gaps)]);
    table.row(["Excluded", &prefixes(exclude_prefixes)]);
    for it in restores {
        let size = human_size(it.bytes);
        table
            .row(["Restore", &format!("index {} at {} can be undone ({size})", it.index, it.time)]);
    }
    if status.archives.is_empty() {
        table.row(["Backup", "none reported; see 'consul snapshot agent -continuous'"]);
        return table.print(console);
    }
    table.print(console);
    console.println("");
    let mut table = Table::new(["Backup", "From", "To", "Lag"]);
    for Archive { position, lag_ms } in &status.archives {
        let other = if position.timeline == *id { "" } else { " (another timeline)" };
        let lag = format!("{}s{other}", lag_ms / 1000);
        let destination = position.destination.to_string();
        table.row([&destination, &record(position.first), &record(position.last), &lag]);
    }
    table.print(console);
}

pub(super) fn record(id: RecordId) -> String {
    if id.index == 0 { "none".to_owned() } else { backup::history::ShownPoint(id).to_string() }
}

pub(crate) async fn enable(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let given = EnableFlags::read(parsed).exclude_prefix;
    let named = given.iter().filter(|prefix| !prefix.is_empty());
    let named = Vec::from_iter(named.map(|prefix| Text::from(keys::strip_slash(prefix))));
    let before = read_status(client, parsed).await?;
    if !given.is_empty() && named.len() == given.len() {
        refuse_dropping(&before, &named)?;
    }
    for prefix in given.iter().filter(|prefix| prefix.contains(['*', ','])) {
        console.eprintln(format_args!(
            "Warning: {prefix:?} excludes only keys that begin with exactly these characters. A prefix has no \
             wildcards, and each needs its own -exclude-prefix."
        ));
    }
    let exclude_prefixes = (!given.is_empty()).then_some(named);
    let change = Configure { enabled: Some(true), exclude_prefixes, ..Configure::default() };
    let after = configure(client, parsed, &change).await?;
    let timeline = after.timeline.context("Error! Another client has disabled history again")?;
    let (index, excluded) = (timeline.first_index, prefixes(&timeline.exclude_prefixes));
    let exclusions = Vec::from_iter(timeline.exclude_prefixes.iter().map(ToString::to_string));
    let json = json!({"Enabled": true, "TimelineIndex": index, "ExcludePrefixes": exclusions});
    output::conclude(parsed, console, &json);
    match before.timeline {
        None => {
            output::say(
                parsed,
                console,
                format_args!("Enabled history at index {index}; excluded: {excluded}"),
            );
        }
        Some(before) if before.id == timeline.id => {
            output::say(
                parsed,
                console,
                format_args!("History is already enabled; excluded: {excluded}"),
            );
        }
        Some(_) => {
            output::say(
                parsed,
                console,
                format_args!("Started a timeline at index {index}; excluded: {excluded}"),
            );
            console.eprintln(
                "Earlier changes stay listed, but can't be undone. 'consul history purge -recurse PREFIX' removes the \
                 recorded values of excluded keys.",
            );
        }
    }
    Ok(())
}

/// Fails if keys that are excluded, perhaps because they are secret, would be recorded again.
fn refuse_dropping(status: &Status, named: &[Text]) -> Result<()> {
    let excluded = status.timeline.iter().flat_map(|it| &it.exclude_prefixes);
    let dropped = excluded.filter(|old| !named.iter().any(|new| old.starts_with(new)));
    let dropped = Vec::from_iter(dropped.cloned());
    if !dropped.is_empty() {
        bail!(
            "Error! These prefixes would be recorded again: {}\n\
             Name them too, or add an empty -exclude-prefix= to drop them.",
            prefixes(&dropped)
        );
    }
    Ok(())
}

pub(crate) async fn disable(
    client: &Client,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let change = Configure { enabled: Some(false), ..Configure::default() };
    let before = read_status(client, parsed).await?;
    configure(client, parsed, &change).await?;
    output::say(
        parsed,
        console,
        match before.timeline {
            Some(_) => "Disabled history; the servers erase what they have recorded",
            None => "History is already disabled",
        },
    );
    output::conclude(parsed, console, &json!({"Enabled": false}));
    Ok(())
}

async fn read_status(client: &Client, parsed: &Parsed) -> Result<Status> {
    let status = client.history_status(&http::query_options(parsed)).await;
    status.map_err(|error| explain::failure(error, NEEDS_MANAGEMENT))
}

/// Changes the settings, and returns the new status.
async fn configure(client: &Client, parsed: &Parsed, change: &Configure) -> Result<Status> {
    let status = client.history_configure(change, &http::write_options(parsed)).await;
    status.map_err(|error| explain::failure(error, NEEDS_MANAGEMENT))
}
