//! The values of `-author` and `-accessor`: an accessor, or its first characters as lists print them.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result, bail};
use client::history::{ChangeFilter, HistoryChanges, Kind, Point, Position};
use client::{AclKind, Client, QueryOptions};
use model::Uuid;

use crate::history::explain;

/// The number of characters that lists print. Fewer could name an unintended token.
const PREFIX_MIN: usize = 8;

/// The fewest characters that an accessor is unlikely to share with that of a token of which no trace is left.
const DISTINCTIVE_MIN: usize = 6;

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

/// Returns the accessor if exactly one present or deleted token has this prefix, which is in lower case.
///
/// The servers' index of authors takes only whole accessors. Without one, the caller has to look at the author of each change.
/// That also finds a token that a restore has removed, and reports what has made these requests fail.
pub(super) async fn only_token(
    client: &Client,
    options: &QueryOptions,
    prefix: &str,
) -> Option<Uuid> {
    if prefix.len() < DISTINCTIVE_MIN {
        return None;
    }
    // The text may be a secret that was given by mistake, and URLs end up in logs.
    let start = prefix.get(..PREFIX_MIN).unwrap_or(prefix);
    // In this order, the two lists miss no token that is deleted in between.
    let present = client.acl_tokens_by_prefix(start, options).await.ok()?.value;
    let request = HistoryChanges {
        filter: ChangeFilter {
            kinds: vec![Kind::Token],
            prefix: start.into(),
            ..ChangeFilter::default()
        },
        omits_values: true,
        limit: HistoryChanges::LIMIT_MAX,
        ..HistoryChanges::default()
    };
    let recorded = client.history_changes(&request, options).await.ok()?.ok()?;

    let mut accessors = BTreeSet::<&str>::new();
    for token in &present {
        accessors.insert(token.get(AclKind::Token.id_field())?.as_str()?);
    }
    accessors.extend(recorded.changes.iter().map(|change| change.name.as_str()));
    accessors.retain(|accessor| accessor.starts_with(prefix));
    if recorded.more || accessors.len() > 1 {
        return None;
    }
    Uuid::try_parse(accessors.first()?).ok()
}

/// Returns the accessor. A shortened one that several tokens have, or none, is searched among the authors after `since`.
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
    if let Some(accessor) = only_token(client, options, &prefix).await {
        return Ok(accessor);
    }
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
