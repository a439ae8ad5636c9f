//! `consul snapshot verify`, `diff` and `restore -dry-run`: check a snapshot and what a restore would change.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs::File;

use anyhow::{Context as _, Result, anyhow};
use client::{Client, QueryOptions};
use model::history::SessionKeys;
use serde_json::{Value, json};
use snapshots::seal::Identities;
use snapshots::{Change, Difference, ItemKind, LostTokens, SnapshotError, Verification};
use wording::printable;

use super::restore::{Objects, RestoreRequest, prefixes};
use super::source::{self, SnapshotCopy, Source};
use super::stores::{self, Found, Wanted};
use super::{
    Access, FORMAT, agent, connection, describe_with_file, lost_tokens, point, verify_all,
    wants_json,
};
use crate::command::history::restores;
use crate::command::http;
use crate::command::kv::pretty_json;
use crate::command::outcome::{Failure, OK, Status};
use crate::command::progress::ProgressMeter;
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

/// Exit status if the snapshots differ.
const DIFFERENT: Status = Status(2);

flags! {
    /// Flag for the length of the output.
    struct NamesFlag {
        /// Maximum number of names to list for each kind of change; more are counted by their first path segment.
        names: u64 as "number" = 20,
    }
}

pub(in crate::command) const VERIFY: Syntax = Syntax {
    name: "snapshot verify",
    arguments: "FILE | STORE latest | -at=POINT [STORE] | -all [STORE]",
    summary: "Verify that a snapshot can be restored",
    about: describe_with_file!(
        "Load a snapshot into a temporary store, as a restore does, and print the number of entries. No agent is \
         needed.\n\n\
         In place of FILE, name a store as for 'consul snapshot list', followed by latest or by the name of a snapshot. \
         With the snapshot agent's configuration files or storage flags, the store may be omitted.\n\n\
         With -at, verify the state at that point of the store's continuous backup, as 'consul snapshot build' makes it."
    ),
    example: "consul snapshot verify backup.snap\n\
              consul snapshot verify -identity=key.txt s3://backups/dc1.snap.age\n\
              consul snapshot verify -at=latest s3://backups/consul-snapshot\n\
              consul snapshot verify -all -identity=key.txt s3://backups/consul-snapshot\n\
              consul snapshot save - | consul snapshot verify -",
    flags: &[
        FORMAT,
        verify_all::ALL,
        http::AGENT,
        http::DATACENTER,
        point::AT,
        point::TIMELINE,
        source::IDENTITY,
        agent::FILES,
        agent::STORAGE_FLAGS,
    ],
};

flags! {
    /// Flags of `snapshot diff`.
    struct DiffFlags {
        /// Compare with the current state of the cluster.
        live: bool,
        /// Compare the state at this point of a continuous backup: an index, a time with its zone, an age such as -1d, or
        /// latest. Give two, or one with -live.
        at: Vec<String> as "point",
    }
}

pub(in crate::command) const DIFF: Syntax = Syntax {
    name: "snapshot diff",
    arguments: "FILE [FILE] | -at=POINT -at=POINT [STORE]",
    summary: "Show the differences between two snapshots",
    about: describe_with_file!(
        "Print what is added, changed and removed from the first snapshot to the second. With -live, the second is the \
         current state of the cluster. Indexes are ignored, and tokens are listed by name. The exit status is 0 without \
         differences, 2 with differences, and 1 if the snapshots can't be compared."
    ),
    example: "consul snapshot diff monday.snap tuesday.snap\n\
              consul snapshot diff -live monday.snap\n\
              consul snapshot diff -at=-1h -at=latest /var/backups/consul\n\
              consul snapshot diff -format=json monday.snap tuesday.snap",
    flags: &[
        DiffFlags::TABLE,
        point::TIMELINE,
        FORMAT,
        NamesFlag::TABLE,
        source::IDENTITY,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
    ],
};

