//! Refuses a partial restore whose prefix matches a folder and its neighbours, in the cluster or in the snapshot.

use std::io::Read;

use anyhow::{Result, anyhow};
use client::{Client, QueryOptions};
use model::RestorePart;

use crate::http;
use crate::keys::neighbours::Matches;
use crate::keys::strip_slash;

/// A prefix without a final slash, below which a restore writes.
pub(super) struct Target {
    /// The prefix of the keys in the snapshot.
    source: String,
    /// The prefix that they get in the cluster.
    prefix: String,
    matches: Matches,
}

/// Returns the prefixes of a part that may match more than a folder.
pub(super) fn without_slash(part: &RestorePart) -> Vec<Target> {
    let mut targets = Vec::new();
    for source in part.prefixes() {
        let prefix = part.into_prefix().unwrap_or(source).to_string();
        if let Some(matches) = Matches::of(&prefix) {
            targets.push(Target { source: source.to_string(), prefix, matches });
        }
    }
    targets
}

/// Fails if the restore of this snapshot would write or delete the neighbours of a folder.
pub(super) fn refuse_neighbours(
    mut targets: Vec<Target>,
    snapshot: impl Read,
    client: &Client,
    datacenter: &str,
) -> Result<()> {
    let note = |key: &[u8]| {
        let key = String::from_utf8_lossy(key);
        for Target { source, prefix, matches } in &mut targets {
            if let Some(rest) = strip_slash(&key).strip_prefix(strip_slash(source)) {
                matches.add(&format!("{prefix}{rest}"));
            }
        }
    };
    snapshots::for_each_key(snapshot, note)
        .map_err(|why| anyhow!("Error reading snapshot file: {why}"))?;
    let options = QueryOptions { datacenter: datacenter.to_owned(), ..QueryOptions::default() };
    for Target { matches, .. } in &mut targets {
        http::block_on(matches.add_present(client, &options))?;
        matches.refuse_neighbours()?;
    }
    Ok(())
}
