//! `consul snapshot list -timelines`: what the continuous backup in a store can restore.

use std::collections::BTreeMap;

use anyhow::Result;
use backup::Conflict;
use backup::history::{Head, ShownPoint, ShownTime, ShownTimeline, StoredTimeline, Timelines};
use daemon::snapshot_agent::{store_arguments, store_label};
use model::backup::Choice;
use model::history::{Gap, Origin, RecordId};
use serde_json::{Value as Json, json};
use wording::printable;

use super::stores::Listing;
use super::{Access, stores};
use crate::command::http;
use crate::command::kv::pretty_json;
use crate::command::table::Table;
use crate::console::Console;

/// The number of gaps that the table names.
const GAPS_SHOWN: usize = 3;

/// The last records that were read from the objects of a store, by timeline.
pub(super) type LastTimes = BTreeMap<model::Uuid, RecordId>;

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

/// Formats the timelines, newest first.
pub(super) fn text(timelines: &Timelines, read: &LastTimes) -> String {
    if timelines.all.is_empty() {
        return "No timelines".to_owned();
    }
    let mut table = Table::new(["Timeline", "Origin", "From", "To", "Gaps"]);
    let mut remarks = String::new();
    let has_branches = timelines.all.iter().any(|it| it.branch != timelines.all[0].branch);
    for timeline in timelines.all.iter().rev() {
        let id = ShownTimeline(timeline.id).to_string();
        let [first, last] = ends(timeline, read).map(|(point, is_exact)| {
            let uploaded = || format!("{} (uploaded {})", point.index, ShownTime(point.time_ms));
            if is_exact { ShownPoint(point).to_string() } else { uploaded() }
        });
        let gaps =
            if timeline.is_partial { "not listed".to_owned() } else { gaps(&timeline.gaps()) };
        table.row([&id, origin(timeline), &first, &last, &gaps]);
        if let Some(branch) = timeline.branch.filter(|_| has_branches) {
            remarks += &format!("\nTimeline {id} is of generation {branch}.");
        }
        if !timeline.purged.is_empty() {
            let purged = self::gaps(&timeline.purged);
            remarks += &format!(
                "\nTimeline {id} can't be restored at {purged}, since a purge has removed versions."
            );
        }
        match timeline.restorable().last() {
            None => remarks += &format!("\nTimeline {id} has no verified snapshot to start from."),
            Some(range) if range.last < timeline.last_index() => {
                remarks +=
                    &format!("\nTimeline {id} can't be restored beyond index {}.", range.last);
            }
            Some(_) => {}
        }
    }
    format!("{table}{}{remarks}", if remarks.is_empty() { "" } else { "\n" })
}

fn origin(timeline: &StoredTimeline) -> &'static str {
    timeline.origin.map_or("unknown", Origin::name)
}

fn gaps(gaps: &[Gap]) -> String {
    let shown = gaps.iter().take(GAPS_SHOWN).map(|Gap { from, to }| format!("{from}-{to}"));
    let more = (gaps.len() > GAPS_SHOWN).then(|| format!("and {} more", gaps.len() - GAPS_SHOWN));
    match shown.chain(more).collect::<Vec<_>>().join(", ") {
        none if none.is_empty() => "none".to_owned(),
        some => some,
    }
}

/// Returns the first and the last index, and whether their times are exact. Otherwise they are those of the objects' uploads.
fn ends(timeline: &StoredTimeline, read: &LastTimes) -> [(RecordId, bool); 2] {
    let at = |index| match read.get(&timeline.id).filter(|it| it.index == index) {
        Some(record) => (*record, true),
        None => timeline.point(index),
    };
    [at(timeline.first_index()), at(timeline.last_index())]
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
