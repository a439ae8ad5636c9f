//! The table of the timelines in a store.

use std::collections::BTreeMap;

use backup::history::{ShownPoint, ShownTime, ShownTimeline, StoredTimeline, Timelines};
use model::history::{Gap, Origin, RecordId};

use crate::output::table::Table;

/// The number of gaps that the table names.
const GAPS_SHOWN: usize = 3;

/// The last records that were read from the objects of a store, by timeline.
pub(crate) type LastTimes = BTreeMap<model::Uuid, RecordId>;

/// Formats the timelines, newest first.
pub(crate) fn text(timelines: &Timelines, read: &LastTimes) -> String {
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

pub(crate) fn origin(timeline: &StoredTimeline) -> &'static str {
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
pub(crate) fn ends(timeline: &StoredTimeline, read: &LastTimes) -> [(RecordId, bool); 2] {
    let at = |index| match read.get(&timeline.id).filter(|it| it.index == index) {
        Some(record) => (*record, true),
        None => timeline.point(index),
    };
    [at(timeline.first_index()), at(timeline.last_index())]
}
