//! The value of `history undo -author`: an accessor, or its first characters as lists print them.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use client::history::{HistoryChanges, Point, Position};
use client::{Client, QueryOptions};
use model::Uuid;

use crate::history::explain;

/// The number of characters that lists print. Fewer could name an unintended token.
const PREFIX_MIN: usize = 8;

const NEEDS: &str = "a shortened -author needs a token with acl = \"read\"";

/// Checks the form of the value, before any request.
pub(super) fn check(text: &str) -> Result<()> {
    if text.len() < PREFIX_MIN || !text.chars().all(|c| c.is_ascii_hexdigit() || c == '-') {
        bail!(
            "Invalid -author {text:?}: expected the accessor ID of a token, or at least its first {PREFIX_MIN} characters"
        );
    }
    Ok(())
}

/// Returns the accessor. A shortened one is searched among the authors after `since`, whose tokens may be deleted.
pub(super) async fn resolve(
    client: &Client,
    options: &QueryOptions,
    text: &str,
    since: Point,
) -> Result<Uuid> {
    if let Ok(accessor) = Uuid::try_parse(text) {
        return Ok(accessor);
    }
    let (prefix, mut found) = (text.to_lowercase(), BTreeSet::new());
    let mut request = HistoryChanges {
        after: Some(Position::Point(since)),
        omits_values: true,
        limit: HistoryChanges::LIMIT_MAX,
        ..HistoryChanges::default()
    };
    loop {
        let page = explain::outcome(client.history_changes(&request, options).await, NEEDS)?;
        for change in page.changes {
            let author =
                change.author.with_context(|| format!("Error! Permission denied: {NEEDS}"))?;
            found.extend(Some(author.accessor).filter(|it| it.starts_with(&prefix)));
        }
        if !page.more {
            break;
        }
        request.after = Some(Position::Cursor(page.cursor));
    }
    match &Vec::from_iter(found)[..] {
        [only] => Ok(only.parse()?),
        [] => bail!("Error! History has no change by a token {prefix} after that point."),
        several => {
            bail!("Error! -author={prefix} is ambiguous; it may mean {}.", several.join(" or "))
        }
    }
}
