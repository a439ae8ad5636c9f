//! `consul snapshot list -timelines`: what the continuous backup in a store can restore.

use anyhow::Result;
use backup::Conflict;
use backup::history::{Head, ShownTime, StoredTimeline, Timelines};
use backup::location::{store_arguments, store_label};
use model::backup::Choice;
use model::history::RecordId;
use serde_json::{Value as Json, json};
use wording::printable;

use crate::backups::access::Access;
use crate::backups::stores::{self, Listing};
use crate::backups::timelines::{LastTimes, ends, origin, text};
use crate::console::Console;
use crate::http;
use crate::output::pretty_json;

pub(super) fn list(
    store: Option<&str>,
    access: &Access,
    as_json: bool,
    console: &mut Console<'_>,
) -> Result<String> {
    let identities = access.identities.load(console)?;
    let stores = stores::list_timelines(store, access, console)?;
    let (mut texts, mut values) = (Vec::new(), Vec::new());
    for listing @ Listing { settings, timelines, .. } in &stores {
        listing.check_latest()?;
        let mut failure = timelines.check_notes_after(None).err();
        let opened = stores::open(settings, console)?;
        let read = http::block_on(async {
            let mut read = LastTimes::new();
            for timeline in &timelines.all {
                match timeline.read_last_record(&opened, identities.as_ref()).await {
                    Ok(last) => read.extend(last.map(|last| (timeline.id, last))),
                    Err(error) => failure = Some(error),
                }
            }
            Ok(read)
        })?;
        if let Some(why) = failure {
            let why = printable(&why.to_string());
            console
                .eprintln(format_args!("Warning: the store may have more than this shows: {why}"));
        }
        let store = store_label(settings);
        let title = if stores.len() > 1 { format!("{store}:\n") } else { String::new() };
        let conflict = conflict_text(timelines, &store_arguments(settings));
        texts.push(format!("{title}{}{conflict}", text(timelines, &read)));
        values.extend(timelines.all.iter().rev().map(|timeline| to_json(timeline, &read, &store)));
    }
    Ok(if as_json { pretty_json(&values, b"   ") } else { texts.join("\n\n") })
}

/// Returns the heads of a conflict, each with the command that chooses it.
pub(super) fn conflict_text(timelines: &Timelines, store: &str) -> String {
    let Some(Conflict::Heads(heads)) = &timelines.conflict else { return String::new() };
    let text = Head::compare(heads, |id| Choice {
        text: format!("To give up the others for {id}, stop their clusters and run:"),
        command: format!("consul snapshot release -timeline={id} {store}"),
    });
    format!("\n\nConflict: {text}")
}

fn to_json(timeline: &StoredTimeline, read: &LastTimes, store: &str) -> Json {
    let [(first, _), (last, _)] = ends(timeline, read);
    let time = |point: RecordId| ShownTime(point.time_ms).to_string();
    let range = |from, to| json!({"From": from, "To": to});
    let gaps = timeline.gaps().into_iter().map(|gap| range(gap.from, gap.to));
    let restorable = timeline.unpurged().into_iter().map(|it| range(it.first.index, it.last));
    json!({
        "Timeline": timeline.id.to_string(),
        "Origin": origin(timeline),
        "Generation": timeline.branch.map(String::from),
        "FirstIndex": first.index,
        "FirstTime": time(first),
        "LastIndex": last.index,
        "LastTime": time(last),
        "Gaps": gaps.collect::<Vec<_>>(),
        "Restorable": restorable.collect::<Vec<_>>(),
        "ExcludePrefixes": timeline.exclude_prefixes,
        "Store": store,
    })
}
