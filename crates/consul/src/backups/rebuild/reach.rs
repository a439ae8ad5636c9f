//! Lists the stores in reach of a rebuild: its source, and for a successor all others of the lost cluster.

use std::time::Duration;

use anyhow::{Result, anyhow, ensure};
use backup::location;
use model::backup::Settings;
use server_backup::{OtherStore, other_stores};

use super::Successor;
use super::execution::Execution;
use crate::backups::{point, stores};
use crate::console::Console;
use crate::http;

/// How long another store has for its first listing. It may have been lost with the cluster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

impl Execution<'_, '_> {
    /// Adds the stores of the configuration and of the `lost` cluster, and returns whether any can be read. Each other one
    /// raises a doubt.
    pub(super) fn discover(&mut self, lost: Option<Settings>) -> Result<bool> {
        let Some(Successor { source, settings, .. }) = self.successor else { return Ok(false) };
        let mut others = other_stores(settings, source, &lost.unwrap_or_default());
        others.retain(|it| !self.known.contains(&it.url));
        let answers = others.iter().map(|it| wait_for_answer(it, self.console));
        let answers = http::block_on(async { Ok(futures::future::join_all(answers).await) })?;
        let before = self.listings.len();
        for (OtherStore { url, was_used, .. }, answer) in others.into_iter().zip(answers) {
            let has_snapshots = matches!(answer, Ok(true));
            let why = match answer.and_then(|has_backup| Ok(has_backup && self.add(&url)?)) {
                Ok(true) => None,
                // The configuration names a new store.
                Ok(false) if !was_used => continue,
                Ok(false) if has_snapshots => {
                    Some("it has only snapshots without history".to_owned())
                }
                Ok(false) => Some("it is missing or empty; is its volume mounted?".to_owned()),
                Err(error) => Some(first_line(&error)),
            };
            if let Some(why) = why {
                self.doubt(&match was_used {
                    true => format!(
                        "the lost cluster also saved to {url}, which may have later writes: {why}"
                    ),
                    false => format!("the store {url} may have later writes: {why}"),
                });
            }
            self.known.insert(url);
        }
        Ok(self.listings.len() > before)
    }

    /// Lists a store, and returns whether it has a continuous backup.
    fn add(&mut self, url: &str) -> Result<bool> {
        let listed = stores::list(
            point::depth(&self.request.wish),
            Some(url),
            &self.request.access,
            self.console,
        );
        let Some(mut listing) = listed?.pop() else { return Ok(false) };
        listing.list_ends(self.console)?;
        let timelines = &listing.timelines;
        // A store that shows later writes counts, whatever it has failed to give.
        let is_behind =
            self.listings.iter().any(|it| it.timelines.highest_index >= timelines.highest_index);
        if let Some(unread) = timelines.unread.as_ref().filter(|_| is_behind) {
            return Err(anyhow!("{unread}"));
        }
        if timelines.all.is_empty() {
            return Ok(false);
        }
        if let Some(successor) = &mut self.successor {
            successor.watch(&listing.settings)?;
        }
        self.listings.push(listing);
        Ok(true)
    }
}

/// Returns whether a store has snapshots, unless it takes too long.
async fn wait_for_answer(other: &OtherStore, console: &Console<'_>) -> Result<bool> {
    if !other.is_allowed {
        return Err(anyhow!("this server may not read it; add it to backup.allow"));
    }
    let store = stores::open(&location::parse_store(&other.url, &console.env_lookup())?, console)?;
    let has_snapshots = async {
        if !store.list().await?.is_empty() {
            return Ok(true);
        }
        let has_changes = !store.list_changes_after(None, 1).await?.is_empty();
        ensure!(!has_changes, "it has changes, but no snapshot to apply them to");
        Ok(false)
    };
    let answer = tokio::time::timeout(ANSWER_TIMEOUT, has_snapshots).await;
    answer.map_err(|_| anyhow!("it has not responded within {ANSWER_TIMEOUT:?}"))?
}

fn first_line(error: &anyhow::Error) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().to_owned()
}
