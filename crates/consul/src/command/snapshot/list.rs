//! `consul snapshot list` and `show`: the snapshots in a store, their verification and their expiry.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use backup::stores::{self, Store, StoreError, StoreSettings, StoredSnapshot, Timeouts};
use backup::{Expiry, Note, Retention, location};
use futures::{StreamExt, stream};
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value as Json, json};

use super::{FORMAT, human_size, printable, wants_json};
use crate::command::kv::pretty_json;
use crate::command::table::Table;
use crate::command::{OK, http, usage_error};
use crate::console::Console;
use crate::flags::{Flag, Parsed, Syntax, Value};

/// Flags that replace the snapshot agent's retention rules; they have the same names as its own flags.
const RULES: &[Flag] = &[
    Flag::new(
        "retain",
        Value::Uint(0),
        "number",
        "Compute expiry times for this number of latest snapshots to keep, instead of the snapshot agent's own rules.",
    ),
    Flag::new(
        "retain-hourly",
        Value::Uint(0),
        "number",
        "Compute expiry times for this number of hourly snapshots to keep.",
    ),
    Flag::new(
        "retain-daily",
        Value::Uint(0),
        "number",
        "Compute expiry times for this number of daily snapshots to keep.",
    ),
    Flag::new(
        "retain-weekly",
        Value::Uint(0),
        "number",
        "Compute expiry times for this number of weekly snapshots to keep.",
    ),
    Flag::new(
        "retain-monthly",
        Value::Uint(0),
        "number",
        "Compute expiry times for this number of monthly snapshots to keep.",
    ),
    Flag::new(
        "interval",
        Value::Duration(""),
        "duration",
        "Expected time between future snapshots. Defaults to the snapshot agent's interval, or to the time between the \
         last two snapshots.",
    ),
];

/// Appends the possible values of STORE to the description of a command.
macro_rules! describe_with_store {
    ($about:literal) => {
        concat!(
            $about,
            "\n\nSTORE is a directory or the URL of a prefix in cloud storage: s3://bucket/prefix, gs://bucket/prefix, \
             az://container/prefix or az://account.blob.core.windows.net/container/prefix. Credentials come from the \
             environment, as for 'consul snapshot save'."
        )
    };
}

pub(in crate::command) const LIST: Syntax = Syntax {
    name: "snapshot list",
    arguments: "STORE",
    summary: "List the snapshots in a store",
    about: describe_with_store!(
        "List the snapshots that the snapshot agent keeps in a store, newest first, with age, size, time of verification \
         and expected expiry. Verification and retention rules are read from the notes that the agent writes next to \
         each snapshot. Files with other names than the agent's are ignored."
    ),
    example: "consul snapshot list /var/backups/consul\n\
              consul snapshot list -retain=30 -retain-monthly=12 -interval=1h s3://backups/consul-snapshot\n\
              consul snapshot list -format=json gs://backups/consul-snapshot",
    flags: &[FORMAT, RULES],
};

pub(in crate::command) const SHOW: Syntax = Syntax {
    name: "snapshot show",
    arguments: "STORE/NAME",
    summary: "Show details of a snapshot in a store",
    about: describe_with_store!(
        "Show details of a snapshot that the snapshot agent keeps in a store: age, size, result of the verification, \
         number of entries and expected expiry. The snapshot itself isn't read."
    ),
    example: "consul snapshot show /var/backups/consul/consul-1479503772206993731.snap\n\
              consul snapshot show -format=json s3://backups/consul-snapshot/consul-1479503772206993731.snap",
    flags: &[FORMAT, RULES],
};

pub(in crate::command) fn list(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let store = match required_argument(parsed, "STORE") {
        Ok("-") => {
            let message = "STORE must be a directory or a URL, not standard input";
            return usage_error(console, &LIST, message);
        }
        Ok(store) => store,
        Err(why) => return usage_error(console, &LIST, why),
    };
    let outcome = (|| {
        let as_json = wants_json(parsed)?;
        let destination = location::parse_store(store, &console.env_lookup())
            .map_err(|why| format!("Error: {why}"))?;
        let known = http::block_on(read_store(&destination, console, |_| true))?;
        let now = Timestamp::now();
        let rows = rows(known, &RetentionOverrides::read(parsed), now);
        Ok(if as_json { list_json(&rows, now) } else { list_text(&rows, now) })
    })();
    print_outcome(outcome, console)
}

