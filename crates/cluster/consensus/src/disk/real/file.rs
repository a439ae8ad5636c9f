//! An open file of the file system, which all its handles share.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::{Arc, OnceLock, Weak};

use locks::Mutex;
use platform::disk_wait;
use rustix::fs::FallocateFlags;

use super::folder;
use crate::disk::reclaim::Reclaimer;
use crate::disk::{File, is_out_of_space};

/// Size of one write of zeros, and of one step of a copy.
const PIECE_BYTES: usize = 256 << 10;

/// The open files by device and inode. All handles of a file are one value, so that the last of them is known.
#[derive(Debug, Default)]
pub(super) struct OpenFiles(BTreeMap<(u64, u64), Weak<RealFile>>);

impl OpenFiles {
    /// Returns the handle that the file already has, or a new one.
    pub(super) fn register(&mut self, file: fs::File) -> io::Result<Arc<RealFile>> {
        let inode = folder::inode(&file.metadata()?);
        self.0.retain(|_, handle| handle.strong_count() > 0);
        let known = self.0.entry(inode).or_default();
        let handle = known.upgrade().unwrap_or_else(|| {
            let file = Mutex::new(Arc::new(file));
            Arc::new(RealFile { file, writing: Mutex::new(()), retired: OnceLock::new() })
        });
        *known = Arc::downgrade(&handle);
        Ok(handle)
    }

    /// Records the inode of a handle after [`RealFile::move_to`]. Another file may get the former one.
    pub(super) fn moved(&mut self, handle: &Arc<RealFile>) -> io::Result<()> {
        let weak = Arc::downgrade(handle);
        self.0.retain(|_, other| !other.ptr_eq(&weak));
        self.0.insert(folder::inode(&handle.file().metadata()?), weak);
        Ok(())
    }
}

#[derive(Debug)]
pub(super) struct RealFile {
    /// Never locked during I/O.
    file: Mutex<Arc<fs::File>>,
    /// Locked during a change of the content, so that a copy misses none.
    writing: Mutex<()>,
    /// Set when the file has been removed by [`Disk::retire`](crate::Disk::retire).
    pub(super) retired: OnceLock<Arc<Reclaimer>>,
}

impl RealFile {
    fn file(&self) -> Arc<fs::File> {
        Arc::clone(&self.file.lock())
    }

    fn write<T>(&self, write: impl FnOnce(&fs::File) -> T) -> T {
        let _writing = self.writing.lock();
        write(&self.file())
    }

    /// Returns whether this path names the file.
    pub(super) fn is_at(&self, path: &Path) -> io::Result<bool> {
        folder::leads_to(path, &self.file())
    }

    /// Copies the content into an empty file durably, calls `publish`, and from then on uses the copy.
    pub(super) fn move_to(
        &self,
        copy: fs::File,
        publish: impl FnOnce() -> io::Result<()>,
    ) -> io::Result<()> {
        self.write(|file| {
            disk_wait::during(|| copy_content(file, &copy).and_then(|()| publish()))?;
            *self.file.lock() = Arc::new(copy);
            Ok(())
        })
    }
}

fn copy_content(from: &fs::File, to: &fs::File) -> io::Result<()> {
    let len = from.metadata()?.len();
    reserve(to, len)?;
    let mut buffer = vec![0; PIECE_BYTES];
    for offset in (0..len).step_by(PIECE_BYTES) {
        let piece = &mut buffer[..piece_len(len - offset)];
        from.read_exact_at(piece, offset)?;
        to.write_all_at(piece, offset)?;
    }
    to.sync_data()
}

fn piece_len(left: u64) -> usize {
    usize::try_from(left).map_or(PIECE_BYTES, |left| left.min(PIECE_BYTES))
}

fn reserve(file: &fs::File, len: u64) -> io::Result<()> {
    let before = file.metadata()?.len();
    let added = len.saturating_sub(before);
    if let Err(error) = rustix::fs::fallocate(file, FallocateFlags::empty(), before, added) {
        // A part may have been allocated, with the last space of the disk.
        file.set_len(before)?;
        if is_out_of_space(&error.into()) {
            return Err(error.into());
        }
    }
    file.set_len(len)
}

impl Drop for RealFile {
    fn drop(&mut self) {
        if let Some(reclaimer) = self.retired.get()
            && let Ok(file) = self.file.get_mut().try_clone()
        {
            reclaimer.free(file);
        }
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file().metadata()?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        disk_wait::during(|| self.file().read_exact_at(out, offset))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        self.write(|file| disk_wait::during(|| file.write_all_at(bytes, offset)))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.write(|file| file.set_len(len))
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        self.write(|file| reserve(file, len))
    }

    fn write_zeros(&self, len: u64) -> io::Result<()> {
        let zeros = vec![0; PIECE_BYTES];
        let mut offsets = (0..len).step_by(PIECE_BYTES);
        self.write(|file| {
            offsets.try_for_each(|at| file.write_all_at(&zeros[..piece_len(len - at)], at))
        })
    }

    fn sync_data(&self) -> io::Result<()> {
        disk_wait::during(|| self.file().sync_data())
    }
}
