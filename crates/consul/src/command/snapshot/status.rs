//! `consul snapshot status`.

use anyhow::{Context as _, bail};
use client::{
    BackupDestination, BackupReread, BackupSettings, BackupStatus, BackupTest, Client, Consistency,
    QueryOptions,
};
use model::backup::{DATA_ONLY, DATA_ONLY_REMEDY};

use crate::backups::survivor::{self, Comparison, Survivor};
use crate::console::Console;
use crate::flags::{Parsed, Syntax};
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::{http, output};

/// The exit status if a disaster would not be survived.
const NOT_SAFE: Status = Status(2);

pub(crate) const STATUS: Syntax = Syntax {
    name: "snapshot status",
    arguments: &[],
    summary: "Show whether a disaster would be survived",
    about: "Show the state of each store of the servers' backup and of snapshot agents. Without a \
            leader, also read the stores, and show whether the answering server lacks writes that they have.\n\n\
            The exit status is 0 if every store is up to date and nothing is wrong, 2 if not, and 1 if the servers \
            can't be asked.",
    example: "consul snapshot status",
    flags: &[output::FORMAT, http::STALE, http::DATACENTER, http::AGENT],
};

#[derive(serde::Serialize)]
struct Json {
    #[serde(flatten)]
    status: BackupStatus,
    #[serde(rename = "Survivor", skip_serializing_if = "Option::is_none")]
    survivor: Option<serde_json::Value>,
}

pub(crate) fn status(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let mut is_ok = false;
    http::flags_only(parsed, console, async |client, parsed, console| {
        let wants_json = output::wants_json(parsed)?;
        let mut options = http::query_options(parsed);
        let mut status = client.backup_status(&options).await;
        if matches!(status, Err(client::Error::Unexpected { code: 500, .. })) {
            options.consistency = Consistency::Stale;
            status = client.backup_status(&options).await.or(status);
        }
        if matches!(status, Err(client::Error::Unexpected { code: 404, .. })) {
            bail!(
                "This agent reports no backup status, as is usual for HashiCorp's Consul. Check the store with \
                 'consul snapshot list' and 'consul snapshot rehearse'"
            );
        }
        let status = status.context("Error querying the status of backups")?;
        is_ok = status.is_ok();
        let comparison = without_leader(client, &status, &options, console).await;
        if wants_json {
            output::print_json(console, &Json { status, survivor: comparison.map(|it| it.json) });
        } else {
            print(&status, console);
            comparison.iter().flat_map(|it| &it.lines).for_each(|line| say(console, line));
        }
        Ok(())
    })?;
    Ok(if is_ok { OK } else { NOT_SAFE })
}

/// Compares the server that answers with the stores, if the agent's datacenter has no leader.
async fn without_leader(
    client: &Client,
    status: &BackupStatus,
    options: &QueryOptions,
    console: &Console<'_>,
) -> Option<Comparison> {
    let is_in_doubt = options.consistency == Consistency::Stale && !status.problems.is_empty();
    if !is_in_doubt
        || !options.datacenter.is_empty()
        || !client.status_leader().await.ok()?.is_empty()
    {
        return None;
    }
    let history = match client.history_status(options).await {
        Ok(history) => history,
        Err(why) => return Some(Comparison::failed(&why)),
    };
    let survivor = Survivor { timeline: history.timeline.as_ref()?, last: history.last, tail: &[] };
    let of_agents = status.destinations.iter().filter(|it| it.continuous && it.store.is_empty());
    let of_agents = Vec::from_iter(of_agents.map(BackupDestination::location));
    survivor::compare(&survivor, &status.settings.stores, &of_agents, console).await
}

/// Prints texts of the servers, which may hold anything. Further lines are indented.
fn say(console: &mut Console<'_>, text: &str) {
    for (at, line) in text.lines().enumerate() {
        let line = console.escape(line);
        console.println(format_args!("{}{line}", if at > 0 { "    " } else { "" }));
    }
}

/// Drops the fraction of a time.
fn time(text: &str) -> String {
    text.split_once('.').map_or_else(|| "-".to_owned(), |(whole, _)| format!("{whole}Z"))
}

fn changes(destination: &BackupDestination) -> String {
    match destination.lag_seconds {
        _ if !destination.continuous || destination.index == 0 => "-".to_owned(),
        0 => format!("up to index {}", destination.index),
        lag => format!("up to index {}, {lag}s behind", destination.index),
    }
}

