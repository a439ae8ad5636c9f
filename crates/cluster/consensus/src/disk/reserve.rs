//! The reserve: a file without content, which gives up its space when a write finds the disk full.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use locks::{Mutex, MutexGuard};

use super::{Disk, File, Scope, Workers, is_out_of_space};

/// Name of the file that holds space for the case of a full disk. Every release removes `*.tmp` at its start, which leaves room for the start itself.
pub const RESERVE_FILE: &str = "reserve.tmp";

/// Space that is released beyond the bytes of a write, for partial blocks and metadata.
const MARGIN_BYTES: u64 = 16 << 10;

/// Space that is held for later writes.
#[derive(Debug)]
pub(crate) struct Reserve {
    disk: Arc<dyn Disk>,
    /// Locked until released space has been used, so that it isn't reserved again in between.
    file: Mutex<Option<Arc<dyn File>>>,
    len: AtomicU64,
}

impl Reserve {
    /// Creates an empty reserve.
    pub(crate) fn new(disk: Arc<dyn Disk>) -> Self {
        Self { disk, file: Mutex::default(), len: AtomicU64::new(0) }
    }

    fn file(&self) -> MutexGuard<'_, Option<Arc<dyn File>>> {
        self.file.lock()
    }

    /// Returns the bytes that it holds.
    pub(crate) fn bytes(&self) -> u64 {
        self.len.load(Ordering::Acquire)
    }

    /// Sets its size. After an error it keeps what it had.
    pub(crate) fn resize(&self, len: u64) -> io::Result<()> {
        let mut slot = self.file();
        let file = match &*slot {
            Some(file) => file,
            None => slot.insert(self.disk.create(RESERVE_FILE)?),
        };
        if len > self.bytes() {
            file.reserve(len)?;
        } else {
            file.set_len(len)?;
        }
        self.len.store(len, Ordering::Release);
        Ok(())
    }

    /// Runs a write of about `bytes`. While the disk is full, releases space down to `floor` and repeats the write.
    pub(crate) fn lend<T>(
        &self,
        bytes: u64,
        floor: u64,
        mut write: impl FnMut() -> io::Result<T>,
    ) -> io::Result<T> {
        let mut result = write();
        if !result.as_ref().is_err_and(is_out_of_space) {
            return result;
        }
        let slot = self.file();
        while let Some(file) = &*slot
            && self.bytes() > floor
            && result.as_ref().is_err_and(is_out_of_space)
        {
            let len = self.bytes().saturating_sub(bytes + MARGIN_BYTES).max(floor);
            file.set_len(len)?;
            self.len.store(len, Ordering::Release);
            result = write();
        }
        result
    }

    /// Returns the directory, for new files that may take the reserve down to `floor`.
    pub(crate) fn disk(self: &Arc<Self>, floor: u64) -> Arc<dyn Disk> {
        Arc::new(Borrowing { inner: Arc::clone(&self.disk), reserve: Arc::clone(self), floor })
    }
}

/// A directory or file whose writes use the reserve.
#[derive(Debug)]
struct Borrowing<T: ?Sized> {
    inner: Arc<T>,
    reserve: Arc<Reserve>,
    floor: u64,
}

impl Disk for Borrowing<dyn Disk> {
    fn lock(&self) -> io::Result<()> {
        self.inner.lock()
    }

    fn list(&self) -> io::Result<Vec<String>> {
        self.inner.list()
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        self.inner.open(name)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let inner = self.reserve.lend(0, self.floor, || self.inner.create(name))?;
        Ok(Arc::new(Borrowing { inner, reserve: Arc::clone(&self.reserve), floor: self.floor }))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        self.inner.remove(name)
    }

    fn retire(&self, name: &str) -> io::Result<()> {
        self.inner.retire(name)
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        self.reserve.lend(0, self.floor, || self.inner.rename(from, to))
    }

    fn sync_dir(&self) -> io::Result<()> {
        self.inner.sync_dir().map_err(super::failed_sync)
    }

    fn keep_files(&self, scope: Scope) -> io::Result<bool> {
        self.inner.keep_files(scope)
    }

    fn location(&self) -> String {
        self.inner.location()
    }

    fn free_bytes(&self) -> Option<u64> {
        self.inner.free_bytes()
    }

    fn is_volatile(&self) -> bool {
        self.inner.is_volatile()
    }

    fn workers(&self) -> Workers {
        self.inner.workers()
    }

    fn sync_delay(&self) -> Duration {
        self.inner.sync_delay()
    }

    fn is_stalled(&self) -> bool {
        self.inner.is_stalled()
    }
}

impl File for Borrowing<dyn File> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        self.inner.read_at(offset, out)
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.reserve.lend(bytes.len() as u64, self.floor, || self.inner.write_at(offset, bytes))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.inner.sync_data().map_err(super::failed_sync)
    }
}
