//! Backups, as the servers see them: the settings, the memory of destinations, and the verdict. No store is touched here.
//!
//! The settings are in the replicated state, and so are the destinations, their rehearsals and their
//! problems. Positions change with every upload, so they are only in memory, and `exchange.rs` spreads them with the servers' tests.
//! Start with `memory.rs` and `verdict.rs`; `duty.rs` shows the verdict as a check.

mod carrier;
pub(crate) mod duty;
pub(crate) mod exchange;
mod handle;
mod ledger;
mod memory;
pub(crate) mod orphans;
mod settings;
mod sync;
pub(crate) mod trial;
mod verdict;

use std::time::Duration;

use model::Error;
use model::backup::{Receipt, Rehearsal, Report, Request, Response, Status, StoreTest};
use model::history::ArchivePosition;
use rpc::{Consistency, OperateOptions};
use tokio::time::{Instant, timeout};

pub use self::carrier::recorded_backup;
pub use self::handle::{
    BackupAssignment, BackupConfig, BackupFounding, Backups, CheckSetting, InvalidSetting,
};
pub(crate) use self::ledger::Ledger;
pub(crate) use self::settings::found;
use crate::access::own;
use crate::core::Core;
use crate::history::Author;
use crate::read::ensure_consistency;

/// The interval at which the verdict is brought up to date.
const TICK: Duration = Duration::from_secs(1);

/// The interval at which the leader exchanges its memory with the other servers.
const EXCHANGE_INTERVAL: Duration = Duration::from_secs(5);

/// The interval at which times and positions are written to the file. Other changes are written at once.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Executes an authorized request.
pub(crate) async fn execute(
    core: &Core,
    request: &Request,
    options: &OperateOptions,
) -> Result<Response, Error> {
    let leads = core.leadership.leads();
    if !(leads || (options.stale && *request == Request::Status)) {
        return Err(Error::NoLeader);
    }
    match request {
        Request::Status if !leads => {}
        Request::Status => {
            ensure_consistency(core, Consistency::Default).await?;
            // An operator who has just moved the recovery key expects to see that.
            exchange::with_all(core).await;
        }
        Request::Configure(change) => {
            let accessor = core.resolver.accessor(&core.local.state.view(), &options.token);
            settings::configure(core, change, &Author::current(accessor)).await?;
            spread(core).await?;
        }
        Request::Rehearsal(rehearsal) => {
            let (store, time_ms) = (memory::name(&rehearsal.store), core.local.clock.now_ms());
            let failure = rehearsal.failure.as_deref().map(memory::sentence);
            let rehearsal = Rehearsal { store, time_ms, failure, ..*rehearsal };
            let stores = core.local.state.view().backup().map(|it| it.stores.clone());
            core.backups.update(|memory| {
                stores.iter().for_each(|it| memory.follow(it, time_ms));
                memory.rehearse(rehearsal)
            })?;
            spread(core).await?;
        }
        Request::Report(report) => return record_report(core, report).map(Response::Receipt),
        Request::Sync(time) | Request::SyncWithSnapshot(time) => {
            let saves = matches!(request, Request::SyncWithSnapshot(_));
            return sync::sync(core, *time, saves).await.map(Response::Synced);
        }
        Request::AwaitSync(known) => return sync::wanted(core, *known).await.map(Response::Wanted),
    }
    let mut status = status(core);
    status.destinations.iter_mut().for_each(|it| it.coverage = core.backups.coverage(&it.name));
    Ok(Response::Status(Box::new(Status { tests: tests(core, &status.settings.stores), ..status })))
}

/// Returns each server's test of each store.
fn tests(core: &Core, stores: &[String]) -> Vec<StoreTest> {
    let local = &*core.local;
    let mut servers = Vec::from_iter(local.peers().into_iter().map(|it| (it.name, it.id)));
    servers.push((local.config.node_name.clone(), local.consensus.id()));
    servers.sort();
    core.backups.read(|memory| {
        let test = |store: &String, (server, id): &(String, _)| {
            let entry = memory.servers.get(id);
            StoreTest {
                server: server.clone(),
                store: store.clone(),
                is_done: entry.and_then(|it| it.tested.get(store)) >= Some(&memory.test),
                failure: entry.and_then(|it| it.failures.get(store)).cloned(),
            }
        };
        stores.iter().flat_map(|store| servers.iter().map(move |it| test(store, it))).collect()
    })
}

/// Makes an operator's change outlast this server.
async fn spread(core: &Core) -> Result<(), Error> {
    tokio::join!(biased; record(core), core.backups.save(), exchange::with_all(core)).0
}

/// Writes the leader's news to the log.
async fn record(core: &Core) -> Result<(), Error> {
    let _only = core.backups.recording.lock().await;
    let rows = {
        let view = core.local.state.view();
        let new_rows = |it: &memory::Memory| it.new_rows(view.backup_rows().map(|it| &**it));
        core.backups.read(new_rows)
    };
    let Some(rows) = rows else { return Ok(()) };
    core.proposer.propose(model::Command::BackupRows(Box::new(rows))).await.map(drop)
}

