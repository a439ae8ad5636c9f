//! Prints the result of a sync: what it has written, or what a dry run would write.

use anyhow::Result;
use serde::Serialize;
use telemetry::escape;

use super::plan::{Action, Change, Plan, Skipped};
use crate::console::Console;
use crate::history::diff;
use crate::output::long_json;

/// The first changes of a plan.
pub(super) struct Report<'a> {
    pub(super) plan: &'a Plan,
    /// The number of those changes.
    pub(super) done: usize,
    pub(super) dry_run: bool,
    /// The command that undoes them.
    pub(super) undo: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReportJson<'a, L> {
    dry_run: bool,
    created: usize,
    changed: usize,
    deleted: usize,
    unchanged: usize,
    changes: L,
    skipped: &'a [Skipped],
    undo: Option<&'a str>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ReportedChange {
    action: &'static str,
    key: String,
    /// Only a dry run shows values.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    diff: Vec<String>,
}

impl ReportedChange {
    fn new(change: Change, shows_values: bool) -> Self {
        let (before, after) = (change.before.as_deref(), change.write.value.as_deref());
        let diff = if shows_values { diff::of_values(before, after) } else { Vec::new() };
        Self { action: change.action().name(), key: change.write.key, diff }
    }
}

impl Report<'_> {
    pub(super) fn print(&self, is_json: bool, console: &mut Console<'_>) -> Result<()> {
        let Self { plan, done, dry_run, undo } = *self;
        let count =
            |wanted: Action| plan.actions().take(done).filter(|action| *action == wanted).count();
        let [created, changed, deleted] =
            [Action::Create, Action::Update, Action::Delete].map(count);
        let unchanged = plan.unchanged();
        if is_json {
            let (changes, skipped) = (long_json::List(|| self.changes()), &plan.skipped[..]);
            let json = ReportJson {
                dry_run,
                created,
                changed,
                deleted,
                unchanged,
                changes,
                skipped,
                undo,
            };
            return long_json::print(console, &json, b"  ");
        }
        for change in self.changes() {
            let ReportedChange { action, key, diff } = change?;
            console.println(format_args!("{action} {}", escape::field(&key)));
            for line in diff {
                console.println(format_args!("    {line}"));
            }
        }
        let lead = if dry_run { "Dry run: " } else { "" };
        console.println(format_args!(
            "{lead}{created} created, {changed} changed, {deleted} deleted, {unchanged} unchanged"
        ));
        if let Some(command) = undo {
            console.println(format_args!("To undo: {command}"));
        }
        Ok(())
    }

    fn changes(&self) -> impl Iterator<Item = Result<ReportedChange>> {
        let changes = self.plan.changes().take(self.done);
        changes.map(|change| Ok(ReportedChange::new(change?, self.dry_run)))
    }
}
