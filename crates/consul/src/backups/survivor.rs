//! Compares a server that has lost its leader with the stores, which it reads from this machine.

use std::time::Duration;

use anyhow::{Context as _, Result, anyhow, ensure};
use backup::history::{Conflict, Head, Latest, ShownPoint, ShownTime, Timelines, heads};
use backup::location::parse_store;
use backup::stores::{self, Timeouts};
use futures::future::join_all;
use model::history::{RecordId, Timeline};
use serde_json::{Value, json};

use crate::console::Console;

/// How long the stores have. An operator who repairs a cluster doesn't wait for one that is down too.
const TIMEOUT: Duration = Duration::from_secs(15);

/// The end of a server's history.
pub(crate) struct Survivor<'a> {
    pub(crate) timeline: &'a Timeline,
    pub(crate) last: RecordId,
    /// Its last records, in whose place the lost servers may have committed others. All earlier ones are committed.
    pub(crate) tail: &'a [RecordId],
}

impl Survivor<'_> {
    fn has(&self, head: &Head) -> bool {
        head.is_reached_by(self.timeline, self.last, self.tail)
    }
}

/// What the stores have, in sentences and as JSON.
pub(crate) struct Comparison {
    pub(crate) lines: Vec<String>,
    pub(crate) json: Value,
}

impl Comparison {
    /// Returns that for a server whose history can't be read.
    pub(crate) fn failed(why: &dyn std::fmt::Display) -> Self {
        let line = format!("Whether this server lacks writes of the backup is unknown: {why}");
        Self { lines: vec![line], json: json!({"LacksWrites": null, "Error": why.to_string()}) }
    }
}

async fn read(store: &str, console: &Console<'_>) -> Result<Timelines> {
    let settings = parse_store(store, &console.env_lookup())?;
    let store = stores::Store::open(&settings, &console.env_lookup(), Timeouts::lasting())?;
    // An empty directory is a share that isn't mounted here.
    store.expect_backup(true);
    let read = tokio::time::timeout(TIMEOUT, Timelines::read_recent(&store)).await;
    let timelines = read.map_err(|_| anyhow!("no response within {TIMEOUT:?}"))??;
    timelines.unread.clone().map_or(Ok(timelines), |it| Err(it.into()))
}

/// Returns the last record that a store can restore.
fn last_good(store: &Timelines) -> Result<RecordId> {
    ensure!(store.conflict.is_none(), "several timelines compete for its latest point");
    let timeline = store.latest_timeline().context("it has no continuous backup")?;
    let range =
        timeline.restorable().pop().context("its latest timeline has no verified snapshot")?;
    let last = timeline.last_mark();
    Ok(if range.last >= last.index { last } else { timeline.point(range.last).0 })
}

/// Reads the servers' stores. Those of snapshot agents are only named, since their machines and credentials are unknown.
///
/// Returns `None` without any store.
pub(crate) async fn compare(
    survivor: &Survivor<'_>,
    stores: &[String],
    of_agents: &[String],
    console: &Console<'_>,
) -> Option<Comparison> {
    let listed = join_all(stores.iter().map(|it| read(it, console))).await;
    let unread = of_agents.iter().map(|it| (it, Err(anyhow!("a snapshot agent saves to it"))));
    let all = Vec::from_iter(stores.iter().zip(listed).chain(unread));
    (!all.is_empty()).then(|| judge(survivor, &all))
}

