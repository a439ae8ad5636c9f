//! What the process and its server tell each other about backups. The process runs the engine, and has the credentials.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use model::backup::Settings;
use rpc::Cluster;

use super::BackupTracker;
use super::destinations::{self, Destinations, RemovedStore};
use crate::generation::Generations;

/// The interval at which a cluster's first leader looks for the generation that it is about to start.
const GENERATION_POLL: Duration = Duration::from_millis(50);

/// The order to run the engine.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct BackupAssignment {
    /// The term in which this server leads.
    pub term: u64,
    /// The cluster's generation.
    pub generation: protocol::GenerationTag,
    /// The settings, with at least one store.
    pub settings: Arc<Settings>,
}

/// The order to record in the stores which of them the cluster has left, and to which it has returned.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordsAssignment {
    /// The term in which this server leads.
    pub term: u64,
    /// The cluster's generation.
    pub generation: protocol::GenerationTag,
    /// The settings, which may have no store.
    pub settings: Arc<Settings>,
    /// The stores that need the record of their removal; none until the upgrade is finished.
    pub removed: Vec<RemovedStore>,
}

/// A server's handle for the work on backups.
#[derive(Clone)]
pub struct Backups {
    tracker: Arc<BackupTracker>,
    generations: Arc<Generations>,
    cluster: Cluster,
}

impl fmt::Debug for Backups {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backups")
    }
}

impl Backups {
    pub(crate) fn new(
        tracker: Arc<BackupTracker>,
        generations: Arc<Generations>,
        cluster: Cluster,
    ) -> Self {
        Self { tracker, generations, cluster }
    }

    /// Returns the handle for the engine's requests, which need no token.
    pub fn cluster(&self) -> Cluster {
        self.cluster.clone()
    }

    /// Returns the replicated settings; `None` while this server knows no leader, and so may not have the current ones.
    pub fn settings(&self) -> Option<Arc<Settings>> {
        let BackupTracker { local, leadership, .. } = &*self.tracker;
        let is_current = leadership.leads()
            || (!leadership.is_elected() && local.has_state() && leadership.knows_leader());
        is_current.then(|| local.state.view().backup().cloned().unwrap_or_default())
    }

    /// Returns what the engine is to do, as soon as that differs from `known`.
    pub async fn assignment(&self, known: Option<&BackupAssignment>) -> Option<BackupAssignment> {
        let assign = |term, generation, settings: Arc<Settings>| {
            (!settings.stores.is_empty()).then_some(BackupAssignment { term, generation, settings })
        };
        self.next_assignment(known, assign).await
    }

    /// Returns what is to be recorded in the stores, as soon as that differs from `known`.
    pub async fn records_assignment(
        &self,
        known: Option<&RecordsAssignment>,
    ) -> Option<RecordsAssignment> {
        let assign = |term, generation, settings: Arc<Settings>| {
            let removed = if self.tracker.local.has(protocol::Feature::ClosedStores) {
                self.tracker.read(|table| table.unclosed_stores(&settings.stores))
            } else {
                Vec::new()
            };
            Some(RecordsAssignment { term, generation, settings, removed })
        };
        self.next_assignment(known, assign).await
    }

    /// Waits for another assignment than `known`. Only the leader of a cluster with settings has one, which `assign` makes.
    async fn next_assignment<T: PartialEq>(
        &self,
        known: Option<&T>,
        assign: impl Fn(u64, protocol::GenerationTag, Arc<Settings>) -> Option<T>,
    ) -> Option<T> {
        let BackupTracker { local, leadership, .. } = &*self.tracker;
        loop {
            let (changed, elected) = (self.tracker.changed(), leadership.changed());
            let settings = local.state.view().backup().cloned();
            let settings = settings.filter(|_| leadership.leads());
            let (term, generation) = (leadership.term(), self.generations.ranked());
            let awaits_generation = settings.is_some() && generation.is_none();
            let now = settings.zip(generation);
            let now = now.and_then(|(settings, generation)| assign(term, generation, settings));
            if now.as_ref() != known {
                return now;
            }
            tokio::select! {
                biased;
                () = changed => {}
                () = elected => {}
                () = tokio::time::sleep(GENERATION_POLL), if awaits_generation => {}
            }
        }
    }

    /// Records that a removed store has got its record, or is to get none. The leader's duty writes that to the log.
    pub fn close_store(&self, removed: &RemovedStore) {
        let now_ms = self.tracker.local.clock.now_ms();
        self.tracker.update(|table| table.close(removed, now_ms));
    }

    /// Returns how long ago a store was removed.
    pub fn time_since(&self, removed: &RemovedStore) -> Duration {
        Duration::from_millis(self.tracker.local.clock.now_ms().saturating_sub(removed.version))
    }

    /// Waits until one of the servers' stores can restore the writes that precede the call.
    pub async fn caught_up(&self, store: &str) {
        let state = &self.tracker.local.state;
        let wanted = state.view().history().map_or(0, |history| history.last.index);
        loop {
            let changed = self.tracker.changed();
            let current = state.view().history().map(|history| history.timeline.id);
            let has_writes = self.tracker.read(|table| {
                let Some(entry) = table.of_store(store) else { return false };
                let Some((timeline, index)) = entry.position else { return false };
                entry.snapshot > 0
                    && !entry.needs_base
                    && Some(timeline) == current
                    && index >= wanted
            });
            if has_writes {
                return;
            }
            changed.await;
        }
    }

    /// Returns the ends of the cluster's recent timelines; `None` until a leader has recorded a finished level.
    pub fn timeline_ends(&self) -> Option<Vec<model::history::TimelineEnd>> {
        self.tracker.local.state.view().timeline_ends()
    }

    /// Returns the id of the newest snapshot that a leader has saved to a store.
    pub fn newest_snapshot(&self, store: &str) -> Option<u64> {
        let newest = |table: &Destinations| Some(table.of_store(store)?.snapshot);
        self.tracker.read(newest).filter(|id| *id > 0)
    }

    /// Returns the recipients that a leader has found to be retired.
    pub fn retired_recipients(&self) -> Vec<String> {
        self.tracker.read(|it| it.0.retired.clone())
    }

    /// Returns whether the cluster has saved to a store since it was added.
    pub fn has_saved(&self, store: &str) -> bool {
        self.tracker.read(|it| it.of_store(store).is_some_and(|it| it.is_used || it.snapshot > 0))
    }

    /// Returns the number of the last request for a test of the stores, as soon as it differs from `known`.
    pub async fn wanted_test(&self, known: Option<u64>) -> u64 {
        loop {
            let changed = self.tracker.changed();
            let number = self.tracker.tests.lock().number;
            if Some(number) != known {
                return number;
            }
            changed.await;
        }
    }

    /// Records this server's test of a store, which began after the request with this number.
    pub fn set_tested(&self, store: &str, number: u64, failure: Option<&str>) {
        let settings = self.tracker.local.state.view().backup().cloned().unwrap_or_default();
        let tested = &mut self.tracker.tests.lock().own.stores;
        tested.retain(|it, _| settings.stores.contains(it));
        tested.insert(store.to_owned(), (number, failure.map(destinations::sentence)));
    }
}
