//! `consul snapshot verify -all`: opens every object of a store, and names the points that are lost.

use anyhow::{Result, bail};
use backup::Depth;
use backup::history::{PointRange, StoreCheck, verify_all};
use backup::location::store_arguments;
use backup::stores::StoreSettings;
use serde_json::{Value as Json, json};
use snapshots::seal::Identities;
use wording::{labeled, printable};

use crate::backups::access::Access;
use crate::backups::{point, stores};
use crate::console::Console;
use crate::flags::{Flag, Parsed, flags};
use crate::http;
use crate::outcome::{FAILED, Failure, OK, Status};
use crate::output::progress::ProgressMeter;
use crate::output::{human_size, pretty_json, wants_json};

flags! {
    /// Flag of `snapshot verify` for a whole store.
    struct AllFlag {
        /// Open every snapshot and all changes in the store, and name the damaged objects and the points that are lost.
        all: bool,
    }
}

pub(super) const ALL: &[Flag] = AllFlag::TABLE;

pub(super) fn is_wanted(parsed: &Parsed) -> bool {
    AllFlag::read(parsed).all
}

pub(super) fn verify(parsed: &Parsed, console: &mut Console<'_>) -> Result<Status, Failure> {
    if parsed.has_any(point::AT) || parsed.has_any(point::TIMELINE) {
        return Err(Failure::usage("-all excludes -at and -timeline"));
    }
    let argument = stores::argument(parsed).map_err(Failure::usage)?;
    let as_json = wants_json(parsed)?;
    let access = Access::read(parsed);
    let identities = access.identities.load(console)?;
    let all = match argument {
        Some(_) => stores::list(Depth::Recent, argument, &access, console)?
            .into_iter()
            .map(|it| it.settings)
            .collect(),
        // Unlike a restore, it passes over no store that fails.
        None => access.default_stores(console)?,
    };
    let (mut is_sound, mut values) = (true, Vec::new());
    for settings in all {
        let (check, store) =
            (check(&settings, identities.as_ref(), console)?, store_arguments(&settings));
        is_sound &= check.is_sound();
        if let Some(warning) = &check.missing_changes {
            console.eprintln(format_args!("Warning: {warning}"));
        }
        if as_json {
            values.push(as_value(&store, &check));
        } else {
            print(&store, &check, console);
        }
    }
    if as_json {
        console.println(pretty_json(&values, b"   "));
    }
    Ok(if is_sound { OK } else { FAILED })
}

fn check(
    settings: &StoreSettings,
    identities: Option<&Identities>,
    console: &Console<'_>,
) -> Result<StoreCheck> {
    const PHASE: &str = "Verifying";
    let (store, progress) =
        (stores::open(settings, console)?, ProgressMeter::in_percent(PHASE, console));
    http::block_on(async {
        let snapshots = store.list().await.map_err(|why| labeled!("{why}"))?;
        if snapshots.is_empty() {
            bail!(labeled!("the store has no snapshots"));
        }
        if identities.is_none() && snapshots.iter().any(|it| it.name.encrypted) {
            bail!(labeled!("the store is encrypted; specify the key with -identity FILE"));
        }
        let check = verify_all(&store, identities, |percent| progress.reach(PHASE, percent)).await;
        check.map_err(|why| labeled!("{why}"))
    })
}

fn print(store: &str, check: &StoreCheck, console: &mut Console<'_>) {
    let StoreCheck { snapshots, changes, bytes, flaws, lost, purged, unreadable, missing_changes } =
        check;
    for range in purged {
        console.println(format_args!("A purge has taken {range}."));
    }
    let contents = format!(
        "{snapshots} snapshot(s) and {changes} object(s) of changes, {}",
        human_size(*bytes)
    );
    if check.is_sound() {
        let claim =
            if missing_changes.is_none() { " Every kept point can be restored." } else { "" };
        return console.println(format_args!("Verified {store}: {contents}.{claim}"));
    }
    console.println(format_args!("FAILED: {store} has {contents}."));
    if let Some(why) = unreadable {
        console.println(format_args!("  - {}", printable(why)));
    }
    for (object, flaw) in flaws {
        console.println(format_args!("  - {object}: {}", printable(&flaw.to_string())));
    }
    for range in lost {
        console.println(format_args!("  - {range} can't be restored"));
    }
    console.println("Give every key that the store has used, and copy damaged or missing objects from another store.");
    if !lost.is_empty() {
        console.println(format_args!(
            "To give up what no store has, run: consul snapshot release {store}"
        ));
    }
}

fn as_value(store: &str, check: &StoreCheck) -> Json {
    let flaws = check
        .flaws
        .iter()
        .map(|(object, flaw)| json!({"Name": object.to_string(), "Failure": flaw.to_string()}));
    let range = |range: &PointRange| json!({"Timeline": range.timeline.to_string(), "From": range.from, "To": range.to});
    json!({
        "Store": store,
        "Snapshots": check.snapshots,
        "Changes": check.changes,
        "Size": check.bytes,
        "Unreadable": check.unreadable,
        "Failed": Vec::from_iter(flaws),
        "Lost": Vec::from_iter(check.lost.iter().map(range)),
        "Purged": Vec::from_iter(check.purged.iter().map(range)),
    })
}
