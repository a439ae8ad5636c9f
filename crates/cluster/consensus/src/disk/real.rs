//! Files in a directory of the file system.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use locks::{Mutex, MutexGuard};
use platform::disk_wait;
use rustix::fs::{FallocateFlags, FlockOperation};

use super::reclaim::Reclaimer;
use super::{Disk, File, Workers, is_out_of_space};

/// Lock file of the directory. It is never removed: otherwise two processes could lock different files of this name.
const LOCK_FILE: &str = "lock";

/// Size of one write of zeros.
const ZEROS: usize = 256 << 10;

/// A directory of the file system.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// Kept open for [`Disk::sync_dir`].
    directory: fs::File,
    /// The locked file; closing it releases the lock.
    lock: Mutex<Option<fs::File>>,
    files: Mutex<OpenFiles>,
    reclaimer: Arc<Reclaimer>,
}

impl RealDisk {
    /// Opens a directory. Creates it with mode 0700 if it doesn't exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        let is_new = !path.exists();
        fs::DirBuilder::new().recursive(true).mode(0o700).create(path)?;
        if is_new
            && let Some(parent) = path.parent().filter(|parent| !parent.as_os_str().is_empty())
        {
            fs::File::open(parent)?.sync_all()?;
        }
        let directory = fs::File::open(path)?;
        Ok(Self {
            path: path.to_path_buf(),
            directory,
            lock: Mutex::new(None),
            files: Mutex::default(),
            reclaimer: Arc::default(),
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn files(&self) -> MutexGuard<'_, OpenFiles> {
        self.files.lock()
    }

    fn open_shared(&self, name: &str) -> io::Result<Arc<RealFile>> {
        // Locked first, so that the file can't be retired before it is registered.
        let mut files = self.files();
        files.register(fs::File::options().read(true).write(true).open(self.path(name))?)
    }
}

/// The open files by device and inode. All handles of a file are one value, so that the last of them is known.
#[derive(Debug, Default)]
struct OpenFiles(BTreeMap<(u64, u64), Weak<RealFile>>);

impl OpenFiles {
    /// Returns the handle that the file already has, or a new one.
    fn register(&mut self, file: fs::File) -> io::Result<Arc<RealFile>> {
        let metadata = file.metadata()?;
        self.0.retain(|_, handle| handle.strong_count() > 0);
        let known = self.0.entry((metadata.dev(), metadata.ino())).or_default();
        let handle = known
            .upgrade()
            .unwrap_or_else(|| Arc::new(RealFile { file, retired: OnceLock::new() }));
        *known = Arc::downgrade(&handle);
        Ok(handle)
    }
}

impl Disk for RealDisk {
    fn lock(&self) -> io::Result<()> {
        let mut lock = self.lock.lock();
        if lock.is_some() {
            // A second open file of this process couldn't take the lock.
            return Ok(());
        }
        let file = fs::File::options()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(self.path(LOCK_FILE))?;
        rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
        *lock = Some(file);
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = Vec::new();
        for entry in fs::read_dir(&self.path)? {
            let entry = entry?;
            // Skips other names than UTF-8 and anything but files.
            if let Ok(name) = entry.file_name().into_string()
                && name != LOCK_FILE
                && entry.file_type()?.is_file()
            {
                names.push(name);
            }
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.open_shared(name)?)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = fs::File::options()
            .read(true)
            .write(true)
            .create(true)
            .truncate(true)
            .mode(0o600)
            .open(self.path(name))?;
        Ok(self.files().register(file)?)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        fs::remove_file(self.path(name))
    }

    fn retire(&self, name: &str) -> io::Result<()> {
        // Without a free descriptor the file is freed at once.
        let handle = self.open_shared(name);
        self.remove(name)?;
        // Before the first truncation, or a crash could bring back a part of the file.
        self.sync_dir()?;
        if let Ok(handle) = handle {
            handle.retired.get_or_init(|| Arc::clone(&self.reclaimer));
        }
        Ok(())
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        fs::rename(self.path(from), self.path(to))
    }

    fn sync_dir(&self) -> io::Result<()> {
        disk_wait::during(|| self.directory.sync_all())
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }

    fn free_bytes(&self) -> Option<u64> {
        // Some network file systems report no size at all.
        let space = rustix::fs::fstatvfs(&self.directory).ok().filter(|it| it.f_blocks > 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn workers(&self) -> Workers {
        Workers::Threads
    }
}

#[derive(Debug)]
struct RealFile {
    file: fs::File,
    /// Set when the file has been removed by [`Disk::retire`].
    retired: OnceLock<Arc<Reclaimer>>,
}

impl Drop for RealFile {
    fn drop(&mut self) {
        if let Some(reclaimer) = self.retired.get()
            && let Ok(file) = self.file.try_clone()
        {
            reclaimer.free(file);
        }
    }
}

impl File for RealFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn read_at(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        disk_wait::during(|| self.file.read_exact_at(out, offset))
    }

    fn write_at(&self, offset: u64, bytes: &[u8]) -> io::Result<()> {
        disk_wait::during(|| self.file.write_all_at(bytes, offset))
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.file.set_len(len)
    }

    fn reserve(&self, len: u64) -> io::Result<()> {
        let before = self.len()?;
        let added = len.saturating_sub(before);
        if let Err(error) =
            rustix::fs::fallocate(&self.file, FallocateFlags::empty(), before, added)
        {
            // A part may have been allocated, with the last space of the disk.
            self.file.set_len(before)?;
            if is_out_of_space(&error.into()) {
                return Err(error.into());
            }
        }
        self.file.set_len(len)
    }

    fn write_zeros(&self, len: u64) -> io::Result<()> {
        let zeros = vec![0; ZEROS];
        let mut offset = 0;
        while offset < len {
            let piece = usize::try_from(len - offset).map_or(ZEROS, |left| left.min(ZEROS));
            self.file.write_all_at(&zeros[..piece], offset)?;
            offset += piece as u64;
        }
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        disk_wait::during(|| self.file.sync_data())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn handles_of_one_file_are_shared_across_renames() {
        let directory = tempfile::tempdir().unwrap();
        let disk = RealDisk::open(directory.path()).unwrap();
        let created = disk.create("a").unwrap();
        disk.rename("a", "b").unwrap();
        assert!(Arc::ptr_eq(&created, &disk.open("b").unwrap()));
        assert!(!Arc::ptr_eq(&created, &disk.create("a").unwrap()));
    }
}