fn record_report(core: &Core, report: &Report) -> Result<Receipt, Error> {
    let (view, now_ms) = (core.local.state.view(), core.local.clock.now_ms());
    let stores = view.backup().map_or(&[][..], |it| &it.stores);
    core.backups.update(|memory| {
        memory.follow(stores, now_ms);
        memory.report(report, own::is_current(), now_ms)
    })?;
    core.backups.note_coverage(report);
    let damaged = core.backups.read(|memory| {
        let (key, entry) = memory.live().find(|(key, it)| memory.damage(key, it).is_some())?;
        Some(entry.name(key).to_owned())
    });
    let (restore_index, holders) = (view.restore_index(), core.backups.hear(report));
    Ok(Receipt { restore_index, holders, damaged, takes_coverage: true })
}

/// Takes the positions that an engine has sent along with a read of history.
pub(crate) fn record_positions(core: &Core, positions: &[ArchivePosition]) {
    if positions.is_empty() || !core.leadership.leads() {
        return;
    }
    let (view, now_ms) = (core.local.state.view(), core.local.clock.now_ms());
    let Some(history) = view.history() else { return };
    core.backups.update(|memory| {
        for position in positions.iter().take(memory::DESTINATIONS_MAX) {
            memory.advance(position, history.timeline.id, own::is_current(), now_ms);
        }
    });
}

/// Returns this server's verdict.
pub(crate) fn status(core: &Core) -> Status {
    let (view, now_ms) = (core.local.state.view(), core.local.clock.now_ms());
    let settings = view.backup().map(|it| (**it).clone()).unwrap_or_default();
    core.backups.judge(settings, view.history(), now_ms)
}

/// Returns the destinations that are not known to have a write: neither the changes up to `index`, nor a snapshot from
/// after `time_ms`. Those of single snapshots get no further one, and don't count.
pub(crate) fn lacking(core: &Core, index: model::Index, time_ms: u64) -> Vec<String> {
    let view = core.local.state.view();
    let timeline = view.history().map(|it| it.timeline.id);
    let stores = view.backup().map_or(&[][..], |it| &it.stores);
    core.backups.read(|memory| {
        let behind = memory.live().filter(|(key, it)| {
            let has_changes = it.position.is_some_and(|it| Some(it.0) == timeline && it.1 >= index);
            let has_it = (has_changes && !it.needs_base) || it.snapshot_ms > time_ms;
            let is_scheduled = it.is_continuous() || it.interval_ms > 0;
            is_scheduled && (!has_it || memory.damage(key, it).is_some())
        });
        let unknown = stores.iter().filter(|store| memory.of_store(store).is_none());
        behind.map(|(key, it)| it.name(key).to_owned()).chain(unknown.cloned()).collect()
    })
}

/// Returns the name of a destination that gets the changes between snapshots, if there is one.
pub(crate) fn first_continuous(core: &Core) -> Option<String> {
    let own = core.local.state.view().backup().and_then(|it| it.stores.first().cloned());
    own.or_else(|| {
        core.backups.read(|memory| {
            let (key, entry) =
                memory.live().find(|(_, it)| it.own_name.is_none() && it.is_continuous())?;
            Some(entry.name(key).to_owned())
        })
    })
}

/// Returns whether there is or was a backup. Without one, no timer runs and no message is sent.
fn is_in_use(core: &Core) -> bool {
    core.local.state.view().backup().is_some() || !core.backups.read(memory::Memory::is_empty)
}

/// Waits for the next tick, or for the first backup.
async fn tick(core: &Core) {
    loop {
        let (changed, elected) = (core.backups.changed(), core.leadership.changed());
        if is_in_use(core) {
            return scheduler::grid::sleep(TICK).await;
        }
        tokio::select! {
            biased;
            () = changed => {}
            () = elected => {}
        }
    }
}

/// Keeps this server's memory current, on its disk and at the other servers. Never returns.
pub(crate) async fn run(core: &Core) {
    let Core { local, backups, leadership, .. } = core;
    let (mut saved, mut exchanged) = (Instant::now(), None::<Instant>);
    let mut outline = backups.read(memory::Memory::outline);
    loop {
        tick(core).await;
        let (leads, now_ms) = (leadership.leads(), local.clock.now_ms());
        {
            let view = local.state.view();
            backups.sample(view.history());
            if let Some(settings) = view.backup().filter(|_| leads) {
                backups.update(|memory| memory.follow(&settings.stores, now_ms));
            }
        }
        let current = backups.read(memory::Memory::outline);
        let has_news = current != outline;
        outline = current;
        if has_news || saved.elapsed() >= SAVE_INTERVAL {
            // A stuck disk must not stop the exchange.
            let _ = timeout(EXCHANGE_INTERVAL, backups.save()).await;
            saved = Instant::now();
        }
        let is_due = exchanged.is_none_or(|at| at.elapsed() >= EXCHANGE_INTERVAL);
        // A new leader may know of no backup, and then asks nobody.
        let is_unheard = is_due && backups.unheard_for() >= 2 * EXCHANGE_INTERVAL;
        if has_news || (leads && is_due) || is_unheard {
            exchange::with_all(core).await;
            exchanged = Some(Instant::now());
        }
    }
}
