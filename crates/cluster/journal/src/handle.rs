//! The handle through which the state machine feeds a journal, and requests read it.

use std::sync::Arc;
use std::time::Duration;

use consensus::Disk;
use consensus::disk::Scope;
use locks::{Mutex, MutexGuard, watch};
use model::Index;
use state::history::WholeRecord;
use state::{StoreReader, View};
use tokio::sync::{Notify, Semaphore};

use crate::directory::Layout;
use crate::limits::Limits;
use crate::queue::{self, Queue};
use crate::reader::{Coverage, Reader};
use crate::task::WriterTask;
use crate::writer::Writer;

/// The longest wait of [`Journal::sync`].
const SYNC_TIMEOUT: Duration = Duration::from_secs(5);

/// The size of the queue from which the writer waits for no further records.
const BATCH_BYTES: u64 = 2 << 20;

/// The number of requests of other servers that are answered at the same time.
const ANSWERS_MAX: usize = 4;

/// A server's journal. Clones share it.
#[derive(Clone)]
pub struct Journal {
    pub(crate) shared: Arc<Shared>,
    /// Locked only in [`blocking`](crate::task::blocking) work.
    pub(crate) writer: Arc<Mutex<Writer>>,
}

impl std::fmt::Debug for Journal {
    /// Omits the records, which contain secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Journal")
            .field("disk", &self.shared.disk.location())
            .finish_non_exhaustive()
    }
}

/// What the state machine, the readers and the writer share.
pub(crate) struct Shared {
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) store: StoreReader,
    current: Mutex<Current>,
    /// Notified when the writer has work.
    pub(crate) wake: Notify,
    /// Notified when that work shouldn't wait for more.
    pub(crate) hurry: Notify,
    /// The number of the newest request for a sync that the writer has finished.
    pub(crate) synced: watch::Sender<u64>,
    newest: watch::Sender<Index>,
    pub(crate) answers: Semaphore,
}

/// The values that change together. Their lock is never held during I/O.
#[derive(Debug, Default)]
pub(crate) struct Current {
    pub(crate) queue: Queue,
    pub(crate) layout: Arc<Layout>,
    pub(crate) limits: Limits,
    /// The limits before those of a journal in memory were applied.
    configured: Limits,
    /// Bounds the queue.
    memory: model::MemoryShares,
    pub(crate) checkpoint_bytes: u64,
    pub(crate) reach: crate::reach::Reach,
    /// The number of requests for a sync.
    pub(crate) syncs: u64,
    /// The number of times that the state was replaced, or the journal discarded.
    pub(crate) installs: u64,
    /// The value of `installs` at a [`Journal::discard`] that the files have not followed yet.
    pub(crate) discard: Option<u64>,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock()
}

impl Shared {
    pub(crate) fn current(&self) -> MutexGuard<'_, Current> {
        lock(&self.current)
    }

    /// Starts the writer without a pause.
    pub(crate) fn wake_now(&self) {
        self.wake.notify_one();
        self.hurry.notify_one();
    }
}

impl Journal {
    /// Opens the journal of a store, and starts its writer on the current Tokio runtime.
    ///
    /// A disk that fails is logged and tried again; meanwhile its records are a gap.
    pub async fn start(
        disk: Arc<dyn Disk>,
        store: StoreReader,
        limits: Limits,
    ) -> (Self, WriterTask) {
        let shared = Arc::new(Shared {
            disk,
            store,
            current: Mutex::default(),
            wake: Notify::new(),
            hurry: Notify::new(),
            synced: watch::Sender::new(0),
            newest: watch::Sender::new(0),
            answers: Semaphore::new(ANSWERS_MAX),
        });
        let journal =
            Self { writer: Arc::new(Mutex::new(Writer::new(Arc::clone(&shared)))), shared };
        journal.set_limits(limits);
        let task = WriterTask::start(journal.clone()).await;
        (journal, task)
    }

    /// Replaces the limits. A journal in memory keeps at most [`Limits::MEMORY_BYTES_MAX`].
    pub fn set_limits(&self, mut limits: Limits) {
        self.shared.current().configured = limits;
        if self.shared.disk.is_volatile() {
            limits.max_bytes = limits.max_bytes.min(Limits::MEMORY_BYTES_MAX);
        }
        let mut current = self.shared.current();
        if std::mem::replace(&mut current.limits, limits).max_bytes < limits.max_bytes {
            current.reach.limit = None;
        }
        drop(current);
        self.shared.wake.notify_one();
    }

