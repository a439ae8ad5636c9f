//! Backups, as the servers see them: the settings, the table of destinations, and the verdict. No store is touched here.
//!
//! The settings are in the replicated state, and so are the destinations, their rehearsals and their problems. Positions change
//! with every upload, so only the leader has them, and only it makes the verdict.
//! Start with `destinations.rs` and `verdict.rs`; `duty.rs` shows the verdict as a check.

mod carrier;
mod configured;
mod destinations;
pub(crate) mod duty;
mod handle;
pub(crate) mod orphans;
mod settings;
mod spellings;
pub(crate) mod store_tests;
mod sync;
mod tracker;
pub(crate) mod trial;
mod verdict;

use std::time::Duration;

use model::Error;
use model::backup::{Problem, Receipt, Rehearsal, Report, Request, Response, State, Status};
use model::history::ArchivePosition;
use rpc::{Consistency, OperateOptions};

pub use self::carrier::recorded_backup;
use self::destinations::Destinations;
pub use self::destinations::RemovedStore;
pub use self::handle::{BackupAssignment, Backups, RecordsAssignment};
pub(crate) use self::settings::found;
pub(crate) use self::tracker::BackupTracker;
use self::verdict::Facts;
use crate::local::own;
use crate::proposer::stamp::Author;

/// The interval at which the verdict is brought up to date.
const TICK: Duration = Duration::from_secs(1);

/// The interval at which the leader asks the other servers for their tests.
const ASK_INTERVAL: Duration = Duration::from_secs(5);

/// Executes an authorized request.
pub(crate) async fn execute(
    backups: &BackupTracker,
    request: &Request,
    options: &OperateOptions,
) -> Result<Response, Error> {
    let leads = backups.leadership.leads();
    if !(leads || (options.stale && *request == Request::Status)) {
        return Err(Error::NoLeader);
    }
    match request {
        Request::Status if !leads => {}
        Request::Status => {
            backups.leadership.ensure_consistency(Consistency::Default).await?;
            // An operator who has just moved the recovery key expects to see that.
            store_tests::ask_all(backups).await;
            configured::resolve(backups).await;
        }
        Request::Configure(change) => {
            let accessor = backups.resolver.accessor(&backups.local.state.view(), &options.token);
            settings::configure(backups, change, &Author::current(accessor)).await?;
            tokio::join!(biased; record(backups), store_tests::ask_all(backups)).0?;
        }
        Request::Rehearsal(rehearsal) => {
            let (store, time_ms) =
                (destinations::location(&rehearsal.store), backups.local.clock.now_ms());
            let failure = rehearsal.failure.as_deref().map(destinations::sentence);
            let rehearsal = Rehearsal { store, time_ms, failure, ..*rehearsal };
            let stores = backups.local.state.view().backup().map(|it| it.stores.clone());
            let keeps_facts = backups.local.has(protocol::Feature::RecordedBackupKeys);
            backups.update(|table| {
                stores.iter().for_each(|it| table.follow(it, time_ms));
                table.rehearse(rehearsal.following(table.rehearsal().filter(|_| keeps_facts)))
            })?;
            record(backups).await?;
        }
        Request::Report(report) => return record_report(backups, report).map(Response::Receipt),
        Request::Sync(time) | Request::SyncWithSnapshot(time) => {
            let saves = matches!(request, Request::SyncWithSnapshot(_));
            return sync::sync(backups, *time, saves).await.map(Response::Synced);
        }
        Request::AwaitSync(known) => {
            return sync::wanted(backups, *known).await.map(Response::Wanted);
        }
    }
    let mut status = status(backups);
    status.destinations.iter_mut().for_each(|it| it.coverage = backups.coverage(&it.name));
    status.absent_agents.clone_from(&backups.absent_agents.lock());
    Ok(Response::Status(Box::new(status)))
}

/// Writes the leader's news to the log.
async fn record(backups: &BackupTracker) -> Result<(), Error> {
    let _only = backups.recording.lock().await;
    let rows = {
        let view = backups.local.state.view();
        let recorded = view.backup_rows().map(|rows| &**rows);
        let takes_values = view.has(protocol::Feature::ProblemValues);
        backups.read(|table| table.new_rows(recorded, takes_values))
    };
    let Some(rows) = rows else { return Ok(()) };
    backups.proposer.propose(model::Command::BackupRows(Box::new(rows))).await.map(drop)
}

fn record_report(backups: &BackupTracker, report: &Report) -> Result<Receipt, Error> {
    let (view, now_ms) = (backups.local.state.view(), backups.local.clock.now_ms());
    let stores = view.backup().map_or(&[][..], |it| &it.stores);
    backups.update(|table| {
        table.follow(stores, now_ms);
        if own::is_current() && backups.local.has(protocol::Feature::RecordedBackupKeys) {
            let recipients = view.backup().map_or(&[][..], |it| &it.recipients);
            let is_retired =
                |it: &&String| table.0.retired.contains(it) || report.retired.contains(it);
            table.0.retired = recipients.iter().filter(is_retired).cloned().collect();
        }
        table.report(report, own::is_current(), now_ms)
    })?;
    backups.note_coverage(report);
    let damaged = backups.read(|table| {
        let (key, entry) = table.live().find(|(key, it)| table.damage(key, it).is_some())?;
        Some(entry.location(key).clone())
    });
    let (restore_index, holders) = (view.restore_index(), backups.hear(report));
    Ok(Receipt { restore_index, holders, damaged })
}

