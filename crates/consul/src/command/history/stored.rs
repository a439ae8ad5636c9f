//! `consul history list -store`: the changes in a continuous backup, without servers.

use std::ops::ControlFlow;

use anyhow::{Context as _, Result};
use backup::history::{self, Entry, Query};

use super::list::{Listing, Selection};
use super::row::Restore;
use crate::backups::access::Access;
use crate::backups::point;
use crate::console::Console;
use crate::flags::Parsed;

/// Passes the changes in a store to the listing.
pub(super) fn read(
    store: &str,
    selection: &Selection,
    listing: &mut Listing<'_>,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let (filter, since) = (selection.filter.conditions.clone(), selection.since);
    let query = Query { filter, since: since.map(point::resolve) };
    let mut flow: Result<_> = Ok(ControlFlow::Continue(()));
    let each = |entry| {
        let change = match entry {
            Entry::Change(change) => change,
            Entry::Restore(by) => {
                listing.add_restore(Restore::Stored(by));
                return ControlFlow::Continue(());
            }
        };
        // As JSON, the change is what a server would have sent.
        let change = serde_json::from_slice(&api::render_change(&change));
        let change = change.context("Error showing a change");
        flow = change.and_then(|change| listing.extend([change]));
        *flow.as_ref().unwrap_or(&ControlFlow::Break(()))
    };
    let (timeline, access) = (point::timeline(parsed), Access::read(parsed));
    point::read_whole(store, timeline.as_deref(), &access, console, async |source, report| {
        history::list(source, &query, report, each).await
    })?;
    flow.map(drop)
}