fn print(status: &BackupStatus, console: &mut Console<'_>) {
    console.println(match &*status.state {
        "ok" if status.data_only => {
            "OK: a disaster now would be survived, but only with your copy of the configuration."
        }
        "ok" => "OK: a disaster now would be survived.",
        "none" => {
            "NONE: the servers know of no backup. Start one with 'consul snapshot configure'."
        }
        "starting" => "STARTING: a destination doesn't have the current state yet.",
        _ => "FAILING: don't count on the backup.",
    });
    for destination in &status.destinations {
        for problem in &destination.problems {
            say(console, &format!("  - {}: {problem}", destination.location()));
        }
    }
    for problem in &status.problems {
        say(console, &format!("  - {problem}"));
    }
    if status.data_only {
        console.println(format_args!("Note: {DATA_ONLY}.\n{DATA_ONLY_REMEDY}."));
    }
    if status.destinations.is_empty() {
        return;
    }
    let mut table =
        Table::new(["ID", "Destination", "SavedBy", "State", "Snapshot", "Next", "Changes"]);
    for it in &status.destinations {
        let name = &it.location();
        let (last, next) = (time(&it.snapshot_time), time(&it.due_time));
        table.row([&it.id, name, &it.saved_by, &it.state, &last, &next, &changes(it)]);
    }
    console.println("");
    table.print(console);
    console.println("");
    let newest = status.destinations.iter().filter_map(|it| it.contents.as_ref());
    if let Some(it) = newest.max_by_key(|it| it.index) {
        let counts =
            String::from_iter(it.counts.iter().map(|(kind, count)| format!(", {kind} {count}")));
        say(console, &format!("Last snapshot:  index {}, {} bytes{counts}", it.index, it.size));
    }
    for it in &status.destinations {
        if let Some(past) = it.last_failure.as_ref().filter(|it| !it.until.is_empty()) {
            let (since, until) = (time(&past.since), time(&past.until));
            say(
                console,
                &format!("Last failure:   {since} to {until}, {}: {}", it.store, past.text),
            );
        }
    }
    for test in status.tests.iter().flatten().filter(|it| it.unknown) {
        say(console, &unknown_test(test));
    }
    for (store, it) in
        status.destinations.iter().filter_map(|it| Some((it.location(), it.reread.as_ref()?)))
    {
        let (at, BackupReread { objects, unverified, damaged, .. }) = (time(&it.time), it);
        say(
            console,
            &format!(
                "Last checked:   {at}, {store}: {objects} objects, {unverified} unverified, {damaged} damaged"
            ),
        );
    }
    if !status.settings.stores.is_empty() {
        print_settings(&status.settings, console);
    }
    let rehearsal = status.rehearsal.as_ref().map(|it| {
        let (at, point) = (time(&it.time), time(&it.point_time));
        let index = it.point_index;
        let store = if it.location.is_empty() { &it.store } else { &it.location };
        match &it.failure {
            None => format!(
                "{at}, index {index} of {point} from {store}; a rebuild would need {}",
                it.duration
            ),
            Some(why) => format!("{at}, FAILED from {store}: {why}"),
        }
    });
    say(console, &format!("Last rehearsal: {}", rehearsal.as_deref().unwrap_or("never")));
    let reason = match &*status.rehearsal_due {
        "" => return,
        "never" => "None has succeeded since this cluster was made or rebuilt",
        "keys-changed" => "The key has changed",
        _ => "The last one is more than 90 days old",
    };
    console.println(format_args!(
        "A rehearsal is due. {reason}, so run 'consul snapshot rehearse' with the recovery key."
    ));
}

pub(super) fn unknown_test(BackupTest { server, store, .. }: &BackupTest) -> String {
    format!("Whether {server} can write to {store} is unknown until it is upgraded.")
}

/// Prints the settings of the servers' own backup.
pub(super) fn print_settings(settings: &BackupSettings, console: &mut Console<'_>) {
    let counts = [
        ("retain", settings.retain),
        ("retain-hourly", settings.retain_hourly),
        ("retain-daily", settings.retain_daily),
        ("retain-weekly", settings.retain_weekly),
        ("retain-monthly", settings.retain_monthly),
    ];
    let counts = counts.map(|(flag, count)| (flag, count.map(|it| it.to_string())));
    let times =
        [("interval", &settings.interval), ("continuous-retain", &settings.continuous_retain)];
    let rules = counts.into_iter().chain(times.map(|(flag, time)| (flag, time.clone())));
    let rules =
        Vec::from_iter(rules.filter_map(|(flag, value)| Some(format!("-{flag}={}", value?))));
    for (label, values, otherwise) in [
        ("Stores:        ", &settings.stores, "none"),
        ("Encrypted to:  ", &settings.recipients, "not encrypted"),
        ("Rules:         ", &rules, "those that each store has recorded, or else the defaults"),
    ] {
        let text = if values.is_empty() { otherwise.to_owned() } else { values.join(" ") };
        say(console, &format!("{label} {text}"));
    }
}
