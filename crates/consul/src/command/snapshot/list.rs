//! `consul snapshot list` and `show`: the snapshots in a store, their verification, and why they are kept.

mod timelines;

use std::fmt::Write as _;

use anyhow::Result;
use backup::location::{store_arguments, store_label};
use backup::stores::{StoreError, StoredSnapshot};
use backup::{
    Depth, HoldReason, Listed, NoteState, Policy, Reason, Retention, Rotation, Rules,
    StoreMetadata, find_holds, location,
};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value as Json, json};
use wording::{labeled, printable};

use crate::backups::access::Access;
use crate::backups::source::{self, only_argument};
use crate::backups::storage::{FILES, STORAGE_FLAGS};
use crate::backups::stores::{self, Listing};
use crate::console::Console;
use crate::flags::{Argument, GoTime, Parsed, Syntax, flags};
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::table::Table;
use crate::output::{FORMAT, human_size, pretty_json, wants_json};

flags! {
    /// Flags for the rules that are applied.
    struct RulesFlags {
        /// Show what this number of latest snapshots would keep, instead of the store's own rules.
        retain: Option<u64> as "number",
        /// Show what this number of hourly snapshots would keep.
        retain_hourly: Option<u64> as "number",
        /// Show what this number of daily snapshots would keep.
        retain_daily: Option<u64> as "number",
        /// Show what this number of weekly snapshots would keep.
        retain_weekly: Option<u64> as "number",
        /// Show what this number of monthly snapshots would keep.
        retain_monthly: Option<u64> as "number",
        /// Time between snapshots, on which it depends how long those of a previous cluster stay. Defaults to the store's.
        interval: Option<GoTime> as "duration",
    }
}

flags! {
    /// Flags of `snapshot list`.
    struct ListFlags {
        /// List the timelines of the continuous backup, with their ranges and gaps, instead of the snapshots.
        timelines: bool,
    }
}

/// Appends the possible values of STORE to the description of a command.
macro_rules! describe_with_store {
    ($about:literal) => {
        concat!(
            $about,
            "\n\nSTORE is a directory or the URL of a prefix in cloud storage: s3://bucket/prefix, gs://bucket/prefix, \
             az://container/prefix or az://account.blob.core.windows.net/container/prefix. Credentials come from the \
             environment, as for 'consul snapshot save', or else from /etc/consul.d/consul.env."
        )
    };
}

pub(crate) const LIST: Syntax = Syntax {
    name: "snapshot list",
    arguments: &[Argument::word("[STORE]")],
    summary: "List the snapshots in a store",
    about: describe_with_store!(
        "List the snapshots that the snapshot agent keeps in a store, newest first, with age, size, time of verification \
         and the reason to keep it. Verification and retention rules are read from the notes that the agent writes next to \
         each snapshot. Files with other names than the agent's are ignored.\n\n\
         Without STORE, it reads the stores of the snapshot agent's configuration files or storage flags, or else those \
         of the cluster. A bucket without a prefix, and without snapshots at its top, stands for the agent's prefix."
    ),
    example: "consul snapshot list\n\
              consul snapshot list /var/backups/consul\n\
              consul snapshot list -retain=30 -retain-monthly=12 -interval=1h s3://backups/consul-snapshot\n\
              consul snapshot list -timelines s3://backups/consul-snapshot\n\
              consul snapshot list -format=json gs://backups/consul-snapshot",
    flags: &[
        FORMAT,
        ListFlags::TABLE,
        RulesFlags::TABLE,
        source::IDENTITY,
        http::AGENT,
        http::DATACENTER,
        FILES,
        STORAGE_FLAGS,
    ],
};

pub(crate) const SHOW: Syntax = Syntax {
    name: "snapshot show",
    arguments: &[Argument::word("STORE/NAME")],
    summary: "Show details of a snapshot in a store",
    about: describe_with_store!(
        "Show details of a snapshot that the snapshot agent keeps in a store: age, size, result of the verification, \
         number of entries and the reason to keep it. The snapshot itself isn't read."
    ),
    example: "consul snapshot show /var/backups/consul/consul-1479503772206993731.snap\n\
              consul snapshot show -format=json s3://backups/consul-snapshot/consul-1479503772206993731.snap",
    flags: &[FORMAT, RulesFlags::TABLE],
};