/// Takes the positions that an engine has sent along with a read of history.
pub(crate) fn record_positions(backups: &BackupTracker, positions: &[ArchivePosition]) {
    if positions.is_empty() || !backups.leadership.leads() {
        return;
    }
    let (view, now_ms) = (backups.local.state.view(), backups.local.clock.now_ms());
    let Some(history) = view.history() else { return };
    backups.update(|table| {
        for position in positions.iter().take(destinations::DESTINATIONS_MAX) {
            table.advance(position, history.timeline.id, own::is_current(), now_ms);
        }
    });
}

/// Returns the leader's verdict. On a server that doesn't hear it, the last one fails.
pub(crate) fn status(backups: &BackupTracker) -> Status {
    let local = &backups.local;
    let (view, now_ms) = (local.state.view(), local.clock.now_ms());
    let settings = view.backup().map(|it| (**it).clone()).unwrap_or_default();
    let (samples, elected_ms) = (backups.samples(), backups.elected_ms());
    let can_be_rebuilt = view.trust().authority().is_some() && view.trust().cluster().is_some();
    let judge = |settings, problems| {
        let (history, elected_ms) = (view.history(), elected_ms.unwrap_or(now_ms));
        let status = backups.read(|table| {
            Facts { table, history, samples: &samples, elected_ms, now_ms }
                .judge(settings, problems)
        });
        Status { is_data_only: !can_be_rebuilt && status.state != State::None, ..status }
    };
    if elected_ms.is_some() {
        let (tests, mut problems) = store_tests::results(backups, &settings.stores);
        problems.extend(configured::problems(backups, &settings));
        return Status { tests, ..judge(settings, problems) };
    }
    let told = backups.told.lock().clone();
    let mut status = told.map_or_else(|| judge(settings, Vec::new()), |it| it.1);
    if !is_told(backups) && status.state != State::None {
        status.state = State::Failing;
        status.problems.push(Problem::NoLeader { server: local.config.node_name.clone() });
    }
    status
}

/// Returns whether this server follows a leader, and has a recent verdict.
fn is_told(backups: &BackupTracker) -> bool {
    let age = backups.told.lock().as_ref().map(|it| it.0.elapsed());
    backups.leadership.knows_leader() && age.is_some_and(|it| it < 3 * ASK_INTERVAL)
}

/// Returns whether even a stale request has to go to the leader, since that has not told this server its verdict.
pub(crate) fn needs_leader(backups: &BackupTracker) -> bool {
    backups.leadership.knows_leader() && !is_told(backups) && is_in_use(backups)
}

/// Returns the destinations that are not known to have a write: neither the changes up to `index`, nor a snapshot from
/// after `time_ms`. Those of single snapshots get no further one, and don't count.
pub(crate) fn lacking(backups: &BackupTracker, index: model::Index, time_ms: u64) -> Vec<String> {
    let view = backups.local.state.view();
    let timeline = view.history().map(|it| it.timeline.id);
    let stores = view.backup().map_or(&[][..], |it| &it.stores);
    backups.read(|table| {
        let behind = table.live().filter(|(key, it)| {
            let has_changes = it.position.is_some_and(|it| Some(it.0) == timeline && it.1 >= index);
            let has_it = (has_changes && !it.needs_base) || it.snapshot_ms > time_ms;
            let is_scheduled = it.is_continuous() || it.interval_ms > 0;
            is_scheduled && (!has_it || table.damage(key, it).is_some())
        });
        let unknown = stores.iter().filter(|store| table.of_store(store).is_none());
        behind.map(|(key, it)| it.location(key).to_string()).chain(unknown.cloned()).collect()
    })
}

/// Returns the location of a destination that gets the changes between snapshots, if there is one.
pub(crate) fn first_continuous(backups: &BackupTracker) -> Option<String> {
    let own = backups.local.state.view().backup().and_then(|it| it.stores.first().cloned());
    own.or_else(|| {
        backups.read(|table| {
            let (key, entry) =
                table.live().find(|(_, it)| it.own_name.is_none() && it.is_continuous())?;
            Some(entry.location(key).to_string())
        })
    })
}

/// Returns whether there is, was or should be a backup. Without one, no timer runs and no message is sent.
fn is_in_use(backups: &BackupTracker) -> bool {
    backups.local.state.view().backup().is_some()
        || !backups.read(Destinations::is_empty)
        || configured::is_relevant(backups)
}

/// Waits for the next tick, or for the first backup.
async fn tick(backups: &BackupTracker) {
    loop {
        let (changed, elected) = (backups.changed(), backups.leadership.changed());
        if is_in_use(backups) {
            return scheduler::grid::sleep(TICK).await;
        }
        tokio::select! {
            biased;
            () = changed => {}
            () = elected => {}
        }
    }
}
