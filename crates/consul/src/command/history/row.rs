//! The rows of `consul history list`: one for each record, however many objects it has changed.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use client::history::{Change, Gap, Kind};
use serde_json::Value;
use telemetry::escape;

use super::diff;
use crate::command::table::Table;
use crate::console::Console;

/// The number of objects of one record whose differences are printed.
const DIFFS_MAX: usize = 20;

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

    /// Adds a change of its record. They arrive in descending order.
    pub(super) fn add(&mut self, change: Change) {
        self.actions.insert(change.action.clone());
        let first = || Objects { count: 0, prefix: change.name.clone(), label: label(&change) };
        let kind = (Kind::from_name(&change.kind), change.kind.clone());
        let objects = self.objects.entry(kind).or_insert_with(first);
        let shared = objects.prefix.chars().zip(change.name.chars()).take_while(|(a, b)| a == b);
        let length = shared.map(|(c, _)| c.len_utf8()).sum();
        objects.prefix.truncate(length);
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
        let actions = Vec::from_iter(self.actions.iter().map(String::as_str)).join(",");
        let objects = self.objects.iter().map(|((_, kind), objects)| objects.describe(kind));
        let objects = Vec::from_iter(objects).join(", ");
        // Also in a file or a pipe, a name must not forge a row.
        [index.to_string(), time.clone(), name, author.address, actions, objects]
            .map(|cell| if cell.is_empty() { "-".into() } else { escape::field(&cell).into() })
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
        Kind::Kv | Kind::Node | Kind::Service | Kind::Check | Kind::Operator | Kind::Trust => &[],
    };
    let image = change.after.as_ref().or(change.before.as_ref())?;
    let text = fields.iter().find_map(|name| image.get(name).and_then(Value::as_str))?;
    (!text.is_empty()).then(|| text.to_owned())
}

/// Prints the table. Both lists are sorted from the newest, and each gap is a row in its place.
pub(super) fn print(rows: &[Row], gaps: &[Gap], console: &mut Console<'_>) {
    let mut table = Table::new(["Index", "Time", "Author", "Address", "Action", "Object"]);
    // The row that each line of the table shows.
    let mut lines = vec![None];
    let mut gaps = gaps.iter().peekable();
    for row in rows.iter().map(Some).chain([None]) {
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
