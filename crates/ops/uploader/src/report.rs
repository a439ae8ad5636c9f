//! Tells the servers about each destination, so that they notice when it stops, and learns from them what they want.
//!
//! HashiCorp's agents and servers refuse these requests. The backup works without them.

use std::time::Duration;

use client::{Client, Consistency, DeleteCondition, Error, QueryOptions, WriteOptions};
use model::backup::{Coverage, DestinationReport, Receipt, Report, Role};
use tokio::time::{sleep, timeout};

use super::continuous::Backup;
use super::health::{Health, SharedHealth};
use super::take::ask;
use super::{Clock, Destination, Settings, monitor};

/// The time between two reports while nothing changes. The servers' patience is several times as long.
const INTERVAL: Duration = Duration::from_secs(10);

/// The timeout of a report, and that of a wait for a sync, which the servers end after 30 s.
const TIMEOUT: Duration = Duration::from_secs(10);
const SYNC_TIMEOUT: Duration = Duration::from_secs(45);

/// The least time between two waits for a sync that end without one.
const SYNC_PAUSE: Duration = Duration::from_millis(100);

pub(super) struct Reporter<'a> {
    pub(super) client: &'a Client,
    pub(super) settings: &'a Settings,
    pub(super) clock: &'a Clock,
    pub(super) health: &'a SharedHealth,
    pub(super) instance: &'a str,
}

/// Returns what a destination can restore, with what the last rereading has found.
fn coverage(place: &Destination) -> Option<Coverage> {
    let listed = place.coverage.lock().clone()?;
    Some(Coverage { reread: *place.reread.lock(), ..listed })
}

/// Returns the delay after a failed request.
fn retry_delay(error: &Error) -> Duration {
    Duration::from_secs(match error {
        // The local agent is HashiCorp's.
        Error::Unexpected { code: 404 | 405, .. } => 60,
        Error::Unexpected { .. } => 3,
        _ => 1,
    })
}

