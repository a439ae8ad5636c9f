//! The rows of `consul history list`: one for each record, however many objects it has changed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use backup::history::ShownPoint;
use client::bodies::recovery::RecordedRecovery;
use client::history::{Change, Gap, KeyCount, Kind, RecordId};
use serde::Deserialize as _;
use serde_json::Value;
use telemetry::escape;

use crate::console::Console;
use crate::history::diff;
use crate::output::table::Table;

/// The number of objects of one record whose differences are printed.
const DIFFS_MAX: usize = 20;

/// What a row says about the restore of a whole snapshot, which records no object.
const REPLACED_ALL: &str = "all objects were replaced by a snapshot";

/// The restore of a whole snapshot.
#[derive(Debug)]
pub(super) enum Restore {
    /// Its change, from the servers.
    Recorded(Box<Change>),
    /// A store knows only that it is not after this record.
    Stored(RecordId),
}

impl Restore {
    /// Returns the line for output that has no place for it.
    pub(super) fn warning(&self) -> String {
        let when = match self {
            Self::Recorded(change) => {
                format!("at {} ({})", change.index, escape::field(&change.time))
            }
            Self::Stored(by) => format!("at or before {}", ShownPoint(*by)),
        };
        format!(
            "Warning: a restore {when} has replaced all objects; history has no changes of them for it."
        )
    }

    fn cells(&self) -> [String; 6] {
        match self {
            Self::Recorded(change) => Row::new(Change::clone(change), false).cells(),
            Self::Stored(by) => {
                let object = format!("{REPLACED_ALL}, at or before {}", ShownPoint(*by));
                ["-", "-", "-", "-", "restore", &object].map(str::to_owned)
            }
        }
    }
}

/// The changes of one record. Its size doesn't grow with their number.
#[derive(Debug)]
pub(super) struct Row {
    /// The first change, without images.
    head: Change,
    actions: BTreeSet<String>,
    /// By the position of the kind in [`Kind::ALL`], and its name.
    objects: BTreeMap<(Option<Kind>, String), Objects>,
    /// With `-diff`, the changes of the first objects, sorted by name.
    shown: Option<VecDeque<Change>>,
}

/// The changed objects of one kind.
#[derive(Debug)]
struct Objects {
    count: usize,
    /// What all their names start with.
    prefix: String,
    /// What the image of the first one says about it.
    label: Option<String>,
}

impl Row {
    pub(super) fn new(change: Change, shows_diff: bool) -> Self {
        let mut head = change.clone();
        (head.before, head.after) = (None, None);
        let shown = shows_diff.then(VecDeque::new);
        let mut row = Self { head, actions: BTreeSet::new(), objects: BTreeMap::new(), shown };
        row.add(change);
        row
    }

    pub(super) fn is_record_of(&self, change: &Change) -> bool {
        self.head.index == change.index && self.head.timeline == change.timeline
    }

    pub(super) fn index(&self) -> u64 {
        self.head.index
    }

    /// Takes the count of all its keys in place of those that it lacks. It must have the key that sorts last.
    pub(super) fn complete_keys(&mut self, count: &KeyCount) {
        let counts =
            [("create", count.created), ("update", count.changed), ("delete", count.deleted)];
        let actions = counts.iter().filter(|(_, count)| *count > 0);
        self.actions.extend(actions.map(|(action, _)| (*action).to_owned()));
        if let Some(keys) = self.objects.get_mut(&(Some(Kind::Kv), Kind::Kv.name().to_owned())) {
            let total = count.created + count.changed + count.deleted;
            keys.count = usize::try_from(total).unwrap_or(usize::MAX);
            keys.share_prefix_with(&count.first);
        }
    }

    /// Adds a change of its record. They arrive in descending order.
    pub(super) fn add(&mut self, change: Change) {
        if !self.actions.contains(&change.action) {
            self.actions.insert(change.action.clone());
        }
        let first = || Objects { count: 0, prefix: change.name.clone(), label: label(&change) };
        let kind = (Kind::from_name(&change.kind), change.kind.clone());
        let objects = self.objects.entry(kind).or_insert_with(first);
        objects.share_prefix_with(&change.name);
        objects.count += 1;
        if let Some(shown) = &mut self.shown {
            shown.push_front(change);
            shown.truncate(DIFFS_MAX);
        }
    }

    fn cells(&self) -> [String; 6] {
        let Change { index, time, author, .. } = &self.head;
        let author = author.clone().unwrap_or_default();
        let accessor = author.accessor.split('-').next().unwrap_or_default();
        let name = match author.description.as_str() {
            "" => accessor.to_owned(),
            description => format!("{description} ({accessor})"),
        };
        let (actions, objects) = self.effect();
        // Also in a file or a pipe, a name must not forge a row.
        [index.to_string(), time.clone(), name, author.address, actions, objects]
            .map(|cell| if cell.is_empty() { "-".into() } else { escape::field(&cell).into() })
    }

    /// Returns the cells of the columns Action and Object.
    fn effect(&self) -> (String, String) {
        if self.head.is_full_restore() {
            return ("restore".to_owned(), REPLACED_ALL.to_owned());
        }
        let actions = Vec::from_iter(self.actions.iter().map(String::as_str)).join(",");
        let objects = self.objects.iter().map(|((_, kind), objects)| objects.describe(kind));
        let cause = (self.head.operation == "restore").then(|| "by a partial restore".to_owned());
        (actions, Vec::from_iter(objects.chain(cause)).join(", "))
    }

