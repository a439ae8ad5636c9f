//! `consul history list`.
//!
//! A source of changes is a function that reads a [`Selection`] and passes what it finds, newest first, to a [`Listing`].

use std::ops::ControlFlow;

use anyhow::Result;
use client::history::{Change, Gap, HistoryChanges, Kind, Point, Position};
use client::{Client, QueryOptions};

use super::filter::{self, Filter};
use super::row::{self, Restore, Row};
use super::{settings, stored};
use crate::backups::{point, source, storage};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};
use crate::history::{self, explain};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags of `history list`.
    struct ListFlags {
        /// Print the lines that differ between the versions of each object.
        diff: bool,
        /// Maximum number of rows, or of changes with -format=json; 0 for all.
        limit: u64 as "number" = 100,
        /// Show only changes after this point: an index, a time with its zone, or an age such as 10m.
        since: Option<String> as "point",
        /// Read the continuous backup in this store instead of the servers: a directory or a URL. Storage flags and the
        /// snapshot agent's files complete it, as for 'consul snapshot list'.
        store: Option<String> as "store",
    }
}

pub(crate) const SYNTAX: Syntax = Syntax {
    name: "history list",
    arguments: &[],
    summary: "List changes, newest first",
    about: "List who changed what, and when. All changes of one write are one row, whose index 'consul history undo' \
            takes. The list has the objects that the token may read; earlier values need write access, and authors \
            acl = \"read\". The restore of a whole snapshot is listed under every filter, because it has replaced all \
            objects. With -format=json, print an array with an element for each changed object.",
    example: "consul history list -prefix=app/\n\
              consul history list -kind=policy,role,token -since=24h\n\
              consul history list -name=config/db -diff\n\
              consul history list -store=s3://backups/consul-snapshot -identity=key.txt",
    flags: &[
        ListFlags::TABLE,
        filter::FILTER,
        output::FORMAT,
        source::IDENTITY,
        point::TIMELINE,
        http::AGENT,
        http::DATACENTER,
        http::STALE,
        storage::FILES,
        storage::STORAGE_FLAGS,
    ],
};

/// What the command line asks for.
#[derive(Debug, Clone)]
pub(super) struct Selection {
    pub(super) filter: Filter,
    pub(super) since: Option<Point>,
    /// The maximum number of rows, or of changes for JSON.
    pub(super) limit: usize,
    pub(super) is_json: bool,
    pub(super) shows_diff: bool,
}

impl Selection {
    fn read(parsed: &Parsed) -> Result<Self> {
        let ListFlags { diff, limit, since, .. } = ListFlags::read(parsed);
        Ok(Self {
            filter: Filter::read(parsed)?,
            since: since.map(|text| history::point("since", &text)).transpose()?,
            limit: usize::try_from(limit).ok().filter(|it| *it > 0).unwrap_or(usize::MAX),
            is_json: output::wants_json(parsed)?,
            shows_diff: diff,
        })
    }
}

/// The changes that will be printed.
#[derive(Debug)]
pub(super) struct Listing<'a> {
    selection: &'a Selection,
    /// Empty for JSON.
    rows: Vec<Row>,
    /// Empty except for JSON.
    changes: Vec<Change>,
    gaps: Vec<Gap>,
    /// The restores of whole snapshots that the filter has dropped, newest first, each with the number of rows above it.
    restores: Vec<(usize, Restore)>,
    /// The index of the newest change that is beyond the limit.
    cut_at: Option<u64>,
}

impl<'a> Listing<'a> {
    fn new(selection: &'a Selection) -> Self {
        let (rows, changes, gaps, restores) = Default::default();
        Self { selection, rows, changes, gaps, restores, cut_at: None }
    }

    /// Adds a restore below the changes so far. Like a gap, it doesn't count for the limit.
    pub(super) fn add_restore(&mut self, restore: Restore) {
        self.restores.push((self.rows.len(), restore));
    }

    /// Adds the changes of a page, and its restores in their places.
    fn extend_page(
        &mut self,
        changes: Vec<Change>,
        restores: Vec<Change>,
    ) -> Result<ControlFlow<()>> {
        let mut changes = changes.into_iter().peekable();
        for restore in restores {
            let newer = std::iter::from_fn(|| changes.next_if(|it| it.index >= restore.index));
            if self.extend(newer)?.is_break() {
                return Ok(ControlFlow::Break(()));
            }
            let is_listed = self.rows.last().is_some_and(|row| row.is_record_of(&restore))
                || self.changes.last().is_some_and(|it| it.index == restore.index);
            if !is_listed {
                self.add_restore(Restore::Recorded(Box::new(restore)));
            }
        }
        self.extend(changes)
    }