pub(crate) fn list(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let store = stores::argument(parsed).map_err(Failure::usage)?;
    let (access, as_json) = (Access::read(parsed), wants_json(parsed)?);
    if ListFlags::read(parsed).timelines {
        let text = timelines::list(store, &access, as_json, console)?;
        console.println(text);
        return Ok(OK);
    }
    let listings = stores::list(Depth::All, store, &access, console)?;
    let (now, has_several) = (Timestamp::now(), listings.len() > 1);
    let (mut texts, mut values) = (Vec::new(), Vec::new());
    for mut listing in listings {
        let (store, label) = (store_arguments(&listing.settings), store_label(&listing.settings));
        if !as_json && matches!(listing.timelines.conflict, Some(backup::Conflict::Heads(_))) {
            // The notes lack the last writes.
            listing.list_ends(console)?;
        }
        let conflict = timelines::conflict_text(&listing.timelines, &store);
        let Rows { rows, unexamined } = rows(listing, RulesFlags::read(parsed), console)?;
        let title = if has_several { format!("{store}:\n") } else { String::new() };
        let mut text = format!("{title}{}", list_text(&rows, now));
        if unexamined > 0 {
            let _ = write!(
                text,
                "\n\n{unexamined} snapshot(s) have no note. The rotation reads them first, and keeps more if it finds damage or a loss."
            );
        }
        if rows.iter().any(|row| row.held.is_some()) {
            let _ = write!(
                text,
                "\n\nTo let held snapshots expire, run: consul snapshot release {store}"
            );
        }
        texts.push(text + &conflict);
        for row in &rows {
            let mut value = row_json(row, now, false);
            value["Store"] = json!(label);
            values.push(value);
        }
    }
    console.println(if as_json { pretty_json(&values, b"   ") } else { texts.join("\n\n") });
    Ok(OK)
}

pub(crate) fn show(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let text = only_argument(parsed, "STORE/NAME").map_err(Failure::usage)?;
    let as_json = wants_json(parsed)?;
    let (_, name) = location::parse_stored_snapshot(text, &console.env_lookup())
        .map_err(|why| labeled!("{why}"))?;
    let (place, parameters) = location::split_parameters(text);
    let store = place.strip_suffix(&name.to_string()).filter(|store| !store.is_empty());
    let listings = stores::list(
        Depth::All,
        Some(&format!("{}{parameters}", store.unwrap_or("."))),
        &Access::read(parsed),
        console,
    )?;
    let mut row = None;
    if let Some(listing) = listings.into_iter().next() {
        let Rows { rows, .. } = rows(listing, RulesFlags::read(parsed), console)?;
        row = rows.into_iter().find(|row| row.stored.name == name);
    }
    let now = Timestamp::now();
    let row = row.ok_or_else(|| labeled!("snapshot {name} not found"))?;
    console.println(if as_json {
        pretty_json(&row_json(&row, now, true), b"   ")
    } else {
        show_text(&row, now)
    });
    Ok(OK)
}

/// A snapshot with its note and the reason to keep it.
#[derive(Debug)]
struct Row {
    stored: StoredSnapshot,
    note: NoteState,
    /// `None` if the rules are unknown.
    kept: Option<String>,
    held: Option<HoldReason>,
}

/// The snapshots of a store, newest first.
struct Rows {
    rows: Vec<Row>,
    /// How many the rotation reads before it removes any.
    unexamined: usize,
}

/// Returns the rules of the flags, or else those of the store; `None` if neither has any.
fn rules(metadata: &StoreMetadata, flags: RulesFlags) -> Option<Rules> {
    let counts = [
        flags.retain,
        flags.retain_hourly,
        flags.retain_daily,
        flags.retain_weekly,
        flags.retain_monthly,
    ];
    let noted = Policy::noted_rules(metadata);
    let retention = if counts.iter().any(Option::is_some) {
        let [newest, hourly, daily, weekly, monthly] =
            counts.map(|count| usize::try_from(count.unwrap_or(0)).unwrap_or(usize::MAX));
        Retention { newest, hourly, daily, weekly, monthly }
    } else {
        noted?.retention
    };
    let given_interval = flags.interval.and_then(|interval| interval.to_std());
    Some(Rules {
        retention,
        interval: given_interval.or(noted.map(|rules| rules.interval)).unwrap_or_default(),
        continuous_retain: noted.and_then(|rules| rules.continuous_retain),
    })
}

