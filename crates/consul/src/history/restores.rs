//! What the commands say about restores and their undo. It goes to standard error, whose readers are people.

use client::history::{KeptRestore, Kind, KindChanges, Reverted};
use client::{Client, RestoreReport};
use model::history::SessionKeys;
use serde_json::{Value, json};
use telemetry::escape;

use crate::console::Console;
use crate::flags::Parsed;
use crate::http;

/// Says what a restore has added, changed and removed in a cluster with data, and how to take it back.
pub(crate) fn report(restored: &RestoreReport, datacenter: &str, console: &mut Console<'_>) {
    if restored.index > 0 && restored.changes.is_empty() {
        console.eprintln("No object was added, changed or removed.");
    }
    for KindChanges { kind, added, changed, removed, .. } in &restored.changes {
        let noun = Kind::from_name(kind)
            .map_or_else(|| escape::line(kind).to_string(), |it| it.plural().to_owned());
        console
            .eprintln(format_args!("{noun}: {added} added, {changed} changed, {removed} removed"));
    }
    report_session_keys(session_keys(restored), console);
    if restored.can_undo {
        print_way_back(restored.index, datacenter, console);
    }
}

/// Adds what [`report`] says to the result of a restore.
pub(crate) fn add_to_json(restored: &RestoreReport, result: &mut Value) {
    if restored.index > 0 {
        result["Index"] = json!(restored.index);
        result["Changes"] = json!(restored.changes);
        result["CanUndo"] = json!(restored.can_undo);
        add_session_keys(session_keys(restored), result);
    }
}

fn session_keys(restored: &RestoreReport) -> SessionKeys {
    SessionKeys { held: restored.held_keys, ended: restored.ended_keys }
}

/// Says how many keys a restore, or its dry run, doesn't take from the snapshot.
pub(crate) fn report_session_keys(keys: SessionKeys, console: &mut Console<'_>) {
    match keys.held {
        0 => {}
        1 => console.eprintln("1 held key stays as it is, because its session lives."),
        count => console.eprintln(format_args!(
            "{count} held keys stay as they are, because their sessions live."
        )),
    }
    match keys.ended {
        0 => {}
        1 => console.eprintln("1 key is left out, because it was to end with its session's lock."),
        count => console.eprintln(format_args!(
            "{count} keys are left out, because they were to end with their sessions' locks."
        )),
    }
}

/// Adds what [`report_session_keys`] says to a result.
pub(crate) fn add_session_keys(keys: SessionKeys, result: &mut Value) {
    for (field, count) in [("HeldKeys", keys.held), ("EndedKeys", keys.ended)] {
        if count > 0 {
            result[field] = json!(count);
        }
    }
}

fn print_way_back(index: u64, datacenter: &str, console: &mut Console<'_>) {
    let flag = match datacenter {
        "" => String::new(),
        name => format!(" -datacenter={}", wire::shell::quote(name)),
    };
    console.eprintln(format_args!("To take this back, run: consul history undo{flag} {index}"));
}

/// Returns the restores that can be undone. A token that may not read them can't undo them either, and the undo says so.
pub(crate) async fn kept(client: &Client, parsed: &Parsed) -> Vec<KeptRestore> {
    client
        .history_overview(&http::query_options(parsed))
        .await
        .map(|it| it.restores)
        .unwrap_or_default()
}

/// Says what the undo of a restore discards.
pub(crate) fn announce(restore: &KeptRestore, console: &mut Console<'_>) {
    let KeptRestore { index, later_writes, .. } = restore;
    let noun = if *later_writes == 1 { "write" } else { "writes" };
    console.eprintln(format_args!(
        "Index {index} is the restore of a whole snapshot. Its undo discards {later_writes} later {noun}."
    ));
}

/// Says what the undo of a restore has left, and how to take it back.
pub(crate) fn conclude(reverted: &Reverted, parsed: &Parsed, console: &mut Console<'_>) {
    let Some(restore) = &reverted.restore else { return };
    report_session_keys(
        SessionKeys { held: restore.held_keys, ended: restore.ended_keys },
        console,
    );
    for warning in &restore.warnings {
        console.eprintln(format_args!("Warning: {}", escape::line(warning)));
    }
    if restore.can_undo && reverted.index > 0 {
        print_way_back(reverted.index, &http::write_options(parsed).datacenter, console);
    }
}