    /// Returns the limits that were set last.
    pub fn configured_limits(&self) -> Limits {
        self.shared.current().configured
    }

    /// Bounds the records that wait for the disk by their share of the memory.
    pub fn set_memory(&self, memory: model::MemoryShares) {
        self.shared.current().memory = memory;
    }

    /// Sets the size of the newest checkpoint, for which the journal leaves space.
    pub fn set_checkpoint_bytes(&self, bytes: u64) {
        self.shared.current().checkpoint_bytes = bytes;
    }

    /// Takes the whole record of an entry, before the store publishes that entry. It does no I/O.
    pub fn append(&self, record: WholeRecord) {
        let (bytes, record) = (queue::weigh(&record), Arc::new(record));
        let mut current = self.shared.current();
        let limits = current.limits;
        current.reach.note(&record, bytes, limits);
        let bytes_max = current.memory.bytes(model::Buffer::JournalQueue) as u64;
        if current.queue.push(record, bytes, bytes_max) {
            let is_batch = current.queue.bytes >= BATCH_BYTES;
            drop(current);
            if is_batch { self.shared.wake_now() } else { self.shared.wake.notify_one() }
        }
    }

    /// Reports that the store has published all entries that it has applied.
    pub fn published(&self) {
        let newest = self.shared.store.view().history().map_or(0, |state| state.last.index);
        if newest == 0 {
            let queue = &mut self.shared.current().queue;
            if queue.since != 0 {
                queue.reset(0);
                self.shared.wake_now();
            }
        }
        self.shared.newest.send_if_modified(|known| std::mem::replace(known, newest) != newest);
    }

    /// Reports that the store has installed a checkpoint.
    pub fn installed(&self) {
        if let Some(state) = self.shared.store.view().history() {
            let mut current = self.shared.current();
            current.queue.install(state);
            current.installs += 1;
            self.shared.wake_now();
        }
        self.published();
    }

    /// Turns all records into a gap, because they were made from a wrong state.
    pub fn discard(&self) {
        let mut current = self.shared.current();
        current.queue.drop_records();
        current.installs += 1;
        current.discard = Some(current.installs);
        self.shared.wake_now();
    }

    /// Waits until the records that it has taken are durable or lost, at most 5 s.
    pub async fn sync(&self) {
        let number = {
            let mut current = self.shared.current();
            current.syncs += 1;
            current.syncs
        };
        self.shared.wake_now();
        let mut synced = self.shared.synced.subscribe();
        let wait = tokio::time::timeout(SYNC_TIMEOUT, synced.wait_for(|done| *done >= number));
        if wait.await.is_err() {
            tracing::warn!(
                "the journal of history was not synced within {SYNC_TIMEOUT:?}; a crash may leave a gap in it"
            );
        }
    }

    /// Writes the files again that have vanished, or waits until the writer has. It blocks, and works after a stop too.
    pub fn keep_files(&self) -> std::io::Result<()> {
        self.shared.disk.keep_files(Scope::Directory).map(drop)
    }

    /// Returns the records up to the newest one of this view; `None` if history is disabled in it. It does no I/O.
    pub fn reader(&self, view: &View) -> Option<Reader> {
        Reader::new(&self.shared, view)
    }

    /// Returns what it has of the published state; `None` while history is disabled.
    pub fn coverage(&self) -> Option<Coverage> {
        self.reader(&self.shared.store.view()).map(|reader| reader.coverage())
    }

    /// Returns the warning of [`Reader::cut_short`] for the published state.
    pub fn cut_short(&self) -> Option<model::history::CutShort> {
        self.reader(&self.shared.store.view())?.cut_short()
    }

    /// Returns the large losses that the published state reports at this time.
    pub fn losses(&self, now_ms: u64) -> Vec<model::history::Loss> {
        self.shared.store.view().losses(now_ms)
    }

    /// Returns a watch of the newest record's index, which is 0 while history is disabled.
    ///
    /// It changes after the view with that record is published, so subscribe before taking a view.
    pub fn subscribe(&self) -> watch::Receiver<Index> {
        self.shared.newest.subscribe()
    }
}
