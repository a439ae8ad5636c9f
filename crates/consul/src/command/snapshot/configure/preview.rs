//! `consul snapshot configure -dry-run`: what the rules would remove from each store.

use anyhow::{Context as _, Result, anyhow};
use backup::Rotation;
use backup::location::{normalize_store, parse_store};
use client::{BackupChange, BackupRules, BackupSettings};
use gocompat::GoDuration;
use serde_json::json;
use server_backup::backup_rules;

use crate::backups::{point, stores};
use crate::console::Console;
use crate::flags::Parsed;
use crate::outcome::{Failure, Status};
use crate::{http, output};

/// Returns the rules that an operator has given.
fn rules_of(settings: &BackupSettings) -> BackupRules {
    let time = |text: &Option<String>| Some(GoDuration::parse(text.as_deref()?).ok()?.to_std());
    BackupRules {
        interval: time(&settings.interval),
        retain: settings.retain,
        retain_hourly: settings.retain_hourly,
        retain_daily: settings.retain_daily,
        retain_weekly: settings.retain_weekly,
        retain_monthly: settings.retain_monthly,
        continuous_retain: time(&settings.continuous_retain),
    }
}

pub(super) fn print(
    change: &BackupChange,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    http::with_client(parsed, console, async |client, console| {
        let status =
            client.backup_configure(&BackupChange::default(), &http::write_options(parsed)).await;
        let status = status.context("Error reading the settings of the backup")?;
        let (rules, defaulted) = backup_rules(change.rules.or(rules_of(&status.settings)));
        let stays = status.destinations.iter().filter(|it| {
            let is_named = |name: &String| {
                [&it.id, &it.name].contains(&name) || it.store == normalize_store(name)
            };
            !it.store.is_empty()
                && !change.add.contains(&it.store)
                && !change.remove.iter().any(is_named)
        });
        let mut previews = Vec::new();
        for url in stays.map(|it| &it.store).chain(&change.add) {
            let failed = |why: &dyn std::fmt::Display| anyhow!("Error examining {url}: {why}");
            let settings = parse_store(url, &console.env_lookup()).map_err(|it| failed(&it))?;
            let store = stores::open(&settings, console)?;
            // A directory that this machine hasn't mounted must not look as if nothing would be removed.
            store.expect_backup(!change.add.contains(url));
            let now_ns = point::now_ms().saturating_mul(1_000_000);
            let planned = Rotation::after_next_snapshot(&store, rules, defaulted, now_ns).await;
            previews.push((url, planned.map_err(|why| failed(&why))?));
        }
        for url in change.add.iter().filter(|it| !status.settings.stores.contains(it)) {
            console.eprintln(format_args!(
                "The servers have not tested the new store {url}; they do that without -dry-run"
            ));
        }
        let entry = |(url, rotation): &(&String, Rotation)| {
            let names = Vec::from_iter(rotation.expired_snapshots.iter().map(ToString::to_string));
            json!({"Store": url, "Snapshots": names, "Changes": rotation.expired_changes.len()})
        };
        let json = json!({"Removes": Vec::from_iter(previews.iter().map(entry))});
        output::print(parsed, console, &json, |console| {
            for (url, Rotation { expired_snapshots: snapshots, expired_changes: changes, .. }) in
                &previews
            {
                let (count, objects) = (snapshots.len(), changes.len());
                console.println(format_args!(
                    "{url} would lose {count} snapshot(s) and {objects} object(s) of changes at the next snapshot"
                ));
                snapshots.iter().for_each(|name| console.println(format_args!("  {name}")));
            }
            console.println("Nothing was changed.");
        })
    })
}