impl Reporter<'_> {
    /// Runs until the future is dropped.
    pub(super) async fn run(&self, backup: Option<&Backup<'_>>) -> ! {
        let syncs = async {
            match backup {
                Some(backup) => self.follow_syncs(backup).await,
                None => std::future::pending().await,
            }
        };
        let beats = async {
            let Some(url) = &self.settings.monitor else { return std::future::pending().await };
            monitor::run(self.health, backup.is_some(), || url.call()).await
        };
        tokio::select! {
            biased;
            never = Box::pin(self.keep_reporting(backup)) => never,
            never = Box::pin(syncs) => never,
            never = Box::pin(beats) => never,
        }
    }

    /// Reports a single snapshot, and calls the monitor if it was verified.
    pub(super) async fn finish_single(&self) {
        let (known, _) = self.health.watch();
        let report = Report {
            interval: Duration::ZERO,
            flush_interval: Duration::ZERO,
            ..self.report(&known, false)
        };
        if let Err(error) = self.send(&report).await {
            tracing::debug!("cannot report to the servers: {error}");
        }
        if let Some(url) = self.settings.monitor.as_ref().filter(|_| known.is_healthy()) {
            url.call().await;
        }
    }

    fn report(&self, known: &Health, with_coverage: bool) -> Report {
        let (now, host) = (self.clock.now(), self.settings.server.as_ref());
        let part = |(position, place): (usize, &Destination)| DestinationReport {
            name: place.store.describe(),
            store: host.and_then(|it| it.stores.get(position)).cloned().unwrap_or_default(),
            newest: known.newest(position, now),
            contents: host.and(known.contents(position)),
            coverage: if with_coverage { coverage(place) } else { None },
            alarms: known.alarms(position),
            sentences: Vec::new(),
            needs_base: known.changes.get(position).is_some_and(|changes| !changes.is_restorable),
            audit: known.changes.get(position).map(|it| it.audit).unwrap_or_default(),
        };
        Report {
            instance: self.instance.to_owned(),
            role: known.role,
            interval: self.settings.interval,
            flush_interval: self.settings.continuous.map_or(Duration::ZERO, |it| it.flush_interval),
            destinations: self.settings.destinations.iter().enumerate().map(part).collect(),
            retired: super::retired::known(self.settings),
        }
    }

    async fn send(&self, report: &Report) -> Result<Receipt, Error> {
        ask(TIMEOUT, self.client.backup_report(report, &self.settings.writing())).await
    }

    async fn keep_reporting(&self, backup: Option<&Backup<'_>>) -> ! {
        let mut has_failed = false;
        let mut damaged = None;
        loop {
            let (known, changed) = self.health.watch();
            let report = self.report(&known, known.role != Role::Standby);
            let sent = async {
                let receipt = self.send(&report).await?;
                if known.role == Role::Standby && self.settings.server.is_none() {
                    ask(TIMEOUT, self.break_restored_lock(&receipt)).await?;
                }
                Ok(receipt)
            };
            match sent.await {
                Ok(receipt) => {
                    let is_damaged =
                        |it: &Destination| Some(it.store.describe()) == receipt.damaged;
                    let found = self.settings.destinations.iter().position(is_damaged);
                    let found = found.filter(|_| known.role == Role::Saving);
                    // The servers repeat it until they have heard of the new snapshot.
                    if std::mem::replace(&mut damaged, found) != found
                        && let Some((backup, position)) = backup.zip(found)
                    {
                        backup.progress.want_base(position);
                    }
                    if std::mem::take(&mut has_failed) {
                        self.health.recovered.notify_waiters();
                    }
                    let _ = timeout(INTERVAL, changed).await;
                }
                Err(error) => {
                    let is_new = !std::mem::replace(&mut has_failed, true);
                    if is_new && matches!(error, Error::Unexpected { code: 400, .. }) {
                        tracing::warn!("The servers don't watch over this backup: {error}");
                    }
                    tracing::debug!("cannot report to the servers: {error}");
                    sleep(retry_delay(&error)).await;
                }
            }
        }
    }

    /// Deletes a lock that a restore has brought back, unless its holder still runs. Its session would last for half a minute.
    async fn break_restored_lock(&self, receipt: &Receipt) -> Result<(), Error> {
        if receipt.restore_index == 0 {
            return Ok(());
        }
        let key = &self.settings.lock_key;
        let options =
            QueryOptions { consistency: Consistency::Consistent, ..QueryOptions::default() };
        let Some(lock) = self.client.kv_get(key, &options).await?.value else { return Ok(()) };
        let is_restored = lock.flags == client::LOCK_FLAGS
            && !lock.session.is_empty()
            && lock.modify_index < receipt.restore_index;
        if !is_restored || receipt.holders.iter().any(|it| it.as_bytes() == lock.value) {
            return Ok(());
        }
        let unchanged = DeleteCondition::Unchanged(lock.modify_index);
        if self.client.kv_delete(key, unchanged, &WriteOptions::default()).await? {
            tracing::info!(
                "Deleted the lock {key}, which a restore has brought back without its holder"
            );
            self.health.recovered.notify_waiters();
        }
        Ok(())
    }

    /// Passes what `consul snapshot sync` waits for to the uploads, while this instance is in charge.
    async fn follow_syncs(&self, backup: &Backup<'_>) -> ! {
        let mut number = 0;
        loop {
            let (known, changed) = self.health.watch();
            if known.role == Role::Standby {
                changed.await;
                continue;
            }
            match ask(SYNC_TIMEOUT, self.client.backup_await_sync(number, &self.settings.writing()))
                .await
            {
                // A new leader begins with 0, and a recovered cluster may have lower indexes.
                Ok(wanted) if wanted.number != number => {
                    number = wanted.number;
                    backup.progress.set_wanted(wanted);
                }
                Ok(_) => sleep(SYNC_PAUSE).await,
                Err(error) => sleep(retry_delay(&error)).await,
            }
        }
    }
}
