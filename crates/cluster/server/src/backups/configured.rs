//! The stores in the servers' configurations. A cluster without a backup begins one there; otherwise an unused one is a problem.
//!
//! Two recorded facts overrule a configuration: that an operator has removed the store, which leaves its row in the table of
//! destinations, and that the cluster was made with `-clone` or `-no-backup`.

use std::sync::Arc;
use std::time::Duration;

use model::Error;
use model::backup::{Change, Problem, Settings};
use protocol::Feature;
use tokio::time::Instant;

use super::spellings::Spellings;
use super::{BackupTracker, settings};
use crate::proposer::stamp::Author;

/// The time between two attempts to begin the backup.
const RETRY: Duration = Duration::from_secs(15);

/// A store of a configuration.
struct Configured {
    server: String,
    store: String,
}

/// Returns whether the leader has something to do about configured stores.
pub(super) fn is_relevant(backups: &BackupTracker) -> bool {
    if backups.read(|table| table.0.ignores_configured) {
        return false;
    }
    let tests = backups.tests.lock();
    tests.all().any(|server| !server.configured.is_empty()) || tests.own.ignores_configured
}

/// Returns whether the cluster was made with `-clone` or `-no-backup`. Until the log has that, its first server tells.
fn is_ignored(backups: &BackupTracker) -> bool {
    let is_recorded = backups.read(|table| table.0.ignores_configured);
    is_recorded || backups.tests.lock().all().any(|server| server.ignores_configured)
}

/// Returns the stores of all configurations, each once.
fn configured(backups: &BackupTracker) -> Vec<Configured> {
    if is_ignored(backups) {
        return Vec::new();
    }
    let peers = backups.local.peers();
    let tests = backups.tests.lock();
    let mut servers = vec![(&backups.local.config.node_name, &tests.own)];
    for peer in &peers {
        if let Some(Some(answer)) = tests.answers.get(&peer.id) {
            servers.push((&peer.name, answer));
        }
    }
    let mut all = Vec::<Configured>::new();
    for (server, answer) in servers {
        for store in &answer.configured {
            if all.iter().all(|known| known.store != *store) {
                all.push(Configured { server: server.clone(), store: store.clone() });
            }
        }
    }
    all
}

/// Returns the stores to which the servers or a snapshot agent save, or which an operator has removed from the servers.
fn accounted(backups: &BackupTracker, settings: &Settings) -> Vec<String> {
    let mut stores = Vec::from_iter(settings.stores.iter().map(|store| settings.url(store)));
    backups.read(|table| {
        stores.extend(table.removed_stores().cloned());
        for (key, entry) in table.live() {
            let is_scheduled = !entry.is_single() || entry.gap_ms > 0;
            if entry.own_name.is_none() && is_scheduled {
                stores.push(entry.location(key).to_string());
            }
        }
    });
    stores
}

/// Returns the configured stores that nothing accounts for. One also permits the places below it, so a store there does.
fn unused(backups: &BackupTracker, settings: &Settings) -> Vec<Configured> {
    let mut unused = configured(backups);
    let accounted = accounted(backups, settings);
    let spellings = backups.spellings.lock();
    unused.retain(|configured| {
        let is_there = |store: &String| {
            *store == configured.store || spellings.is_within(store, &configured.store)
        };
        !accounted.iter().any(is_there)
    });
    unused
}

fn current_settings(backups: &BackupTracker) -> Arc<Settings> {
    backups.local.state.view().backup().cloned().unwrap_or_default()
}

/// Resolves the stores that have come up since the last call, if one seems unused.
pub(super) async fn resolve(backups: &BackupTracker) {
    let settings = current_settings(backups);
    if unused(backups, &settings).is_empty() {
        return;
    }
    let mut stores = accounted(backups, &settings);
    stores.extend(configured(backups).into_iter().map(|configured| configured.store));
    if stores.iter().all(|store| backups.spellings.lock().has(store)) {
        return;
    }
    let spellings = Spellings::resolve(backups.local.config.backup.check.clone(), stores).await;
    *backups.spellings.lock() = spellings;
}

/// Returns a problem for each unused store.
pub(super) fn problems(backups: &BackupTracker, settings: &Settings) -> Vec<Problem> {
    let is_first = settings.stores.is_empty() && settings.recipients.is_empty();
    let recipients = if is_first { &backups.local.config.backup.recipients[..] } else { &[] };
    let needs_key = is_first && recipients.is_empty();
    let problem = |Configured { server, store }| Problem::Unused {
        server,
        store,
        recipients: recipients.to_vec(),
        needs_key,
    };
    unused(backups, settings).into_iter().map(problem).collect()
}

/// Runs while this server leads. Never returns.
pub(super) async fn run(backups: &BackupTracker) {
    let mut next_attempt = Instant::now();
    let mut last_error = None;
    loop {
        super::tick(backups).await;
        if is_ignored(backups) {
            record_ignored(backups).await;
            continue;
        }
        resolve(backups).await;
        if Instant::now() < next_attempt {
            continue;
        }
        let error = Box::pin(begin(backups)).await.err();
        if let Some(error) = error.as_ref().filter(|_| error != last_error) {
            tracing::warn!("cannot begin the backup in backup.stores: {error}");
        }
        last_error = error;
        next_attempt = Instant::now() + RETRY;
    }
}

/// Writes the fact to the log, so that it outlasts the first server.
async fn record_ignored(backups: &BackupTracker) {
    let is_recorded = backups.read(|table| table.0.ignores_configured);
    if !is_recorded && backups.local.state.view().has(Feature::IgnoredStores) {
        backups.update(|table| table.0.ignores_configured = true);
        if super::record(backups).await.is_err() {
            // The next tick repeats it.
            backups.update(|table| table.0.ignores_configured = false);
        }
    }
}

/// Begins the backup in the empty stores of this server's configuration, if the cluster has none, and there is a key.
async fn begin(backups: &BackupTracker) -> Result<(), Error> {
    let config = &backups.local.config.backup;
    let Some(check) = &config.check else { return Ok(()) };
    let settings = current_settings(backups);
    let has_key = !settings.recipients.is_empty() || !config.recipients.is_empty();
    if !settings.stores.is_empty() || !has_key || !backups.local.gate.is_serving() {
        return Ok(());
    }
    // The first server may be another one, and know of a `-clone`.
    super::store_tests::ask_all(backups).await;
    let mut empty = Vec::new();
    let mut obstacle = None;
    for Configured { store, .. } in unused(backups, &settings) {
        if !config.stores.contains(&store) {
            continue;
        }
        match Arc::clone(check).is_empty(store.clone()).await {
            Ok(true) => empty.push(store),
            Ok(false) => {
                obstacle = Some(format!("{store} has a backup, perhaps another cluster's"))
            }
            Err(error) => obstacle = Some(format!("{store} can't be listed: {error}")),
        }
    }
    // The cluster's keys outrank those of a file, which an operator may have replaced since.
    let settings = current_settings(backups);
    if !empty.is_empty() && settings.stores.is_empty() {
        let recipients = settings.recipients.is_empty().then(|| config.recipients.clone());
        let change = Change { add: empty, recipients, ..Change::default() };
        settings::configure(backups, &change, &Author::Leader).await?;
    }
    obstacle.map_or(Ok(()), |reason| Err(Error::Invalid(reason)))
}
