//! Storage interface: one directory of flat files, with durability guarantees.
//!
//! [`RealDisk`] keeps them in the file system, [`MemoryDisk`] in memory (for `-dev`),
//! `sim::SimDisk` in memory with faults from a seed.
//! All calls block. If [`Disk::workers`] returns [`Workers::Threads`], all but short ones are made on separate threads.

mod memory;
pub(crate) mod pacing;
mod real;
mod reclaim;
pub(crate) mod reserve;

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

pub use memory::MemoryDisk;
pub use real::{Keep, RealDisk, Rule, Surroundings};
pub use reserve::RESERVE_FILE;

/// One directory of flat files. File names are short and hold no `/`.
pub trait Disk: fmt::Debug + Send + Sync + 'static {
    /// Locks the directory against other processes until the disk is dropped.
    ///
    /// Fails with [`io::ErrorKind::WouldBlock`] while another process holds it.
    fn lock(&self) -> io::Result<()>;

    /// Returns the names of all files, sorted.
    fn list(&self) -> io::Result<Vec<String>>;

    /// Opens an existing file.
    fn open(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Creates an empty file, or truncates an existing one. Its name is durable only after [`Disk::sync_dir`].
    fn create(&self, name: &str) -> io::Result<Arc<dyn File>>;

    /// Removes a file; open handles stay usable.
    fn remove(&self, name: &str) -> io::Result<()>;

    /// Removes a large file durably; open handles stay usable. Its space may be freed later, to keep syncs quick.
    fn retire(&self, name: &str) -> io::Result<()> {
        self.remove(name)?;
        self.sync_dir()
    }

    /// Renames a file atomically, and replaces an existing one.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;

    /// Makes creations, removals and renames durable.
    fn sync_dir(&self) -> io::Result<()>;

    /// Makes sure that a start would find the files, by writing those again that have vanished. Returns whether any had.
    ///
    /// It takes a few microseconds if none has. After an error it may be repeated.
    fn keep_files(&self, _scope: Scope) -> io::Result<bool> {
        Ok(false)
    }

    /// Returns the path of the directory for messages.
    fn location(&self) -> String;

    /// Returns the space that files can still take, if it is known. A quota may allow less.
    fn free_bytes(&self) -> Option<u64> {
        None
    }

    /// Returns whether the files are lost when the process ends, so that nothing needs to be kept for a restart.
    fn is_volatile(&self) -> bool {
        false
    }

    /// Returns how blocking work must be run.
    fn workers(&self) -> Workers;

    /// Returns the duration of the next sync of a simulated disk, for which the caller sleeps before it.
    fn sync_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns whether the syncs of a simulated disk hang. The caller waits until they don't.
    fn is_stalled(&self) -> bool {
        false
    }
}

/// An open file with positional reads and writes, for use from several threads.
pub trait File: fmt::Debug + Send + Sync {
    /// Returns its length in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Returns whether it is empty.
    fn is_empty(&self) -> io::Result<bool> {
        Ok(self.len()? == 0)
    }

    /// Fills `out` from `offset`, or fails with [`io::ErrorKind::UnexpectedEof`].
    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()>;

    /// Writes all of `bytes` at `offset`. A gap after the old end is filled with zeros.
    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()>;

    /// Truncates the file, or extends it with zeros.
    fn set_len(&self, len: u64) -> io::Result<()>;

    /// Extends a file to `len`, and reserves that space if the file system can, so that other files can't take it.
    ///
    /// If the disk is full, it fails and the file keeps its length.
    fn reserve(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    /// Fills the file with zeros up to `len`, so that later writes don't have to allocate blocks.
    fn write_zeros(&self, len: u64) -> io::Result<()> {
        self.set_len(len)
    }

    /// Makes data and length durable. After a failure the state of all writes since the last success is unknown, so it must
    /// not be retried.
    fn sync_data(&self) -> io::Result<()>;
}

/// How the blocking work of a disk must be run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workers {
    /// On separate threads, since the calls block.
    Threads,
    /// As tasks of the runtime: the calls return at once, and threads would be outside the simulation.
    Tasks,
}

/// Which files [`Disk::keep_files`] must check now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scope {
    /// Those in the directory. Its [`Surroundings`] are checked a few times a second.
    Directory,
    /// Also those around it without which the server doesn't start.
    WithSurroundings,
}

/// The error of a disk whose files have vanished. The operation may be repeated.
#[derive(Debug, thiserror::Error)]
#[error("files in or beside {directory} have vanished and cannot be written again: {cause}")]
struct Vanished {
    directory: String,
    cause: String,
}

impl Vanished {
    fn error(directory: &Path, cause: &io::Error) -> io::Error {
        // Callers take `NotFound` for an absent file.
        let kind = if is_out_of_space(cause) { cause.kind() } else { io::ErrorKind::Other };
        let directory = directory.display().to_string();
        io::Error::new(kind, Self { directory, cause: cause.to_string() })
    }
}

/// Returns whether an operation failed because files have vanished, so that it can be repeated later.
pub(crate) fn has_vanished(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Vanished>())
}

/// Returns whether an operation failed because the disk or a quota is full, so that it can be repeated later.
pub(crate) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Wraps the error of a sync. A sync must not be repeated, even if it failed for lack of space.
pub(crate) fn failed_sync(error: io::Error) -> io::Error {
    io::Error::other(error)
}
