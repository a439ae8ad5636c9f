//! `consul snapshot release`: lets rotation remove the snapshots that it holds and gives up what is lost, or ends a conflict.

use std::collections::BTreeSet;

use anyhow::{Result, anyhow, bail, ensure};
use backup::history::{MissingFinder, ShownTimeline, StoredTimeline, Timelines, heads};
use backup::{Branch, Conflict, Depth, Hold, find_holds};
use jiff::Timestamp;
use serde_json::{Value, json};
use wording::labeled;

use crate::backups::access::Access;
use crate::backups::storage::{FILES, STORAGE_FLAGS, has_storage_settings};
use crate::backups::stores::{self, Listing};
use crate::console::Console;
use crate::flags::{Argument, Parsed, Syntax, flags};
use crate::outcome::{Failure, OK, Status};
use crate::{http, output};

flags! {
    /// Flags that end a conflict.
    struct OwnerFlag {
        /// Like -timeline, for the last timeline of this generation.
        owner: Option<String> as "generation",
        /// Make this timeline the latest in each STORE, and release no held snapshot. The writes of other timelines are given
        /// up, and expire after the retention.
        timeline: Option<String> as "id",
    }
}

/// The cluster learns of a release only from the store, in its next audit.
const STATUS_DELAY: &str = "The status shows this within a minute";

pub(crate) const RELEASE: Syntax = Syntax {
    name: "snapshot release",
    arguments: &[Argument::name("[STORE...]")],
    summary: "Let rotation remove the snapshots that it holds",
    about: "Release the snapshots that the snapshot agent holds because they are from another cluster, or from before the \
            cluster lost most of its state. After its next snapshot, the agent removes those that its retention rules \
            don't keep. Restore or copy what you need first.\n\n\
            If snapshots or changes are missing from the store, record that you accept their loss. The status then passes again.\n\n\
            STORE is given as for 'consul snapshot list', which shows what is held. It is required, unless \
            flags or files name the store, or you give -timeline or -owner.",
    example: "consul snapshot release /var/backups/consul\n\
              consul snapshot release -timeline=0b9e52c4 /var/backups/consul s3://backups/dc1\n\
              consul snapshot release -config-dir=/etc/consul-snapshot.d",
    flags: &[OwnerFlag::TABLE, http::AGENT, http::DATACENTER, FILES, STORAGE_FLAGS, output::FORMAT],
};

pub(crate) fn release(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    let names = match &parsed.arguments[..] {
        // A release lets snapshots go, so the command line must say where. A choice concerns all of the cluster's stores.
        [] if !has_storage_settings(parsed) && !parsed.has_any(OwnerFlag::TABLE) => {
            return Err(Failure::usage(
                "Missing STORE argument. A release lets snapshots go, so name their store, which 'consul snapshot list' shows",
            ));
        }
        [] | [_] => vec![stores::argument(parsed).map_err(Failure::usage)?],
        several => several.iter().map(|it| Some(it.as_str())).collect(),
    };
    let parse = |text: String| {
        text.parse::<Branch>()
            .map_err(|why| anyhow!("Invalid generation {text:?} in -owner: {why}"))
    };
    let owner = OwnerFlag::read(parsed).owner.map(parse).transpose().map_err(Failure::usage)?;
    let (access, mut listings) = (Access::read(parsed), Vec::new());
    for store in names {
        listings.extend(stores::list(Depth::All, store, &access, console)?);
    }
    if parsed.has_any(OwnerFlag::TABLE) {
        choose(listings, owner, parsed, console)?;
        return Ok(OK);
    }
    let mut released = Vec::new();
    let mut given_up = Vec::new();
    for listing in &listings {
        released.extend(release_in(listing, parsed, console)?);
        given_up.extend(give_up_missing(listing, parsed, console)?);
    }
    if !given_up.is_empty() {
        output::say(parsed, console, STATUS_DELAY);
    } else if released.is_empty() {
        output::say(parsed, console, "No snapshots are held");
    }
    let mut result = json!({"Released": released});
    if !given_up.is_empty() {
        result["GivenUp"] = given_up.into();
    }
    output::conclude(parsed, console, &result);
    Ok(OK)
}