flags! {
    /// Flags of `snapshot restore -dry-run`.
    pub(super) struct DryRunFlags {
        /// Print what the restore would add, change and remove, without changing anything. The exit status is 2 if it would
        /// change something.
        dry_run: bool,
        /// Maximum number of names to list for each kind of change, with -dry-run.
        names: u64 as "number" = 20,
    }
}

pub(in crate::command) fn verify(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    if verify_all::is_wanted(parsed) {
        return verify_all::verify(parsed, console);
    }
    let file = Wanted::parse(parsed).map_err(Failure::usage)?;
    let as_json = wants_json(parsed)?;
    let access = Access::read(parsed);
    let identities = access.identities.load(console)?;
    let found = file.find(false, &access, console)?;
    if let Some(point) = found.point() {
        console.eprintln(format_args!("Built {point}"));
    }
    let Source { reader, .. } = Source::of(found, identities.as_ref(), console)?;
    let verification =
        snapshots::verify(reader).map_err(|why| anyhow!("Error verifying snapshot: {why}"))?;
    console.println(if as_json { proof_json(&verification) } else { proof_text(&verification) });
    Ok(OK)
}

pub(in crate::command) fn diff(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let DiffFlags { live, at } = DiffFlags::read(parsed);
    let store =
        (!at.is_empty()).then(|| stores::argument(parsed)).transpose().map_err(Failure::usage)?;
    let (first, second) =
        match (if store.is_some() { &at[..] } else { &parsed.arguments[..] }, live) {
            ([first], true) => (first, None),
            ([first, second], false) => (first, Some(second)),
            _ if store.is_some() => {
                return Err(Failure::usage("Two -at are required, or one with -live"));
            }
            (_, true) => {
                return Err(Failure::usage("Exactly one FILE is required with -live"));
            }
            (_, false) => {
                let message = "Two FILE arguments are required, or one with -live";
                return Err(Failure::usage(message));
            }
        };
    if store.is_none() && parsed.has_any(point::TIMELINE) {
        return Err(Failure::usage("-timeline requires -at"));
    }
    if first == "-" && second.is_some_and(|second| second == "-") {
        return Err(Failure::usage("Only one FILE can be standard input"));
    }
    let as_json = wants_json(parsed)?;
    let access = Access::read(parsed);
    let identities = access.identities.load(console)?;
    let fetch = |word: &str, console: &mut Console<'_>| {
        let Some(store) = store else {
            return SnapshotCopy::fetch(
                &source::location(word, console)?,
                identities.as_ref(),
                console,
            );
        };
        let built = point::build(store, &point::named(word, parsed)?, &access, console)?;
        console.eprintln(format_args!("Built {}", point::describe(&built)));
        point::to_file(|file| built.write(file)).map(SnapshotCopy::from_file)
    };
    let one = fetch(first, console)?;
    let other = match second {
        Some(second) => fetch(second, console)?,
        None => {
            let client = http::client(parsed, console)?;
            live_snapshot(&client, &http::query_options(parsed), console)?
        }
    };
    let difference = compare(&one, &other, identities.as_ref())?;
    let names = NamesFlag::read(parsed).names;
    Ok(print_difference(&(difference, SessionKeys::default()), as_json, (names, false), console))
}

