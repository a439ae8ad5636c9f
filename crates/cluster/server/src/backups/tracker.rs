//! What one server knows of backups beyond the log.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use locks::Mutex;
use model::backup::{Coverage, Report, Role, Rows, Status, StoreLocation, Wanted};
use model::history::{HistoryState, RecordId};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::destinations::{self, DESTINATIONS_MAX, Destinations};
use super::spellings::Spellings;
use super::store_tests::Tests;
use crate::access::Resolver;
use crate::leadership::LeaderTracker;
use crate::local::LocalServer;
use crate::proposer::Proposer;
use crate::trust::Trust;

/// The most samples of the end of history.
const SAMPLES_MAX: usize = 256;

/// How long an instance counts as running after its report.
const HOLDER_TTL: Duration = Duration::from_secs(30);

/// The state of backups on one server, and what their requests and duties work with.
pub(crate) struct BackupTracker {
    pub(super) local: Arc<LocalServer>,
    pub(super) leadership: Arc<LeaderTracker>,
    pub(super) resolver: Arc<Resolver>,
    pub(super) proposer: Arc<Proposer>,
    pub(super) trust: Arc<Trust>,

    /// The table while this server leads, and since when it does.
    table: Mutex<Option<(Destinations, u64)>>,
    /// The rows until the log has any.
    first_rows: Rows,
    pub(super) tests: Mutex<Tests>,
    /// The configured stores, and those with which the leader compares them.
    pub(super) spellings: Mutex<Spellings>,
    /// The last verdict of another leader, and when it came.
    pub(super) told: Mutex<Option<(Instant, Status)>>,
    /// The end of history at each tick, oldest first, from which lags are measured without a read of the journal.
    samples: Mutex<VecDeque<RecordId>>,
    /// When each instance has last reported to be in charge.
    holders: Mutex<BTreeMap<String, Instant>>,
    /// What each destination can restore, and when that was reported.
    coverages: Mutex<BTreeMap<StoreLocation, (Instant, Coverage)>>,
    /// The agents that this leader [waits for](crate::restore::absentees).
    pub(crate) absent_agents: Mutex<Vec<String>>,
    pub(super) wanted: Mutex<Wanted>,
    /// Whether this process has given its cluster the first settings.
    pub(super) has_founded: AtomicBool,
    /// Orders the changes of the settings.
    pub(super) configuring: tokio::sync::Mutex<()>,
    /// Orders the writes of rows.
    pub(super) recording: tokio::sync::Mutex<()>,
    changed: Notify,
}

/// A term of this server as the leader. Its table ends with it.
pub(crate) struct Term<'a>(&'a BackupTracker);

impl Drop for Term<'_> {
    fn drop(&mut self) {
        *self.0.table.lock() = None;
        self.0.tests.lock().answers.clear();
        self.0.samples.lock().clear();
        self.0.absent_agents.lock().clear();
    }
}

impl BackupTracker {
    pub(crate) fn new(
        local: Arc<LocalServer>,
        leadership: Arc<LeaderTracker>,
        resolver: Arc<Resolver>,
        proposer: Arc<Proposer>,
        trust: Arc<Trust>,
        first_rows: Rows,
    ) -> Self {
        let tests = Mutex::new(Tests::new(&local.config.backup));
        Self {
            local,
            leadership,
            resolver,
            proposer,
            trust,
            table: Mutex::default(),
            first_rows,
            tests,
            spellings: Mutex::default(),
            told: Mutex::default(),
            samples: Mutex::default(),
            holders: Mutex::default(),
            coverages: Mutex::default(),
            absent_agents: Mutex::default(),
            wanted: Mutex::default(),
            has_founded: AtomicBool::new(false),
            configuring: tokio::sync::Mutex::default(),
            recording: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Begins a term. The state must have the entries of all earlier ones.
    pub(crate) fn lead(&self, now_ms: u64) -> Term<'_> {
        let table = self.recorded();
        *self.table.lock() = Some((table, now_ms));
        *self.told.lock() = None;
        Term(self)
    }

    /// Returns since when this server leads.
    pub(super) fn elected_ms(&self) -> Option<u64> {
        self.table.lock().as_ref().map(|it| it.1)
    }

    fn recorded(&self) -> Destinations {
        let view = self.local.state.view();
        Destinations(view.backup_rows().map_or(&self.first_rows, |it| &**it).clone())
    }

    /// Reads the leader's table, or on another server the rows of the log.
    pub(super) fn read<T>(&self, read: impl FnOnce(&Destinations) -> T) -> T {
        if let Some((table, _)) = &*self.table.lock() {
            return read(table);
        }
        read(&self.recorded())
    }

    /// Changes the leader's table, and wakes those that wait for a change. That of a deposed leader is lost.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Destinations) -> T) -> T {
        let result = match &mut *self.table.lock() {
            Some((table, _)) => change(table),
            None => change(&mut Destinations::default()),
        };
        self.notify();
        result
    }

    pub(super) fn notify(&self) {
        self.changed.notify_waiters();
    }

    /// Completes at the next change of the table, the settings, the number of the tests, or the index that a sync wants.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Notes that an instance is running, and returns those that are in charge.
    pub(super) fn hear(&self, report: &Report) -> Vec<String> {
        let (mut holders, instance) = (self.holders.lock(), destinations::name(&report.instance));
        holders.retain(|name, heard| *name != instance && heard.elapsed() < HOLDER_TTL);
        if report.role != Role::Standby && holders.len() < DESTINATIONS_MAX {
            holders.insert(instance, Instant::now());
        }
        holders.keys().cloned().collect()
    }

    /// Notes what the destinations of a report can restore.
    pub(super) fn note_coverage(&self, report: &Report) {
        let mut all = self.coverages.lock();
        all.retain(|_, (heard, _)| heard.elapsed() < HOLDER_TTL);
        for part in &report.destinations {
            let location = destinations::location(&part.name);
            let has_room = all.len() < DESTINATIONS_MAX || all.contains_key(&location);
            if let Some(coverage) = part.coverage.as_ref().filter(|_| has_room) {
                all.insert(location, (Instant::now(), coverage.clone().bounded()));
            }
        }
    }

    /// Returns what a destination can restore, while its writer still reports that.
    pub(super) fn coverage(&self, location: &StoreLocation) -> Option<Coverage> {
        let all = self.coverages.lock();
        all.get(location).filter(|(heard, _)| heard.elapsed() < HOLDER_TTL).map(|it| it.1.clone())
    }

    /// Notes the end of history.
    pub(super) fn sample(&self, history: Option<&HistoryState>) {
        let stored = |table: &Destinations| {
            table.live().filter_map(|(_, it)| it.position).map(|it| it.1).min()
        };
        let stored = self.read(stored).unwrap_or(u64::MAX);
        let mut samples = self.samples.lock();
        let Some(last) = history.map(|it| it.last) else { return samples.clear() };
        samples.retain(|it| stored < it.index && it.index < last.index);
        // The oldest one measures the lag of a destination that has stopped.
        if samples.len() >= SAMPLES_MAX {
            samples.remove(1);
        }
        samples.push_back(last);
    }

    pub(super) fn samples(&self) -> Vec<RecordId> {
        self.samples.lock().iter().copied().collect()
    }
}
