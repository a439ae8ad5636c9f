//! `consul history purge`.

use std::time::Duration;

use client::history::{ChangeFilter, HistoryChanges, Kind, Position};
use client::{BackupDestination, BackupSettings, Client};
use gocompat::GoDuration;
use jiff::Timestamp;
use serde_json::json;
use telemetry::escape;

use super::expiry::Rules;
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::history::explain::{self, NEEDS_MANAGEMENT};
use crate::keys::neighbours::Matches;
use crate::outcome::{Failure, Status};
use crate::{http, keys, output};

const REMAINS: &str = "Warning: the current version stays. If it has leaked, replace it and purge again.\n\
    Running servers remove the purged versions from their Raft log and checkpoints within a minute.";

const OTHER_COPIES: &str = "Other rules, held snapshots, a backup that stops and a bucket that keeps deleted objects change \
    that date. Snapshots that were saved by hand keep the versions for good.";

flags! {
    /// Flags of `history purge`.
    struct PurgeFlags {
        /// Kind of the object: kv, node, service, check, session, policy, role, token, auth-method, binding-rule, query or
        /// operator.
        kind: String as "kind" = "kv",
        /// Purge all objects whose names start with NAME; / stands for all.
        recurse: bool,
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "history purge",
    arguments: &[Argument::prefix("NAME")],
    summary: "Remove the earlier versions of an object for good",
    about: "Remove the earlier versions of an object from the history of all servers, such as a leaked password. The \
            current version stays, so replace the value first. Index, time and author of each change stay too. A purge \
            can't be undone, and needs a management token. The versions also leave the servers' Raft log; the command \
            says until when backups keep them.",
    example: "consul history purge db/password\n\
              consul history purge -recurse secrets/",
    flags: &[PurgeFlags::TABLE, output::FORMAT, http::AGENT, http::DATACENTER],
};

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let PurgeFlags { kind, recurse } = PurgeFlags::read(parsed);
    let name = match &parsed.arguments[..] {
        [name] => name,
        [] => return Err(Failure::usage("Error! Missing NAME argument")),
        more => return Err(Failure::usage(keys::too_many("1", more.len()))),
    };
    http::with_client(parsed, console, async |client, console| {
        let kind = super::kind(&kind)?;
        let name = match kind {
            Kind::Kv => keys::resolve_key(client, parsed, recurse).await?,
            _ if recurse && name == "/" => String::new(),
            _ => name.clone(),
        };
        if recurse {
            refuse_neighbours(client, parsed, kind, &name).await?;
        }
        let result = client.history_purge(kind, &name, recurse, &http::write_options(parsed)).await;
        explain::outcome(result, NEEDS_MANAGEMENT)?;
        let subject = if recurse { "names with the prefix " } else { "" };
        let subject = format!("{} {subject}{}", kind.name(), escape::field(&name));
        let json = json!({"Kind": kind.name(), "Name": name, "Recurse": recurse});
        output::report(parsed, console, format!("Purged the earlier versions of {subject}"), &json);
        let (name, prefix) =
            if recurse { (None, name.into()) } else { (Some(name.into()), "".into()) };
        let filter = ChangeFilter { kinds: vec![kind], name, prefix, ..ChangeFilter::default() };
        if is_unknown(client, parsed, filter).await {
            let for_folder = if recurse { "" } else { ", and use -recurse for a folder" };
            console.eprintln(format_args!(
                "Warning: history has no change of {subject}; check the name{for_folder}."
            ));
        }
        console.eprintln(REMAINS);
        for line in backups(client, parsed).await {
            console.eprintln(line);
        }
        console.eprintln(OTHER_COPIES);
        Ok(())
    })
}

/// Fails if a prefix matches a folder and other names too, among all that history has.
async fn refuse_neighbours(
    client: &Client,
    parsed: &Parsed,
    kind: Kind,
    prefix: &str,
) -> anyhow::Result<()> {
    let Some(mut matches) = Matches::of(prefix) else {
        return Ok(());
    };
    let mut request = HistoryChanges {
        filter: ChangeFilter {
            kinds: vec![kind],
            prefix: prefix.into(),
            ..ChangeFilter::default()
        },
        is_descending: true,
        omits_values: true,
        limit: HistoryChanges::LIMIT_MAX,
        ..HistoryChanges::default()
    };
    loop {
        let result = client.history_changes(&request, &http::query_options(parsed)).await;
        let page = explain::outcome(result, NEEDS_MANAGEMENT)?;
        for change in &page.changes {
            matches.add(&change.name);
        }
        matches.refuse_neighbours()?;
        if !page.more {
            return Ok(());
        }
        request.before = Some(Position::Cursor(page.cursor));
    }
}

/// Says for each backup until when it keeps what was purged.
async fn backups(client: &Client, parsed: &Parsed) -> Vec<String> {
    let now = Timestamp::now();
    let by_default = |subject: &str, is_continuous| {
        let until = Rules::defaults(is_continuous).until(now);
        format!("{subject} may keep them {until}, with the default retention.")
    };
    let status = match client.backup_status(&http::query_options(parsed)).await {
        Ok(status) => status,
        Err(error) => {
            let subject = format!("The backups are unknown ({error}). A continuous one");
            return vec![by_default(&subject, true)];
        }
    };
    if status.destinations.is_empty() {
        return vec![by_default("No continuous backup is reported. A snapshot agent", false)];
    }
    let line = |it: &BackupDestination| {
        let subject = format!("The backup {}", escape::field(&it.name));
        if it.store.is_empty() {
            return by_default(&subject, it.continuous);
        }
        format!("{subject} may keep them {}.", rules_of_servers(&status.settings).until(now))
    };
    status.destinations.iter().map(line).collect()
}

/// Returns the rules of the servers' own backup.
fn rules_of_servers(given: &BackupSettings) -> Rules {
    let time = |text: &Option<String>| {
        let nanos = GoDuration::parse(text.as_deref()?).ok()?.0;
        Some(Duration::from_nanos(nanos.unsigned_abs()))
    };
    let mut rules = Rules::defaults(true);
    rules.interval = time(&given.interval).unwrap_or(rules.interval);
    rules.continuous = time(&given.continuous_retain).or(rules.continuous);
    let kept = &mut rules.retention;
    for (rule, count) in [
        (&mut kept.newest, given.retain),
        (&mut kept.hourly, given.retain_hourly),
        (&mut kept.daily, given.retain_daily),
        (&mut kept.weekly, given.retain_weekly),
        (&mut kept.monthly, given.retain_monthly),
    ] {
        *rule = count.map_or(*rule, |it| usize::try_from(it).unwrap_or(usize::MAX));
    }
    rules
}

/// Returns whether history certainly has no such change. A misspelled name would leave the leaked value in place.
async fn is_unknown(client: &Client, parsed: &Parsed, filter: ChangeFilter) -> bool {
    let request =
        HistoryChanges { filter, omits_values: true, limit: 1, ..HistoryChanges::default() };
    let found = client.history_changes(&request, &http::query_options(parsed)).await;
    matches!(found, Ok(Ok(page)) if page.changes.is_empty() && !page.more)
}