/// Prints what a restore of this snapshot, or of a part of it, would change.
pub(super) fn dry_run(
    request: &RestoreRequest<'_>,
    names: u64,
    as_json: bool,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let identities = request.access.identities.load(console)?;
    let (identities, part) = (identities.as_ref(), request.part.as_ref());
    let wanted = match request.find(false, console)? {
        Found::Stored(location) => SnapshotCopy::fetch(&location, identities, console)?,
        Found::Built(file, point) => {
            point.iter().for_each(|point| console.eprintln(format_args!("Built {point}")));
            SnapshotCopy::from_file(file)
        }
    };
    let would_fail = |reason: SnapshotError| anyhow!("This snapshot can't be restored: {reason}");
    // A snapshot that can't be restored would change nothing.
    let verification = wanted.open(identities).and_then(snapshots::verify).map_err(would_fail)?;
    omissions(&verification).for_each(|line| console.eprintln(line));
    // Compare with the leader's state, which the restore would replace.
    let (client, datacenter) = request.target.connect(&request.access.storage, console)?;
    let leader = QueryOptions { datacenter, ..QueryOptions::default() };
    let targets = part.map(prefixes::without_slash).unwrap_or_default();
    if !targets.is_empty() {
        let input = wanted.open(identities).map_err(would_fail)?;
        if let Err(refusal) =
            prefixes::refuse_neighbours(targets, input, &client, &leader.datacenter)
        {
            console
                .eprintln(format_args!("Warning: the restore itself would end with:\n{refusal:#}"));
        }
    }
    if part.is_none()
        && let Err(refusal) = require_memory(&client, &leader, verification.memory_bytes)
    {
        connection::disconnect(&client, console);
        return Err(anyhow!("This snapshot can't be restored: {refusal}").into());
    }
    let has_locks = verification.loaded.digest.counts.get(ItemKind::Session.plural()) > Some(&0);
    if !has_locks
        && let Some((keys, part)) = request.objects.as_ref().and_then(Objects::only_keys).zip(part)
    {
        let difference = super::single_keys::compare(&client, &leader, keys, &wanted, part);
        connection::disconnect(&client, console);
        return Ok(print_difference(
            &(difference?, SessionKeys::default()),
            as_json,
            (names, true),
            console,
        ));
    }
    let loaded = live_snapshot(&client, &leader, console).and_then(|present| {
        let state = present.open(identities).and_then(snapshots::load_state).map_err(would_fail)?;
        if lost_tokens::are_removed(part) {
            let index = verification.loaded.meta.index;
            let lost = LostTokens::new(&state, &verification.credentials, index);
            lost_tokens::warn(lost, (&client, &leader), names, console);
        }
        Ok(state)
    });
    connection::disconnect(&client, console);
    let state = loaded?;
    let snapshot = (wanted, &verification.credentials);
    let wanted =
        super::consent::foresee(&state, snapshot, (part, identities), request.consent, console)?;
    let locks = state.lock_rule(&verification.credentials.provenance);
    if locks.is_none() && state.finished_level().is_some() && state.sessions().next().is_some() {
        console.eprintln(
            "Warning: the restore replaces living sessions and their keys, because the upgrade is not finished",
        );
    }
    let foreseen = match part {
        None => {
            wanted.open(identities).and_then(|input| snapshots::diff_whole(&state, input, locks))
        }
        Some(part) => snapshots::diff_part(&state, || wanted.open(identities), part, locks),
    };
    Ok(print_difference(&foreseen.map_err(would_fail)?, as_json, (names, part.is_some()), console))
}

/// Fails if the leader would refuse a state of this size for the memory of a server.
///
/// It passes if the servers don't tell their memory, as those of earlier releases don't. The leader decides in any case.
fn require_memory(
    client: &Client,
    leader: &QueryOptions,
    loaded_bytes: u64,
) -> Result<(), model::Error> {
    let capacity = http::block_on(async { Ok(client.capacity(leader).await?) });
    let Ok(capacity) = capacity else { return Ok(()) };
    let servers = capacity.servers.iter();
    let smallest = servers.filter_map(|room| Some((room.memory_bytes?, &room.name))).min();
    let Some((bytes, name)) = smallest else { return Ok(()) };
    model::capacity::require_memory_to_load((name, bytes), capacity.used_bytes, loaded_bytes)
}