    /// Adds the next older changes. Breaks at the first one beyond the limit, so the last row has its whole record.
    pub(super) fn extend(
        &mut self,
        changes: impl IntoIterator<Item = Change>,
    ) -> Result<ControlFlow<()>> {
        let Selection { filter, limit, is_json, shows_diff, .. } = self.selection;
        for change in changes {
            if !filter.keeps(&change)? {
                continue;
            }
            let is_full = self.rows.len() + self.changes.len() == *limit;
            match self.rows.last_mut().filter(|row| row.is_record_of(&change)) {
                Some(row) => row.add(change),
                None if is_full => {
                    self.cut_at = Some(change.index);
                    return Ok(ControlFlow::Break(()));
                }
                None if *is_json => self.changes.push(change),
                None => self.rows.push(Row::new(change, *shows_diff)),
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn print(mut self, console: &mut Console<'_>) {
        self.gaps.retain(|gap| self.cut_at.is_none_or(|index| gap.to > index));
        self.gaps.sort_by_key(|gap| std::cmp::Reverse(gap.to));
        self.gaps.dedup();
        if self.selection.is_json {
            output::print_json(console, &self.changes);
            for gap in &self.gaps {
                let range = explain::indexes(*gap);
                console.eprintln(format_args!("Warning: history has a gap at {range}."));
            }
            for (_, restore) in &self.restores {
                console.eprintln(restore.warning());
            }
        } else if self.rows.is_empty() && self.gaps.is_empty() && self.restores.is_empty() {
            console.eprintln("No changes found.");
        } else {
            row::print(&self.rows, &self.gaps, &self.restores, console);
        }
        if self.cut_at.is_some() {
            console.eprintln(
                "There are older changes: raise -limit, or select with -kind or -prefix.",
            );
        }
    }
}

pub(crate) fn run(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if let Some(store) = ListFlags::read(parsed).store {
        list_store(&store, parsed, console)?;
        return Ok(OK);
    }
    if parsed.has_any(source::IDENTITY) || parsed.has_any(point::TIMELINE) {
        return Err(Failure::new("-identity and -timeline require -store"));
    }
    if parsed.has_any(storage::FILES) || parsed.has_any(storage::STORAGE_FLAGS) {
        return Err(Failure::new("Storage flags and configuration files require -store"));
    }
    http::flags_only(parsed, console, async |client, parsed, console| {
        let (mut selection, options) = (Selection::read(parsed)?, http::query_options(parsed));
        selection.filter.complete_accessor(client, &options).await;
        let mut listing = Listing::new(&selection);
        read_servers(client, &options, &mut listing).await?;
        let is_empty = listing.rows.is_empty() && listing.changes.is_empty();
        listing.print(console);
        // A token without `operator` read can't learn it.
        if is_empty
            && !selection.is_json
            && let Ok(status) = client.history_status(&options).await
            && status.first.index > 0
        {
            let first = settings::record(status.first);
            console.eprintln(format_args!("History begins at index {first}."));
        }
        Ok(())
    })
}

fn list_store(store: &str, parsed: &Parsed, console: &mut Console<'_>) -> Result<()> {
    http::refuse_arguments(parsed)?;
    let selection = Selection::read(parsed)?;
    let mut listing = Listing::new(&selection);
    stored::read(store, &selection, &mut listing, parsed, console)?;
    listing.print(console);
    Ok(())
}

/// Passes the changes in the servers' journal to the listing.
async fn read_servers(
    client: &Client,
    options: &QueryOptions,
    listing: &mut Listing<'_>,
) -> Result<()> {
    let Selection { filter, since, limit, is_json, shows_diff } = listing.selection;
    let mut request = HistoryChanges {
        filter: filter.conditions.clone(),
        after: since.map(Position::Point),
        before: None,
        is_descending: true,
        // The rows of other kinds show a field of the image.
        omits_values: !is_json && !shows_diff && filter.conditions.kinds == [Kind::Kv],
        limit: u32::try_from(limit.saturating_add(1)).unwrap_or(u32::MAX),
    };
    let can_count = !is_json && !shows_diff;
    loop {
        request.limit = request.limit.min(HistoryChanges::LIMIT_MAX);
        let page =
            explain::outcome(client.history_changes(&request, options).await, filter::NEEDS)?;
        let large = large_record_of_keys(&page.changes)
            .filter(|_| can_count && request.limit == HistoryChanges::LIMIT_MAX);
        listing.gaps.extend(page.gaps);
        if listing.extend_page(page.changes, page.restores)?.is_break() || !page.more {
            return Ok(());
        }
        request.before = Some(Position::Cursor(page.cursor));
        request.limit = request.limit.saturating_mul(10);
        let Some(index) = large else { continue };
        // A row needs only the number of the other keys.
        let prefix = filter.conditions.prefix.to_str_lossy();
        let count = client.history_key_count(index, &prefix, options).await;
        let count = explain::outcome(count, filter::NEEDS)?;
        if let Some(row) = listing.rows.last_mut().filter(|row| row.index() == index) {
            row.complete_keys(&count);
        }
        request.before = Some(Position::Point(Point::Index(index)));
    }
}

/// Returns the index of the record that fills a page alone, if it ends with a key. Keys come last in descending order.
fn large_record_of_keys(changes: &[Change]) -> Option<u64> {
    let [first, .., last] = changes else { return None };
    (first.index == last.index && last.kind == Kind::Kv.name()).then_some(last.index)
}
