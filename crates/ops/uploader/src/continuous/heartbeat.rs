//! Renews the cluster's heartbeat in each store, so that a rebuild elsewhere can see that the cluster is running.
//!
//! A beat says that the cluster has a quorum, so a consistent read precedes each: an isolated or deposed leader writes none.
//! The backup doesn't depend on it, so a store that refuses it causes only a warning in the log.

use std::time::Duration;

use backup::stores::{Store, StoreError};
use backup::{Branch, Fingerprint, HEARTBEAT_INTERVAL, Heartbeat, Series};
use client::Consistency;
use futures::FutureExt as _;
use futures::future::join_all;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use super::Backup;
use super::source::{ReadError, within};
use crate::rng::backoff;
use crate::{Clock, generation};

/// The timeout of a question about the cluster.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

/// The delay before the quorum is asked again. A beat is then late by little more than the election.
const QUORUM_DELAY: Duration = Duration::from_secs(1);

/// How often a cluster without an authority is asked whether it has got one.
const AUTHORITY_DELAY: Duration = Duration::from_secs(300);

/// The pause after a store has refused to remove a beat. An immutable bucket keeps each for days.
const REMOVAL_DELAY: Duration = Duration::from_secs(3600);

/// Each so many beats, a second old one is removed. That clears a backlog within 10,000 requests a day.
const CATCH_UP_PERIOD: u64 = 4;

/// Who writes the beats.
struct Sender {
    cluster: Fingerprint,
    node: String,
}

/// Writes the beats of all destinations, until the future is dropped at the end of the term.
pub(super) async fn run(backup: &Backup<'_>, clock: &Clock) {
    let sender = &wait_for_sender(backup).await;
    let positions = 0..backup.settings.destinations.len();
    let loops = positions.map(|position| {
        backup.guard(position, move || keep_beating(backup, position, sender, clock).boxed())
    });
    join_all(loops).await;
}

/// Waits until the cluster has an authority. Without one it can't be rebuilt, and needs no heartbeat.
async fn wait_for_sender(backup: &Backup<'_>) -> Sender {
    let mut failures = 0_u32;
    loop {
        match read_sender(backup).await {
            Ok(Some(sender)) => return sender,
            Ok(None) => sleep(AUTHORITY_DELAY).await,
            Err(error) => {
                tracing::debug!("cannot identify the cluster for its heartbeat: {error}");
                failures = failures.saturating_add(1);
                sleep(backoff(failures)).await;
            }
        }
    }
}

async fn read_sender(backup: &Backup<'_>) -> Result<Option<Sender>, ReadError> {
    let client = backup.source.client;
    let options = backup.settings.reading(Consistency::Leader);
    let Some(first_root) = within(READ_TIMEOUT, client.first_root(&options)).await? else {
        return Ok(None);
    };
    let (node, datacenter) = match &backup.settings.server {
        // A server's own authority doesn't cover the endpoints of its agent.
        Some(host) => (host.node.clone(), host.datacenter.clone()),
        None => within(READ_TIMEOUT, client.agent_node_and_datacenter()).await?,
    };
    Ok(Some(Sender { cluster: Fingerprint::new(&first_root, &datacenter), node }))
}

async fn keep_beating(backup: &Backup<'_>, position: usize, sender: &Sender, clock: &Clock) {
    let store = &*backup.settings.destinations[position].store;
    let mut writer = Writer { store, sender, clock, last: None, removes_from: Instant::now() };
    let mut has_warned = false;
    loop {
        let generation = generation::read(backup.source.client, backup.settings).await;
        if backup.source.status(Consistency::Consistent).await.is_err() {
            sleep(QUORUM_DELAY).await;
            continue;
        }
        let series = Series {
            cluster: sender.cluster,
            generation: generation.unwrap_or(Branch::Unnamed),
            writer: backup.settings.rotator(),
        };
        let next_beat = Instant::now() + HEARTBEAT_INTERVAL;
        let base = backup.progress.get(|state| state.destinations[position].base);
        match writer.beat(series).await {
            Ok(()) => {
                has_warned = false;
                let _ = timeout_at(next_beat, writer.remove_old()).await;
            }
            // A new directory takes its first beat as soon as it has a snapshot.
            Err(StoreError::Vanished { .. }) => {
                let saved = backup
                    .progress
                    .until(|state| (state.destinations[position].base != base).then_some(()));
                let _ = timeout_at(next_beat, saved).await;
                continue;
            }
            Err(error) if !has_warned => {
                has_warned = true;
                tracing::warn!(
                    "Cannot write the heartbeat, so a rebuild from {} won't notice that this cluster is running: {error}",
                    store.describe()
                );
            }
            Err(_) => {}
        }
        sleep_until(next_beat).await;
    }
}

/// Writes the beats of one store.
struct Writer<'a> {
    store: &'a Store,
    sender: &'a Sender,
    clock: &'a Clock,
    /// The last beat that was sent. The store may have it even if that has failed.
    last: Option<(Series, Heartbeat)>,
    /// When the next removal may be tried.
    removes_from: Instant,
}

impl Writer<'_> {
    async fn beat(&mut self, series: Series) -> Result<(), StoreError> {
        let (last_counter, oldest) = match &self.last {
            Some((last_series, last)) if *last_series == series => (last.counter, last.oldest),
            Some(_) | None => self.resume(series).await?,
        };
        let heartbeat = Heartbeat {
            counter: last_counter.saturating_add(1),
            generation: series.generation,
            node: self.sender.node.clone(),
            oldest,
        };
        let written = self.store.write_heartbeat(series, &heartbeat).await;
        self.last = Some((series, heartbeat));
        written
    }

    /// Returns the last counter of an earlier leader, and the oldest one that is yet to be removed.
    async fn resume(&self, series: Series) -> Result<(u64, u64), StoreError> {
        // It exceeds any counter that has begun at 1, or at an earlier time.
        let seconds = Duration::from_nanos(self.clock.now()).as_secs();
        let stored = match self.store.list_heartbeats().await {
            Ok(all) => all.into_iter().find(|stored| stored.series == series),
            Err(StoreError::AccessDenied { .. }) => return Ok((seconds, seconds)),
            Err(error) => return Err(error),
        };
        let Some(stored) = stored else { return Ok((0, 1)) };
        let content = self.store.read_heartbeat(stored).await;
        let last = content.ok().and_then(|content| Heartbeat::decode(&content));
        // The key decides the order, whatever the content says.
        let counter = stored.counter.or(last.as_ref().map(|last| last.counter)).unwrap_or(seconds);
        Ok((counter, last.map_or(counter, |last| last.oldest)))
    }

    /// Removes the oldest beat, if beats have keys of their own.
    async fn remove_old(&mut self) {
        let Some((series, last)) = &mut self.last else { return };
        if !self.store.numbers_heartbeats() {
            last.oldest = last.counter.saturating_add(1);
            return;
        }
        let removals = if last.counter.is_multiple_of(CATCH_UP_PERIOD) { 2 } else { 1 };
        for _ in 0..removals {
            if last.oldest >= last.counter || Instant::now() < self.removes_from {
                return;
            }
            match self.store.remove_heartbeat(*series, last.oldest).await {
                Ok(()) => last.oldest += 1,
                Err(error) => {
                    tracing::debug!("cannot remove an old heartbeat: {error}");
                    self.removes_from = Instant::now() + REMOVAL_DELAY;
                }
            }
        }
    }
}