fn print_difference(
    (difference, session_keys): &(Difference, SessionKeys),
    as_json: bool,
    (names, is_part): (u64, bool),
    console: &mut Console<'_>,
) -> Status {
    let names = usize::try_from(names).unwrap_or(usize::MAX);
    if as_json {
        let mut result = difference_json(difference);
        restores::add_session_keys(*session_keys, &mut result);
        console.println(pretty_json(&result, b"   "));
    } else {
        console.println(difference_text(difference, names, is_part));
        restores::report_session_keys(*session_keys, console);
    }
    if difference.is_empty() { OK } else { DIFFERENT }
}

/// Saves the current state of the cluster to an unnamed temporary file.
fn live_snapshot(
    client: &Client,
    options: &QueryOptions,
    console: &Console<'_>,
) -> Result<SnapshotCopy> {
    let progress = ProgressMeter::new("Reading the current state", None, console);
    let saved = http::block_on(download(client, options, progress))?;
    Ok(SnapshotCopy::from_file(saved))
}

async fn download(
    client: &Client,
    options: &QueryOptions,
    progress: ProgressMeter,
) -> Result<File> {
    let download =
        client.snapshot_save(options).await.context("Error reading the current state")?;
    super::download::to_file(download, progress).await
}

fn compare(
    first: &SnapshotCopy,
    second: &SnapshotCopy,
    identities: Option<&Identities>,
) -> Result<Difference> {
    snapshots::diff(|| first.open(identities), || second.open(identities))
        .map_err(|error| anyhow!("Error comparing snapshots: {error}"))
}

/// Returns the lines that say what a restore leaves out, in the words of the restore.
fn omissions(verification: &Verification) -> impl Iterator<Item = String> {
    let skipped = verification.skipped.iter();
    let skipped = skipped.map(|(kind, count)| format!("Skipped {count} records of type {kind}"));
    let warnings = verification.warnings.iter();
    skipped.chain(warnings.map(|warning| format!("Warning: {}", printable(warning))))
}

fn proof_text(verification: &Verification) -> String {
    let proof = &verification.loaded;
    let mut text =
        format!("Verified snapshot to index {}: it can be restored.\n\n", proof.meta.index);
    for (what, count) in &proof.digest.counts {
        let _ = writeln!(text, "{what:13}{count}");
    }
    let _ = write!(text, "{:13}{}", "Digest", proof.digest);
    for line in omissions(verification) {
        let _ = write!(text, "\n{line}");
    }
    text
}

fn proof_json(verification: &Verification) -> String {
    let proof = &verification.loaded;
    let skipped = verification.skipped.iter();
    let skipped = skipped.map(|(kind, count)| json!({"Type": kind.to_string(), "Count": count}));
    let value = json!({
        "ID": proof.meta.id,
        "Index": proof.meta.index,
        "Size": proof.state_size,
        "Counts": proof.digest.counts,
        "Digest": proof.digest.to_string(),
        "Skipped": skipped.collect::<Vec<_>>(),
        "Warnings": verification.warnings,
    });
    pretty_json(&value, b"   ")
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

fn difference_json(difference: &Difference) -> Value {
    let mut value = json!({ "Same": difference.is_empty() });
    for subject in ItemKind::ALL {
        let mut of_it = json!({ "SameCount": difference.same.get(&subject).copied().unwrap_or(0) });
        for (change, _, word) in CHANGES {
            let named: Vec<&String> = difference
                .changes
                .get(&subject)
                .into_iter()
                .flatten()
                .filter(|(_, it)| **it == change)
                .map(|(name, _)| name)
                .collect();
            let title = title(word);
            of_it[&title] = json!(named);
            of_it[format!("{title}Count")] = json!(difference.count(subject, change));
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
        let value = difference_json(&difference());
        assert_eq!(value["Same"], false);
        assert_eq!(value["Keys"]["AddedCount"], 3);
        assert_eq!(value["Keys"]["Removed"], json!(["old"]));
        assert_eq!(value["Nodes"]["ChangedCount"], 3);
        assert_eq!(value["Sessions"]["SameCount"], 0);
    }
}