    fn print_differences(&self, console: &mut Console<'_>) {
        let Some(shown) = &self.shown else { return };
        let count: usize = self.objects.values().map(|objects| objects.count).sum();
        for change in shown {
            if count > 1 {
                let heading = format!("{} {} {}", change.action, change.kind, change.name);
                console.println(format_args!("  {}", escape::field(&heading)));
            }
            for line in diff::lines(change) {
                console.println(format!("    {line}").trim_end_matches(' '));
            }
        }
        if count > shown.len() {
            let rest = count - shown.len();
            console.println(format_args!("  and {rest} more; select them with -prefix or -name"));
        }
    }
}

impl Objects {
    fn share_prefix_with(&mut self, name: &str) {
        let shared = self.prefix.chars().zip(name.chars()).take_while(|(a, b)| a == b);
        let length = shared.map(|(c, _)| c.len_utf8()).sum();
        self.prefix.truncate(length);
    }

    /// Returns `kv app/color`, `policy ID (deploy)`, or `kv app/ (214 keys)`.
    fn describe(&self, kind: &str) -> String {
        let Self { count, prefix, label } = self;
        if *count == 1 {
            let label = label.as_ref().map(|label| format!(" ({label})")).unwrap_or_default();
            return format!("{kind} {prefix}{label}");
        }
        let folder = prefix.rfind('/').map(|at| format!(" {}", &prefix[..=at])).unwrap_or_default();
        let noun = match kind {
            "kv" => "keys".to_owned(),
            "service" => "instances".to_owned(),
            "policy" => "policies".to_owned(),
            "query" => "queries".to_owned(),
            "authority" => "rows".to_owned(),
            other => format!("{other}s"),
        };
        format!("{kind}{folder} ({count} {noun})")
    }
}

/// Returns the field of an image that says more than the object's name, which may be an id.
fn label(change: &Change) -> Option<String> {
    let fields: &[&str] = match Kind::from_name(&change.kind)? {
        Kind::Check if change.after.is_some() => &["Status"],
        Kind::Session | Kind::Policy | Kind::Role | Kind::Query => &["Name"],
        Kind::BindingRule => &["BindType", "BindName"],
        Kind::AuthMethod => &["Type"],
        Kind::Token => &["Description"],
        Kind::History => &["Origin", "Name", "Prefix"],
        Kind::Trust => return recovery_label(change.before.as_ref(), change.after.as_ref()),
        Kind::Kv | Kind::Node | Kind::Service | Kind::Check | Kind::Operator => &[],
    };
    let image = change.after.as_ref().or(change.before.as_ref())?;
    let text = fields.iter().find_map(|name| image.get(name).and_then(Value::as_str))?;
    (!text.is_empty()).then(|| text.to_owned())
}

/// Describes the change of a row of the authority, if it records or acknowledges a recovery.
fn recovery_label(before: Option<&Value>, after: Option<&Value>) -> Option<String> {
    let recoveries = |image: &Value| {
        Vec::<RecordedRecovery>::deserialize(&image["Recoveries"]).unwrap_or_default()
    };
    let (before, after) = (recoveries(before?), recoveries(after?));
    let newest = after.last()?;
    if before.iter().all(|known| known.attempt != newest.attempt) {
        Some(format!("{} recovered the cluster from {}", newest.node, newest.source))
    } else if before != after {
        Some("recoveries were acknowledged".to_owned())
    } else {
        None
    }
}

/// Prints the table. All lists are sorted from the newest. Each gap is a row in its place, and so is each restore, which
/// comes with the number of rows above it.
pub(super) fn print(
    rows: &[Row],
    gaps: &[Gap],
    restores: &[(usize, Restore)],
    console: &mut Console<'_>,
) {
    let mut table = Table::new(["Index", "Time", "Author", "Address", "Action", "Object"]);
    // The row that each line of the table shows.
    let mut lines = vec![None];
    let mut gaps = gaps.iter().peekable();
    let mut restores = restores.iter().peekable();
    for (number, row) in rows.iter().map(Some).chain([None]).enumerate() {
        while let Some((_, restore)) = restores.next_if(|(above, _)| *above == number) {
            table.row(restore.cells().each_ref().map(String::as_str));
            lines.push(None);
        }
        while let Some(gap) = gaps.next_if(|gap| row.is_none_or(|row| gap.to > row.head.index)) {
            let range = format!("{}-{}", gap.from, gap.to);
            table.row([&range, "-", "-", "-", "gap", "the server lacks these records"]);
            lines.push(None);
        }
        if let Some(row) = row {
            table.row(row.cells().each_ref().map(String::as_str));
            lines.push(Some(row));
        }
    }
    for (line, row) in table.to_string().lines().zip(lines) {
        console.println(line);
        if let Some(row) = row {
            row.print_differences(console);
        }
    }
    if rows.iter().any(|row| row.head.author.is_none()) {
        console.eprintln("Authors are shown only to a token with acl = \"read\".");
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_recovery_and_its_acknowledgement_are_told_from_other_changes_of_their_row() {
        let row = |acknowledged: bool| {
            let recovery = json!({"Attempt": "a", "Node": "s1", "Source": "s3://b", "Acknowledged": acknowledged});
            json!({"Datacenter": "dc1", "Recoveries": [recovery]})
        };
        let plain = json!({"Datacenter": "dc1"});
        for (before, after, expected) in [
            (plain.clone(), row(false), Some("s1 recovered the cluster from s3://b")),
            (row(false), row(true), Some("recoveries were acknowledged")),
            (row(false), row(false), None),
            (plain.clone(), plain, None),
        ] {
            assert_eq!(recovery_label(Some(&before), Some(&after)).as_deref(), expected);
        }
    }
}