/// Records an operator's choice in each store.
fn choose(
    mut listings: Vec<Listing>,
    owner: Option<Branch>,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<()> {
    listings.iter_mut().try_for_each(|it| it.list_ends(console))?;
    let chosen = find(&stores::contents(&listings), owner, OwnerFlag::read(parsed).timeline)?;
    let (timeline, owner) = (chosen.map(|it| it.id), chosen.and_then(|it| it.branch).or(owner));
    // An empty directory may be a share that isn't mounted.
    for listing in listings.into_iter().filter(|it| !it.metadata.snapshots.is_empty()) {
        let store = stores::open(&listing.settings, console)?;
        let written = listing.metadata.choose(&store, timeline, rand::random());
        http::block_on(async { written.await.map_err(|why| labeled!("{why}")) })?;
        let place = store.describe();
        let text = match timeline.map(ShownTimeline) {
            Some(id) => format!("Timeline {id} now owns {place}, and latest is its end"),
            None => format!("{place} has no history, so latest is its newest snapshot"),
        };
        output::say(parsed, console, text);
    }
    output::say(parsed, console, STATUS_DELAY);
    let json =
        json!({"Owner": owner.map(String::from), "Timeline": timeline.map(|it| it.to_string())});
    output::conclude(parsed, console, &json);
    Ok(())
}

/// Returns the timeline that the flags select; `None` in stores without any.
fn find<'a>(
    stores: &[&'a Timelines],
    owner: Option<Branch>,
    prefix: Option<String>,
) -> Result<Option<&'a StoredTimeline>> {
    if let Some(prefix) = prefix {
        let found = stores.iter().map(|it| it.find(&prefix)).reduce(Result::or).transpose();
        let found = found.map_err(|why| labeled!("{why}"))?;
        if let Some(owner) = owner {
            let is_owned = found.is_some_and(|it| it.branch == Some(owner));
            ensure!(is_owned, labeled!("that timeline is not of generation {owner}"));
        }
        return Ok(found);
    }
    let all = || stores.iter().flat_map(|it| &it.all);
    let last = stores.iter().filter_map(|it| it.all.iter().rfind(|it| it.branch == owner));
    let found = last.max_by_key(|it| it.last_index());
    if let Err(Conflict::Heads(mut own)) = heads(stores) {
        own.retain(|it| it.branch == owner);
        if own.len() > 1 {
            bail!(labeled!("{}", Conflict::Heads(own)));
        }
    }
    let known = BTreeSet::from_iter(all().filter_map(|it| it.branch.map(String::from)));
    ensure!(
        found.is_some() || known.is_empty(),
        labeled!(
            "that generation has no timeline in the store, which has: {}",
            Vec::from_iter(known).join(", ")
        )
    );
    Ok(found)
}

/// Records the release in the note of each held snapshot, and returns them as JSON.
fn release_in(listing: &Listing, parsed: &Parsed, console: &mut Console<'_>) -> Result<Vec<Value>> {
    let holds = find_holds(&listing.metadata.snapshots);
    let store = stores::open(&listing.settings, console)?;
    http::block_on(async {
        let mut released = Vec::new();
        for snapshot in &listing.metadata.snapshots {
            let name = snapshot.stored.name;
            let Some(reason) = holds.get(&name) else { continue };
            let note = snapshot.note_with(Hold::Released, Timestamp::now());
            let note = note.ok_or_else(|| labeled!("the note of {name} can't be read"))?;
            let written = store.write_note(name, note.encode().into()).await;
            written.map_err(|why| anyhow!("Error releasing {name}: {why}"))?;
            output::say(parsed, console, format_args!("Released {name}, which is {reason}"));
            released.push(json!({"Store": store.describe().name(), "Name": name.to_string(), "Reason": reason.to_string()}));
        }
        Ok(released)
    })
}

/// Records that what a store has lost is given up, and returns that as JSON.
fn give_up_missing(
    listing: &Listing,
    parsed: &Parsed,
    console: &mut Console<'_>,
) -> Result<Vec<Value>> {
    let store = stores::open(&listing.settings, console)?;
    let missing = http::block_on(async {
        let missing = MissingFinder::default().find(&store).await;
        let missing = missing.map_err(|why| labeled!("{why}"))?;
        missing.release(&store).await.map_err(|why| labeled!("{why}"))?;
        Ok(missing)
    })?;
    let place = store.describe();
    let mut given_up = Vec::new();
    for range in missing.points {
        output::say(parsed, console, format_args!("Gave up {range}, which {place} has lost"));
        let timeline = range.timeline.to_string();
        given_up.push(json!({"Store": place.name(), "Timeline": timeline, "From": range.from, "To": range.to}));
    }
    for name in missing.snapshots {
        output::say(parsed, console, format_args!("Gave up {name}, which {place} has lost"));
        given_up.push(json!({"Store": place.name(), "Name": name.to_string()}));
    }
    Ok(given_up)
}
