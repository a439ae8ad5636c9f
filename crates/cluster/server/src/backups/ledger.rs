//! One server's memory of backups, and what only the running process knows.
//!
//! The destinations outlast a restart in the rows of the log, and the servers' own entries in a file.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use consensus::{Disk, SideFile};
use locks::{Mutex, MutexGuard};
use model::backup::{Coverage, Report, Role, Rows, Settings, Status, Wanted};
use model::history::{HistoryState, RecordId};
use store::StoreReader;
use tokio::sync::Notify;
use tokio::sync::futures::Notified;
use tokio::time::Instant;

use super::memory::{self, DESTINATIONS_MAX, Memory};
use super::verdict::Facts;

/// The name of the file, beside the log.
const FILE: &str = "backups";

/// The most samples of the end of history.
const SAMPLES_MAX: usize = 256;

/// How long an instance counts as running after its report.
const HOLDER_TTL: Duration = Duration::from_secs(30);

pub(crate) struct Ledger {
    /// The memory, and the rows that it has last taken from the state.
    memory: Mutex<(Memory, Option<Arc<Rows>>)>,
    state: StoreReader,
    file: SideFile,
    /// What the file has. The lock orders its writes.
    saved: tokio::sync::Mutex<Memory>,
    /// The end of history at each tick, oldest first, from which lags are measured without a read of the journal.
    samples: Mutex<VecDeque<RecordId>>,
    /// When each instance has last reported to be in charge.
    holders: Mutex<BTreeMap<String, Instant>>,
    /// What each destination can restore, by its name, and when that was reported.
    coverages: Mutex<BTreeMap<String, (Instant, Coverage)>>,
    /// When another server has last sent its memory.
    heard: Mutex<Instant>,
    pub(super) wanted: Mutex<Wanted>,
    /// Whether this process has given its cluster the first settings.
    pub(super) has_founded: AtomicBool,
    /// Orders the changes of the settings.
    pub(super) configuring: tokio::sync::Mutex<()>,
    /// Orders the writes of rows.
    pub(super) recording: tokio::sync::Mutex<()>,
    changed: Notify,
}

impl Ledger {
    /// Reads the file. Without a readable one, the other servers and the next reports fill the memory.
    pub(crate) fn load(disk: &Arc<dyn Disk>, state: StoreReader) -> Self {
        let file = SideFile::new(Arc::clone(disk), FILE);
        let decode =
            |bytes: Vec<u8>| wire::compact::from_slice_skipping(&bytes).map_err(io::Error::other);
        let memory = file.read().and_then(|bytes| bytes.map(decode).transpose());
        let memory = memory.inspect_err(|error| {
            tracing::warn!("cannot read the destinations of backups from raft/{FILE}: {error}");
        });
        let memory: Memory = memory.ok().flatten().unwrap_or_default();
        Self {
            saved: tokio::sync::Mutex::new(memory.clone()),
            memory: Mutex::new((memory, None)),
            state,
            file,
            samples: Mutex::default(),
            holders: Mutex::default(),
            coverages: Mutex::default(),
            heard: Mutex::new(Instant::now()),
            wanted: Mutex::default(),
            has_founded: AtomicBool::new(false),
            configuring: tokio::sync::Mutex::default(),
            recording: tokio::sync::Mutex::default(),
            changed: Notify::new(),
        }
    }

    /// Writes the file, if the memory has changed.
    pub(crate) async fn save(&self) {
        // Until the log has the destinations, the file may have those that an earlier release has kept there.
        if self.state.view().backup_rows().is_none() {
            return;
        }
        let mut saved = self.saved.lock().await;
        let mut memory = self.read(Memory::without_rows);
        // They may be long, and a server repeats its tests when it starts. Any whole copy outweighs what is left.
        for entry in memory.servers.values_mut() {
            (entry.version, entry.failures, entry.tested) = Default::default();
        }
        if memory == *saved {
            return;
        }
        let mut bytes = Vec::new();
        memory.encode(&mut bytes);
        match self.file.replace(&bytes).await {
            Ok(()) => *saved = memory,
            Err(error) => tracing::warn!("cannot write raft/{FILE}: {error}"),
        }
    }

    /// Locks the memory, which then has the newest rows.
    fn lock(&self) -> MutexGuard<'_, (Memory, Option<Arc<Rows>>)> {
        let rows = self.state.view().backup_rows().cloned();
        let mut guard = self.memory.lock();
        if let Some(rows) =
            rows.filter(|it| guard.1.as_ref().is_none_or(|own| !Arc::ptr_eq(own, it)))
        {
            guard.0.merge(Rows::clone(&rows).into());
            guard.1 = Some(rows);
        }
        guard
    }

    pub(super) fn read<T>(&self, read: impl FnOnce(&Memory) -> T) -> T {
        read(&self.lock().0)
    }

    /// Changes the memory, and wakes those that wait for a change.
    pub(super) fn update<T>(&self, change: impl FnOnce(&mut Memory) -> T) -> T {
        let result = change(&mut self.lock().0);
        self.notify();
        result
    }

    pub(super) fn notify(&self) {
        self.changed.notify_waiters();
    }

    /// Completes at the next change of the memory, the settings, or the index that a sync wants.
    pub(super) fn changed(&self) -> Notified<'_> {
        self.changed.notified()
    }

    /// Takes another server's memory.
    pub(super) fn merge(&self, other: Memory) {
        *self.heard.lock() = Instant::now();
        self.update(|memory| memory.merge(other));
    }

    pub(super) fn unheard_for(&self) -> Duration {
        self.heard.lock().elapsed()
    }

    /// Notes that an instance is running, and returns those that are in charge.
    pub(super) fn hear(&self, report: &Report) -> Vec<String> {
        let (mut holders, instance) = (self.holders.lock(), memory::name(&report.instance));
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
            let name = memory::name(&part.name);
            let has_room = all.len() < DESTINATIONS_MAX || all.contains_key(&name);
            if let Some(coverage) = part.coverage.as_ref().filter(|_| has_room) {
                all.insert(name, (Instant::now(), coverage.clone().bounded()));
            }
        }
    }

    /// Returns what a destination can restore, while its writer still reports that.
    pub(super) fn coverage(&self, name: &str) -> Option<Coverage> {
        let all = self.coverages.lock();
        all.get(name).filter(|(heard, _)| heard.elapsed() < HOLDER_TTL).map(|it| it.1.clone())
    }

    /// Notes the end of history.
    pub(super) fn sample(&self, history: Option<&HistoryState>) {
        let stored =
            |memory: &Memory| memory.live().filter_map(|(_, it)| it.position).map(|it| it.1).min();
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

    pub(super) fn judge(
        &self,
        settings: Settings,
        history: Option<&HistoryState>,
        now_ms: u64,
    ) -> Status {
        let samples = Vec::from_iter(self.samples.lock().iter().copied());
        self.read(|memory| Facts { memory, history, samples: &samples, now_ms }.judge(settings))
    }
}
