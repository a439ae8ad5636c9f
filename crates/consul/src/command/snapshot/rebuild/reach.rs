//! Lists the stores in reach of a rebuild: its source, and for a successor all others of the lost cluster.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Result, anyhow};
use backup::{Depth, location};
use daemon::run::{OtherStore, other_stores};
use model::backup::Settings;

use crate::command::http;
use crate::command::snapshot::stores::{self, Listing};
use crate::console::Console;
use crate::flags::Parsed;

/// How long another store has for its first listing. It may have been lost with the cluster.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(20);

/// The stores that were listed. Those of the command line come first.
pub(super) struct Reach<'a> {
    depth: Depth,
    /// The source, and the settings of the server that takes the lost cluster's place.
    successor: Option<(&'a str, &'a config::Settings)>,
    pub(super) listings: Vec<Listing>,
    /// The other stores that were read, or named as unread.
    known: BTreeSet<String>,
}

impl<'a> Reach<'a> {
    pub(super) fn new(
        mut listings: Vec<Listing>,
        depth: Depth,
        successor: Option<(&'a str, &'a config::Settings)>,
        console: &Console<'_>,
    ) -> Result<Self> {
        listings.iter_mut().try_for_each(|it| it.list_ends(console))?;
        Ok(Self { depth, successor, listings, known: BTreeSet::new() })
    }

    /// Adds the stores of the configuration and of the `lost` cluster. Returns a sentence for each that can't be read.
    pub(super) fn extend(
        &mut self,
        lost: &Settings,
        parsed: &Parsed,
        console: &mut Console<'_>,
    ) -> Result<Vec<String>> {
        let Some((source, settings)) = self.successor else { return Ok(Vec::new()) };
        let mut others = other_stores(settings, source, lost);
        others.retain(|it| !self.known.contains(&it.url));
        let answers = others.iter().map(|it| wait_for_answer(it, console));
        let answers = http::block_on(async { Ok(futures::future::join_all(answers).await) })?;
        let mut doubts = Vec::new();
        for (OtherStore { url, was_used, .. }, answer) in others.into_iter().zip(answers) {
            let added = answer.and_then(|has_backup| {
                if has_backup { self.add(&url, parsed, console) } else { Ok(false) }
            });
            let why = match added {
                Ok(true) => None,
                // The configuration names a new store.
                Ok(false) if !was_used => continue,
                Ok(false) => Some("it is missing or empty; is its volume mounted?".to_owned()),
                Err(error) => Some(first_line(&error)),
            };
            doubts.extend(why.map(|why| match was_used {
                true => {
                    format!(
                        "the lost cluster also saved to {url}, which may have later writes: {why}"
                    )
                }
                false => format!("the store {url} may have later writes: {why}"),
            }));
            self.known.insert(url);
        }
        Ok(doubts)
    }

    /// Lists a store, and returns whether it has a continuous backup.
    fn add(&mut self, url: &str, parsed: &Parsed, console: &mut Console<'_>) -> Result<bool> {
        let Some(mut listing) = stores::list(self.depth, Some(url), parsed, console)?.pop() else {
            return Ok(false);
        };
        listing.list_ends(console)?;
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
    let listed = tokio::time::timeout(ANSWER_TIMEOUT, store.list()).await;
    let listed = listed.map_err(|_| anyhow!("it has not responded within {ANSWER_TIMEOUT:?}"))?;
    Ok(!listed?.is_empty())
}

fn first_line(error: &anyhow::Error) -> String {
    let text = error.to_string();
    text.lines().next().unwrap_or_default().trim_start_matches("Error: ").to_owned()
}