/// Plans the rotation of a store; `None` if the rules or the changes are unknown.
fn rotation(
    listing: &Listing,
    flags: RulesFlags,
    console: &Console<'_>,
) -> Result<Option<Rotation>> {
    let Some(rules) = rules(&listing.metadata, flags) else { return Ok(None) };
    let store = stores::open(&listing.settings, console)?;
    http::block_on(async {
        match Rotation::by_the_owner(&store, &listing.metadata, rules).await {
            Ok(rotation) => Ok(Some(rotation)),
            // Credentials may permit reading only the snapshots.
            Err(StoreError::AccessDenied { .. }) => Ok(None),
            Err(error) => Err(labeled!("{error}")),
        }
    })
}

/// Gives each snapshot what the plan of the rotation says of it.
fn rows(listing: Listing, flags: RulesFlags, console: &Console<'_>) -> Result<Rows> {
    let rotation = rotation(&listing, flags, console)?;
    let holds = match &rotation {
        Some(rotation) if listing.timelines.conflict.is_none() => rotation.holds(),
        // The notes alone show what waits for an operator.
        Some(_) | None => find_holds(&listing.metadata.snapshots),
    };
    let mut rows = Vec::new();
    for Listed { stored, note } in listing.metadata.snapshots.into_iter().rev() {
        let held = holds.get(&stored.name).copied();
        let kept = match (held, &rotation) {
            (Some(reason), _) => Some(Reason::Held(reason).to_string()),
            (None, Some(rotation)) => {
                let reason = rotation.kept.get(&stored.name);
                Some(reason.map_or_else(|| "expired".to_owned(), Reason::to_string))
            }
            (None, None) => None,
        };
        rows.push(Row { stored, note, kept, held });
    }
    let removing = rotation.filter(|rotation| !rotation.expired_snapshots.is_empty());
    Ok(Rows { rows, unexamined: removing.map_or(0, |rotation| rotation.unexamined.len()) })
}

fn start_time(stored: &StoredSnapshot) -> Timestamp {
    Timestamp::from_nanosecond(stored.name.id.into()).unwrap_or(Timestamp::MAX)
}

fn list_text(rows: &[Row], now: Timestamp) -> String {
    if rows.is_empty() {
        return "No snapshots".to_owned();
    }
    let has_kept = rows.iter().any(|row| row.kept.is_some());
    let mut table = Table::new(["Name", "Age", "Size", "Verified", "Kept"]);
    if !has_kept {
        table = Table::new(["Name", "Age", "Size", "Verified"]);
    }
    for row in rows {
        let name = row.stored.name.to_string();
        let age = age(start_time(&row.stored), now);
        let (size, verified) = (human_size(row.stored.size), verified(&row.note));
        match row.kept.clone().or(has_kept.then(String::new)) {
            Some(kept) => table.row([&name, &age, &size, &verified, &kept]),
            None => table.row([&name, &age, &size, &verified]),
        }
    }
    table.to_string()
}

fn show_text(row: &Row, now: Timestamp) -> String {
    let Row { stored, note, kept, .. } = row;
    let mut text = String::new();
    let mut line = |label: &str, value: &str| {
        let _ = writeln!(text, "{label:13}{value}");
    };
    let started = start_time(stored);
    line("Name", &stored.name.to_string());
    line("Started", &format!("{} ({} ago)", minute(started), age(started, now)));
    line("Size", &human_size(stored.size));
    let encrypted = if stored.name.encrypted { "yes" } else { "no" };
    line("Encrypted", encrypted);
    line("Verified", &verified(note));
    if let Some(kept) = kept {
        line("Kept", kept);
    }
    if let Some(summary) = note.present().and_then(|note| note.summary.as_ref()) {
        line("Index", &summary.index.to_string());
        line("Term", &summary.term.to_string());
        line("State size", &human_size(summary.state_size));
        line("Digest", &printable(&summary.digest));
        for (what, count) in &summary.counts {
            line(&printable(what), &count.to_string());
        }
    }
    text.truncate(text.trim_end().len());
    text
}

