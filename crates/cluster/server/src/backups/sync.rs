//! Waits until the stores have all earlier writes. The engine in charge waits for such a wish, and then uploads at once,
//! and audits each store, since an upload is worth nothing behind an object that is gone.

use std::time::Duration;

use model::Error;
use model::backup::{DestinationStatus, Problem, Request, Status, StoreLocation, Synced, Wanted};
use rpc::Consistency;
use tokio::time::timeout;

use super::BackupTracker;
use super::destinations::{self, Destinations};
use crate::trust;

/// How long an engine waits for a sync before it asks again.
const WAIT: Duration = Duration::from_secs(30);

/// A wish for a snapshot, which ends with its sync. An engine that starts later would fulfill it again.
struct Wish<'a>(&'a BackupTracker, u64);

impl Drop for Wish<'_> {
    fn drop(&mut self) {
        let mut wanted = self.0.wanted.lock();
        if wanted.snapshot == self.1 {
            wanted.snapshot = 0;
        }
    }
}

/// Waits until every continuous destination has the writes that were committed before the call, and a new
/// snapshot if it `saves`.
pub(super) async fn sync(
    backups: &BackupTracker,
    time: Duration,
    saves: bool,
) -> Result<Synced, Error> {
    backups.leadership.ensure_consistency(Consistency::Consistent).await?;
    // A rebuild must find the gossip keys and the stores of now.
    trust::duty::record_settings(&backups.trust).await?;
    super::carrier::update(backups).await?;
    let history = backups.local.state.view().history().cloned();
    let Some(index) = history.map(|it| it.last.index) else {
        return Err(Error::invalid("no store gets the writes, because history is disabled"));
    };
    let own = {
        let mut wanted = backups.wanted.lock();
        let number = destinations::next_version(wanted.number, backups.local.clock.now_ms());
        let snapshot = if saves { number } else { 0 };
        *wanted = Wanted {
            number,
            index: wanted.index.max(index),
            snapshot: wanted.snapshot.max(snapshot),
        };
        Wanted { number, index, snapshot }
    };
    let _wish = Wish(backups, own.snapshot);
    backups.notify();
    let time = time.min(Request::SYNC_TIMEOUT_MAX);
    let waited = timeout(time, until(backups, || lacking(backups, own).is_empty())).await;
    let status = super::status(backups);
    let continuous = || status.destinations.iter().filter(|it| it.is_continuous);
    let Ok(waited) = waited else {
        let lacking = lacking(backups, own);
        let late = continuous().filter(|destination| lacking.contains(&destination.key()));
        let late = Vec::from_iter(late.map(|late| with_cause(late, &status))).join(", ");
        let what = if saves { "the snapshot or the writes" } else { "the writes" };
        return Err(Error::Unavailable(format!(
            "after {time:?}, {what} up to index {index} are still missing in {late}"
        )));
    };
    waited?;
    if continuous().next().is_none() {
        return Err(Error::invalid(
            "no store gets the writes, because there is no continuous backup; see 'consul snapshot configure'",
        ));
    }
    let contested = backups.read(|table| {
        let (key, entry) = table.live().find(|(_, it)| it.audit.is_contested)?;
        let alarms = Vec::from_iter(entry.alarms.iter().map(Problem::to_string));
        Some(format!("{}: {}", entry.location(key), alarms.join("\n")))
    });
    if let Some(why) = contested {
        return Err(Error::Invalid(format!("a rebuild would not find the writes in {why}")));
    }
    let mut warnings = status.all_problems();
    let view = backups.local.state.view();
    let excluded = view
        .history()
        .iter()
        .flat_map(|it| &it.timeline.exclude_prefixes)
        .map(|prefix| {
            format!("history excludes the keys below {prefix}, so only snapshots have them")
        })
        .collect::<Vec<_>>();
    warnings.extend(excluded);
    Ok(Synced { index, warnings, has_saved: saves })
}

/// Names a destination that is late, with its first problem, or that of a server with it.
fn with_cause(late: &DestinationStatus, status: &Status) -> String {
    let is_about_it =
        |problem: &&Problem| late.store.is_some() && problem.store() == late.store.as_deref();
    match late.problems.first().or(status.problems.iter().find(is_about_it)) {
        Some(problem) => format!("{} ({})", late.name, problem.explain().summary),
        None => late.name.to_string(),
    }
}

/// Returns the keys of the continuous destinations that aren't known to restore the index of this sync.
fn lacking(
    backups: &BackupTracker,
    Wanted { number, index, snapshot }: Wanted,
) -> Vec<StoreLocation> {
    // A higher number is of an earlier leader.
    let numbers = number..=backups.wanted.lock().number;
    let view = backups.local.state.view();
    let timeline = view.history().map(|it| it.timeline.id);
    let stores = view.backup().map_or(&[][..], |it| &it.stores);
    backups.read(|table: &Destinations| {
        let has_it = |(id, stored)| Some(id) == timeline && stored >= index;
        let behind = table.live().filter(|(key, it)| {
            let is_damaged = it.needs_base || table.damage(key, it).is_some();
            // A destination may be known by its position alone, before its first report.
            let is_unaudited = it.interval_ms > 0 && !numbers.contains(&it.audit.sync);
            let is_unsaved = snapshot > 0 && !numbers.contains(&it.audit.snapshot);
            it.is_continuous()
                && (is_damaged || is_unaudited || is_unsaved || !it.position.is_some_and(has_it))
        });
        let unknown = stores.iter().filter(|store| table.of_store(store).is_none());
        let unknown = unknown.map(|store| StoreLocation::from(store.as_str()));
        behind.map(|(key, _)| key.clone()).chain(unknown).collect()
    })
}

/// Returns what the syncs wait for, as soon as there is one with another number than `known`.
pub(super) async fn wanted(backups: &BackupTracker, known: u64) -> Result<Wanted, Error> {
    let wanted = || *backups.wanted.lock();
    timeout(WAIT, until(backups, || ![0, known].contains(&wanted().number)))
        .await
        .unwrap_or(Ok(()))?;
    Ok(wanted())
}

/// Waits for a condition while this server leads.
async fn until(backups: &BackupTracker, is_met: impl Fn() -> bool) -> Result<(), Error> {
    loop {
        let changed = backups.changed();
        if is_met() {
            return Ok(());
        }
        tokio::select! {
            biased;
            () = backups.leadership.until_deposed() => return Err(Error::NoLeader),
            () = changed => {}
        }
    }
}
