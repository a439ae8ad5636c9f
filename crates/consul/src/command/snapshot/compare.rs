//! What `snapshot diff` and `snapshot restore -dry-run` share: the cluster's present state, and the text of a difference.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::io::Read;

use anyhow::{Context as _, Result};
use client::{Client, QueryOptions};
use model::history::SessionKeys;
use serde_json::{Value, json};
use snapshots::{Change, Difference, ItemKind, StreamVerifier};
use wording::printable;

use super::download;
use crate::backups::source::SnapshotCopy;
use crate::console::Console;
use crate::history::restores;
use crate::http;
use crate::outcome::{Failure, OK, Status};
use crate::output::long_json;
use crate::output::progress::ProgressMeter;

/// Exit status if the snapshots differ.
const DIFFERENT: Status = Status(2);

const READING: &str = "Reading the current state";
const READING_ERROR: &str = "Error reading the current state";

pub(super) fn print_difference(
    (difference, session_keys): (Difference, SessionKeys),
    as_json: bool,
    (names, is_part): (u64, bool),
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let names = usize::try_from(names).unwrap_or(usize::MAX);
    let status = if difference.is_empty() { OK } else { DIFFERENT };
    if as_json {
        let mut result = difference_json(difference);
        restores::add_session_keys(session_keys, &mut result);
        long_json::print(console, &result, b"   ")?;
    } else {
        console.println(difference_text(&difference, names, is_part));
        restores::report_session_keys(session_keys, console);
    }
    Ok(status)
}

/// Saves the current state of the cluster to an unnamed temporary file.
pub(super) fn live_snapshot(
    client: &Client,
    options: &QueryOptions,
    console: &Console<'_>,
) -> Result<SnapshotCopy> {
    let progress = ProgressMeter::new(READING, None, console);
    let saved = http::block_on(async {
        let download = client.snapshot_save(options).await.context(READING_ERROR)?;
        download::to_file(download, progress).await
    })?;
    Ok(SnapshotCopy::from_file(saved))
}

/// Passes a snapshot of the cluster's current state to `read` while it is downloaded. `read` has to verify it.
pub(super) fn read_live_snapshot<T: Send + 'static>(
    client: &Client,
    options: &QueryOptions,
    console: &Console<'_>,
    read: impl FnOnce(Box<dyn Read + Send>) -> T + Send + 'static,
) -> Result<T> {
    let progress = ProgressMeter::new(READING, None, console);
    http::block_on(async {
        let mut download = client.snapshot_save(options).await.context(READING_ERROR)?;
        let mut reader = StreamVerifier::start(read);
        while let Some(piece) = download.chunk().await.context(READING_ERROR)?
            && reader.feed(&piece).await
        {
            progress.advance(piece.len());
        }
        Ok(reader.finish().await)
    })
}

const CHANGES: [(Change, char, &str); 3] = [
    (Change::Added, '+', "added"),
    (Change::Changed, '~', "changed"),
    (Change::Removed, '-', "removed"),
];

fn difference_text(difference: &Difference, names: usize, is_part: bool) -> String {
    if difference.is_empty() {
        return "No difference".to_owned();
    }
    let mut text = String::new();
    for subject in ItemKind::ALL {
        let count = |change| difference.count(subject, change);
        if CHANGES.iter().all(|(change, ..)| count(*change) == 0) {
            continue;
        }
        let what = subject.plural();
        let counts = CHANGES.map(|(change, _, word)| format!("{} {word}", count(change)));
        let same = difference.same.get(&subject).copied().unwrap_or(0);
        // Of a part, it would count the objects outside too.
        let same = if is_part { String::new() } else { format!(", {same} the same") };
        let _ = writeln!(text, "{what}: {}{same}", counts.join(", "));
        let changes = difference.changes.get(&subject);
        for (change, sign, _) in CHANGES {
            let of_it = || changes.into_iter().flatten().filter(move |(_, it)| **it == change);
            if of_it().count() <= names {
                for (name, _) in of_it() {
                    let _ = writeln!(text, "  {sign} {}", printable(name));
                }
            } else {
                let mut prefixes: BTreeMap<&str, u64> = BTreeMap::new();
                for (name, _) in of_it() {
                    *prefixes.entry(first_part(name)).or_default() += 1;
                }
                for (prefix, count) in prefixes {
                    let _ = writeln!(text, "  {sign} {count} under {}", printable(prefix));
                }
            }
            if let Some(more) = difference.unlisted.get(&(subject, change)) {
                let _ = writeln!(text, "  {sign} {more} more");
            }
        }
    }
    text.truncate(text.trim_end().len());
    text
}

/// Returns a name up to and including its first slash.
fn first_part(name: &str) -> &str {
    name.find('/').map_or(name, |at| &name[..=at])
}

/// Moves the names into JSON, since a million of them shouldn't be in memory twice.
fn difference_json(mut difference: Difference) -> Value {
    let mut value = json!({ "Same": difference.is_empty() });
    for subject in ItemKind::ALL {
        let mut of_it = json!({ "SameCount": difference.same.get(&subject).copied().unwrap_or(0) });
        for (change, _, word) in CHANGES {
            let title = title(word);
            of_it[format!("{title}Count")] = json!(difference.count(subject, change));
            let changes = difference.changes.entry(subject).or_default();
            let named = changes.extract_if(.., |_, found| *found == change);
            of_it[title] = Value::Array(named.map(|(name, _)| Value::String(name)).collect());
        }
        value[title(subject.plural())] = of_it;
    }
    value
}

/// Capitalizes a word, for the names of JSON fields.
fn title(word: &str) -> String {
    let mut letters = word.chars();
    let first = letters.next().map(|letter| letter.to_ascii_uppercase());
    first.into_iter().chain(letters).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn difference() -> Difference {
        let mut difference = Difference::default();
        difference.same.insert(ItemKind::Key, 7);
        let keys = difference.changes.entry(ItemKind::Key).or_default();
        for name in ["app/a", "app/b", "db/x\n"] {
            keys.insert(name.to_owned(), Change::Added);
        }
        keys.insert("old".to_owned(), Change::Removed);
        difference.unlisted.insert((ItemKind::Node, Change::Changed), 3);
        difference
    }

    #[test]
    fn formats_differences_as_text() {
        assert_eq!(
            difference_text(&difference(), 3, false),
            "nodes: 0 added, 3 changed, 0 removed, 0 the same\n  ~ 3 more\n\
             keys: 3 added, 0 changed, 1 removed, 7 the same\n  + app/a\n  + app/b\n  + db/x\\n\n  - old"
        );
        assert_eq!(
            difference_text(&difference(), 2, false),
            "nodes: 0 added, 3 changed, 0 removed, 0 the same\n  ~ 3 more\n\
             keys: 3 added, 0 changed, 1 removed, 7 the same\n  + 2 under app/\n  + 1 under db/\n  - old"
        );
        assert_eq!(difference_text(&Difference::default(), 2, false), "No difference");
    }

    #[test]
    fn formats_differences_as_json() {
        let value = difference_json(difference());
        assert_eq!(value["Same"], false);
        assert_eq!(value["Keys"]["AddedCount"], 3);
        assert_eq!(value["Keys"]["Removed"], json!(["old"]));
        assert_eq!(value["Nodes"]["ChangedCount"], 3);
        assert_eq!(value["Sessions"]["SameCount"], 0);
    }
}