/// Returns the time of the verification, or why there is none.
fn verified(note: &NoteState) -> String {
    match note {
        NoteState::Missing => "no".to_owned(),
        NoteState::Present(note) if note.summary.is_none() => "no".to_owned(),
        NoteState::Present(note) => match &note.failure {
            None => minute(note.checked_at),
            Some(reason) => format!("FAILED {}: {}", minute(note.checked_at), printable(reason)),
        },
        NoteState::Invalid(reason) => format!("unknown: {}", printable(&reason.to_string())),
        NoteState::Unreadable(reason) => format!("unknown: {}", printable(&reason.to_string())),
    }
}

/// Formats a time in UTC, like the days of the retention rules.
fn minute(at: Timestamp) -> String {
    at.strftime("%Y-%m-%d %H:%MZ").to_string()
}

/// Formats an age in its two largest units.
fn age(then: Timestamp, now: Timestamp) -> String {
    let span: SignedDuration = now.duration_since(then);
    if span.is_negative() {
        // The clocks of the two machines differ.
        return "in the future".to_owned();
    }
    let seconds = span.as_secs();
    let (minutes, hours, days) = (seconds / 60, seconds / 3600, seconds / 86_400);
    match (days, hours, minutes) {
        (0, 0, 0) => format!("{seconds}s"),
        (0, 0, _) => format!("{minutes}m"),
        (0, _, _) => format!("{hours}h{}m", minutes % 60),
        (1..10, _, _) => format!("{days}d{}h", hours % 24),
        _ => format!("{days}d"),
    }
}

fn row_json(row: &Row, now: Timestamp, in_full: bool) -> Json {
    let Row { stored, note, kept, held } = row;
    let started = start_time(stored);
    let written = Timestamp::try_from(stored.modified_at).map(|at| at.to_string());
    let mut value = json!({
        "Name": stored.name.to_string(),
        // As a string, since it exceeds the precision of a JSON number in many programs.
        "ID": stored.name.id.to_string(),
        "Begun": started.to_string(),
        "AgeSeconds": now.duration_since(started).as_secs(),
        "Written": written.ok(),
        "Size": stored.size,
        "Encrypted": stored.name.encrypted,
        "Verified": false,
    });
    match note {
        NoteState::Missing => {}
        NoteState::Present(note) => {
            value["Verified"] = json!(note.failure.is_none());
            value["CheckedAt"] = json!(note.checked_at.to_string());
            if let Some(reason) = &note.failure {
                value["Failure"] = json!(reason);
            }
            if let Some(summary) = &note.summary {
                value["Digest"] = json!(summary.digest);
                if in_full {
                    value["Index"] = json!(summary.index);
                    value["Term"] = json!(summary.term);
                    value["StateSize"] = json!(summary.state_size);
                    value["Counts"] = json!(summary.counts);
                }
            }
        }
        NoteState::Invalid(reason) => value["NoteUnreadable"] = json!(reason.to_string()),
        NoteState::Unreadable(reason) => value["NoteUnreadable"] = json!(reason.to_string()),
    }
    if let Some(reason) = held {
        value["Held"] = json!(reason);
    }
    if let Some(kept) = kept {
        value["Kept"] = json!(kept);
    }
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_ages() {
        let now = Timestamp::from_second(1_000_000_000).unwrap();
        for (seconds, text) in [
            (-1, "in the future"),
            (0, "0s"),
            (59, "59s"),
            (60, "1m"),
            (3_599, "59m"),
            (3_600, "1h0m"),
            (86_399, "23h59m"),
            (86_400, "1d0h"),
            (10 * 86_400 - 1, "9d23h"),
            (400 * 86_400, "400d"),
        ] {
            let then = Timestamp::from_second(1_000_000_000 - seconds).unwrap();
            assert_eq!(age(then, now), text, "{seconds}");
        }
    }
}