fn judge(survivor: &Survivor<'_>, stores: &[(&String, Result<Timelines>)]) -> Comparison {
    let (names, readable): (Vec<&String>, Vec<&Timelines>) =
        stores.iter().filter_map(|(store, listed)| Some((*store, listed.as_ref().ok()?))).unzip();
    let (mut lines, mut shown) = (Vec::new(), Vec::new());
    for (store, listed) in stores {
        match listed.as_ref().map_err(|why| anyhow!("{why}")).and_then(last_good) {
            Ok(last) => {
                let mut bases = listed.iter().flat_map(|it| &it.all).flat_map(|it| &it.bases);
                let is_encrypted = bases.any(|it| it.name.encrypted);
                lines.push(format!(
"The backup in {store} goes up to index {}, by its listing and its notes. To check its contents, run: consul snapshot verify -all {}{}",
ShownPoint(last),
if is_encrypted { "-identity=recovery.key " } else { "" },
wire::shell::quote(store)
));
                let doubt = listed.as_ref().ok().and_then(backup::rebuild::missing_changes);
                lines.extend(doubt.map(|it| format!("Warning: {it}")));
                shown.push(json!({"Store": store, "Index": last.index, "Time": ShownTime(last.time_ms).to_string()}));
            }
            Err(why) => {
                lines.push(format!(
                    "The end of the backup in {store} is unknown: {why}. Where it can be read, run: consul snapshot list -timelines {}",
                    wire::shell::quote(store)
                ));
                shown.push(json!({"Store": store, "Error": why.to_string()}));
            }
        }
    }
    let lacking = match heads(&readable) {
        Ok(Latest::Timeline(head)) => Some(head).filter(|it| !survivor.has(it)),
        // None of them follows the others, so no server has them all.
        Err(Conflict::Heads(all)) => all.into_iter().find(|it| it.timeline != survivor.timeline.id),
        Ok(Latest::Nothing | Latest::Snapshot { .. }) | Err(Conflict::Unreadable { .. }) => None,
    };
    let (own, is_complete) = (ShownPoint(survivor.last), readable.len() == stores.len());
    lines.push(match &lacking {
        Some(head) => format!(
            "This server LACKS WRITES that {} has; its own end at index {own}. After a recovery, 'consul snapshot status' shows how to restore them.",
            names[head.store]
        ),
        None if is_complete => format!("This server has all writes of the backup; its own end at index {own}."),
        None => format!("This server may lack writes of a store that was not read; its own end at index {own}."),
    });
    let lacks_writes = (lacking.is_some() || is_complete).then_some(lacking.is_some());
    Comparison {
        lines,
        json: json!({"Stores": shown, "Index": survivor.last.index, "LacksWrites": lacks_writes}),
    }
}

#[cfg(test)]
mod tests {
    use model::Uuid;
    use model::history::Origin;

    use super::*;

    fn timeline() -> Timeline {
        let (id, origin) = (Uuid::from_u128(1), Origin::Restore);
        Timeline { id, origin, first_index: 5, exclude_prefixes: Vec::new() }
    }

    #[test]
    fn a_longer_tail_with_other_records_lacks_the_stored_ones() {
        let record = |(index, time_ms)| RecordId { index, time_ms };
        let timeline = timeline();
        let tail = [(8, 80), (9, 90), (10, 100)].map(record);
        let survivor = Survivor { timeline: &timeline, last: tail[2], tail: &tail };
        for (timeline, last, expected) in [
            (1, (7, 70), true),
            (1, (10, 100), true),
            (1, (9, 91), false),
            (1, (11, 110), false),
            (2, (4, 40), true),
            (2, (9, 90), false),
        ] {
            let (timeline, last) = (Uuid::from_u128(timeline), record(last));
            let head = Head {
                timeline,
                last,
                store: 0,
                branch: None,
                keys: None,
                is_encrypted: false,
                has_snapshot: true,
                host: None,
            };
            assert_eq!(survivor.has(&head), expected, "{head:?}");
        }
    }

    #[test]
    fn a_store_that_was_not_read_vouches_for_nothing() {
        let (timeline, store) = (timeline(), "/a".to_owned());
        let survivor = Survivor { timeline: &timeline, last: RecordId::default(), tail: &[] };
        let found = judge(&survivor, &[(&store, Err(anyhow!("denied")))]);
        assert_eq!(found.json["LacksWrites"], Value::Null);
        assert!(found.lines[1].starts_with("This server may lack"), "{:?}", found.lines);
    }
}