pub(in crate::command) fn show(parsed: &Parsed, console: &mut Console<'_>) -> u8 {
    let text = match required_argument(parsed, "STORE/NAME") {
        Ok(text) => text,
        Err(why) => return usage_error(console, &SHOW, why),
    };
    let outcome = (|| {
        let as_json = wants_json(parsed)?;
        let (destination, name) = location::parse_stored_snapshot(text, &console.env_lookup())
            .map_err(|why| format!("Error: {why}"))?;
        let known =
            http::block_on(read_store(&destination, console, |stored| stored.name == name))?;
        let now = Timestamp::now();
        let rows = rows(known, &RetentionOverrides::read(parsed), now);
        let row = rows.into_iter().find(|row| row.stored.name == name);
        let row = row.ok_or_else(|| format!("Error: snapshot {name} not found"))?;
        Ok(if as_json {
            pretty_json(&row_json(&row, now, true), b"   ")
        } else {
            show_text(&row, now)
        })
    })();
    print_outcome(outcome, console)
}

fn print_outcome(outcome: Result<String, String>, console: &mut Console<'_>) -> u8 {
    match outcome {
        Ok(text) => console.println(text),
        Err(error) => return http::fail(console, error),
    }
    OK
}

fn required_argument<'a>(parsed: &'a Parsed, what: &str) -> Result<&'a str, String> {
    match &parsed.arguments[..] {
        [text] if !text.is_empty() => Ok(text),
        [] | [_] => Err(format!("Missing {what} argument")),
        more => Err(format!("Too many arguments (expected 1, got {})", more.len())),
    }
}

/// The agent's note on a snapshot, which has the result of the verification.
#[derive(Debug, Clone, PartialEq, Eq)]
enum NoteState {
    /// There is no note.
    Missing,
    /// The decoded note.
    Present(Box<Note>),
    /// The note can't be read or decoded; contains the error.
    Unreadable(String),
}

/// Number of notes to read concurrently.
const READS: usize = 8;

/// Lists the snapshots of a store, oldest first, and reads the notes of the newest one and of those that are `wanted`.
async fn read_store(
    destination: &StoreSettings,
    console: &Console<'_>,
    wanted: impl Fn(&StoredSnapshot) -> bool,
) -> Result<Vec<(StoredSnapshot, NoteState)>, String> {
    let failed = |reason: StoreError| format!("Error: {reason}");
    let store = stores::open_with(destination, &console.env_lookup(), Timeouts::default());
    let store = store.map_err(failed)?;
    if let StoreSettings::Local(folder) = destination {
        // The store treats a missing directory as empty, but here it is probably a typo.
        std::fs::read_dir(folder).map_err(|reason| {
            let reason = daemon::config::reason(&reason);
            format!("Error: cannot list the snapshots in {}: {reason}", folder.display())
        })?;
    }
    let all = store.list().await.map_err(failed)?;
    let newest = all.last().map(|stored| stored.name);
    let reading = all.into_iter().map(|stored| {
        let is_newest = newest == Some(stored.name);
        let reads = stored.has_note && (is_newest || wanted(&stored));
        let store = &store;
        async move {
            let note = if reads { read_note(&**store, &stored).await } else { NoteState::Missing };
            (stored, note)
        }
    });
    Ok(stream::iter(reading).buffered(READS).collect().await)
}

async fn read_note(store: &dyn Store, stored: &StoredSnapshot) -> NoteState {
    match store.read_note(stored.name).await {
        Ok(Some(text)) => match Note::decode(&text) {
            Ok(note) => NoteState::Present(Box::new(note)),
            Err(error) => NoteState::Unreadable(error.to_string()),
        },
        // Deleted by the agent in the meantime.
        Ok(None) => NoteState::Missing,
        Err(error) => NoteState::Unreadable(error.to_string()),
    }
}

/// Retention rules from the command line.
#[derive(Debug, Default)]
struct RetentionOverrides {
    retention: Option<Retention>,
    interval: Option<Duration>,
}

impl RetentionOverrides {
    fn read(parsed: &Parsed) -> Self {
        const NAMES: [&str; 5] =
            ["retain", "retain-hourly", "retain-daily", "retain-weekly", "retain-monthly"];
        let [newest, hourly, daily, weekly, monthly] =
            NAMES.map(|name| usize::try_from(parsed.uint(name)).unwrap_or(usize::MAX));
        let retention = Retention { newest, hourly, daily, weekly, monthly };
        let is_given = NAMES.iter().any(|name| parsed.given(name));
        Self {
            retention: is_given.then_some(retention),
            interval: parsed.duration("interval").filter(|_| parsed.given("interval")),
        }
    }
}

/// A snapshot with its note and its expiry.
#[derive(Debug)]
struct Row {
    stored: StoredSnapshot,
    note: NoteState,
    /// `None` if the retention rules are unknown.
    kept: Option<Expiry>,
}

