//! `consul snapshot release`: lets rotation remove the snapshots that it holds.

use anyhow::{Context as _, Result, anyhow, ensure};
use backup::{Branch, Hold, find_holds};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::agent::{FILES, STORAGE_FLAGS};
use super::stores::{self, Listing};
use crate::command::outcome::{Failure, OK, Status};
use crate::command::{http, output};
use crate::console::Console;
use crate::flags::{Parsed, Syntax, flags};

flags! {
    /// Flag for a store that several clusters have written to.
    struct OwnerFlag {
        /// Make this generation the store's owner, and release no held snapshot. The latest point is then its own, and the
        /// backups of other clusters expire after the retention.
        owner: Option<String> as "generation",
        /// With -owner, the timeline that stays, if a copy of a server has written with the same generation.
        timeline: Option<String> as "id",
    }
}

pub(in crate::command) const RELEASE: Syntax = Syntax {
    name: "snapshot release",
    arguments: "[STORE]",
    summary: "Let rotation remove the snapshots that it holds",
    about: "Release the snapshots that the snapshot agent holds because they are from another cluster, or from before the \
            cluster lost most of its state. After its next snapshot, the agent removes those that its retention rules \
            don't keep. Restore or copy what you need first.\n\n\
            STORE is given as for 'consul snapshot list', which shows what is held.",
    example: "consul snapshot release /var/backups/consul\n\
              consul snapshot release -config-dir=/etc/consul-snapshot.d",
    flags: &[OwnerFlag::TABLE, FILES, STORAGE_FLAGS, output::FORMAT],
};

pub(in crate::command) fn release(
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Status, Failure> {
    let store = stores::argument(parsed).map_err(Failure::usage)?;
    let parse = |text: String| {
        text.parse::<Branch>()
            .map_err(|why| anyhow!("Invalid generation {text:?} in -owner: {why}"))
    };
    let owner = OwnerFlag::read(parsed).owner.map(parse).transpose().map_err(Failure::usage)?;
    if owner.is_none() && OwnerFlag::read(parsed).timeline.is_some() {
        return Err(Failure::usage("-timeline requires -owner"));
    }
    let listings = stores::list(store, parsed, console)?;
    if let Some(owner) = owner {
        listings.iter().try_for_each(|it| choose_owner(it, owner, parsed, console))?;
        output::conclude(parsed, console, &json!({"Owner": owner.to_string()}));
        return Ok(OK);
    }
    let mut released = Vec::new();
    for listing in &listings {
        released.extend(release_in(listing, parsed, console)?);
    }
    if released.is_empty() {
        output::say(parsed, console, "No snapshots are held");
    }
    output::conclude(parsed, console, &json!({"Released": released}));
    Ok(OK)
}

fn choose_owner(
    listing: &Listing,
    owner: Branch,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    let store = stores::open(&listing.settings, console)?;
    let find = |prefix: String| {
        let timelines = listing.timelines(console)?;
        let found = timelines.find(&prefix).map_err(|why| anyhow!("Error: {why}"))?;
        ensure!(found.branch == Some(owner), "Error: that timeline is not of generation {owner}");
        Ok(found.id)
    };
    let timeline = OwnerFlag::read(parsed).timeline.map(find).transpose()?;
    let chosen = listing.survey.choose_owner(&*store, (owner, timeline), rand::random());
    http::block_on(async { chosen.await.map_err(|why| anyhow!("Error: {why}")) })?;
    let place = store.describe();
    output::say(parsed, console, format_args!("Generation {owner} now owns {place}"));
    Ok(())
}

/// Records the release in the note of each held snapshot, and returns them as JSON.
fn release_in(listing: &Listing, parsed: &Parsed, console: &mut Console<'_>) -> Result<Vec<Value>> {
    let holds = find_holds(&listing.survey.snapshots);
    let store = stores::open(&listing.settings, console)?;
    http::block_on(async {
        let mut released = Vec::new();
        for snapshot in &listing.survey.snapshots {
            let name = snapshot.stored.name;
            let Some(reason) = holds.get(&name) else { continue };
            let note = snapshot.note_with(Hold::Released, Timestamp::now());
            let note = note.with_context(|| format!("Error: the note of {name} can't be read"))?;
            let written = store.write_note(name, note.encode().into()).await;
            written.map_err(|why| anyhow!("Error releasing {name}: {why}"))?;
            output::say(parsed, console, format_args!("Released {name}, which is {reason}"));
            released.push(json!({"Store": store.describe().name(), "Name": name.to_string(), "Reason": reason.to_string()}));
        }
        Ok(released)
    })
}