/// Computes the expiry of each snapshot; returns the newest first.
fn rows(
    known: Vec<(StoredSnapshot, NoteState)>,
    overrides: &RetentionOverrides,
    now: Timestamp,
) -> Vec<Row> {
    let names: Vec<backup::Name> = known.iter().map(|(stored, _)| stored.name).collect();
    // The newest note has the current rules. The newest snapshot may not have a note yet.
    let noted = known.iter().rev().find_map(|(_, note)| match note {
        NoteState::Present(note) => note.rules,
        NoteState::Missing | NoteState::Unreadable(_) => None,
    });
    let retention = overrides.retention.or(noted.map(|rules| rules.retention));
    let kept = retention.map_or_else(BTreeMap::new, |retention| {
        let interval = overrides.interval.or(noted.map(|rules| rules.interval));
        // An interval of 0 means one-shot mode, where cron or a timer decides how often the agent runs.
        let interval = interval.filter(|interval| !interval.is_zero());
        let interval = interval.unwrap_or_else(|| last_interval(&names));
        backup::predict_expiry(&retention, &names, interval, now)
    });
    let rows = known.into_iter().rev().map(|(stored, note)| Row {
        kept: kept.get(&stored.name).copied(),
        stored,
        note,
    });
    rows.collect()
}

/// Returns the time between the last two snapshots, or the snapshot agent's default interval.
fn last_interval(names: &[backup::Name]) -> Duration {
    match names {
        [.., before, last] if last.id > before.id => Duration::from_nanos(last.id - before.id),
        _ => Duration::from_secs(3600),
    }
}

fn start_time(stored: &StoredSnapshot) -> Timestamp {
    Timestamp::from_nanosecond(stored.name.id.into()).unwrap_or(Timestamp::MAX)
}

fn list_text(rows: &[Row], now: Timestamp) -> String {
    if rows.is_empty() {
        return "No snapshots".to_owned();
    }
    let has_kept = rows.iter().any(|row| row.kept.is_some());
    let mut table = Table::new(["Name", "Age", "Size", "Verified", "Kept until"]);
    if !has_kept {
        table = Table::new(["Name", "Age", "Size", "Verified"]);
    }
    for row in rows {
        let name = row.stored.name.to_string();
        let age = age(start_time(&row.stored), now);
        let (size, verified) = (human_size(row.stored.size), verified(&row.note));
        match row.kept {
            Some(kept) => table.row([&name, &age, &size, &verified, &kept_until(kept)]),
            None => table.row([&name, &age, &size, &verified]),
        }
    }
    table.to_string()
}

fn show_text(row: &Row, now: Timestamp) -> String {
    let Row { stored, note, kept } = row;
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
        line("Kept until", &kept_until(*kept));
    }
    if let NoteState::Present(note) = note {
        line("Index", &note.summary.index.to_string());
        line("Term", &note.summary.term.to_string());
        line("State size", &human_size(note.summary.state_size));
        line("Digest", &printable(&note.summary.digest));
        for (what, count) in &note.summary.counts {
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
        NoteState::Present(note) => match &note.failure {
            None => minute(note.checked_at),
            Some(reason) => format!("FAILED {}: {}", minute(note.checked_at), printable(reason)),
        },
        NoteState::Unreadable(reason) => format!("unknown: {}", printable(reason)),
    }
}

fn kept_until(kept: Expiry) -> String {
    match kept {
        Expiry::Never => "forever".to_owned(),
        Expiry::At(at) => minute(at),
        Expiry::After(at) => format!("after {}", minute(at)),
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

fn list_json(rows: &[Row], now: Timestamp) -> String {
    let rows: Vec<Json> = rows.iter().map(|row| row_json(row, now, false)).collect();
    pretty_json(&rows, b"   ")
}

fn row_json(row: &Row, now: Timestamp, in_full: bool) -> Json {
    let Row { stored, note, kept } = row;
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
            value["Digest"] = json!(note.summary.digest);
            if in_full {
                value["Index"] = json!(note.summary.index);
                value["Term"] = json!(note.summary.term);
                value["StateSize"] = json!(note.summary.state_size);
                value["Counts"] = json!(note.summary.counts);
            }
        }
        NoteState::Unreadable(reason) => value["NoteUnreadable"] = json!(reason),
    }
    match kept {
        None => {}
        Some(Expiry::Never) => value["KeptUntil"] = Json::Null,
        Some(Expiry::At(at)) => value["KeptUntil"] = json!(at.to_string()),
        Some(Expiry::After(at)) => value["KeptLongerThan"] = json!(at.to_string()),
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

    #[test]
    fn the_interval_is_the_time_between_the_last_two() {
        let name = |id| backup::Name { id, encrypted: false };
        let hour = Duration::from_secs(3600);
        assert_eq!(last_interval(&[]), hour);
        assert_eq!(last_interval(&[name(1)]), hour);
        assert_eq!(last_interval(&[name(1), name(4), name(9)]), Duration::from_nanos(5));
    }
}
