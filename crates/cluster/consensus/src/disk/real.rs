//! Files in a directory of the file system.

mod file;
mod folder;
mod kept;
mod surroundings;

use std::fs;
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use locks::{Mutex, MutexGuard};
use platform::disk_wait;
use rustix::fs::FlockOperation;

use file::{OpenFiles, RealFile};
use kept::Kept;
pub use surroundings::{Keep, Rule, Surroundings};

use super::reclaim::Reclaimer;
use super::{Disk, File, Scope, Workers};

/// Lock file of the directory. It is never removed: otherwise two processes could lock different files of this name.
const LOCK_FILE: &str = "lock";

/// A directory of the file system.
#[derive(Debug)]
pub struct RealDisk {
    path: PathBuf,
    /// Kept open for [`Disk::sync_dir`].
    directory: Mutex<Arc<fs::File>>,
    /// The locked file; closing it releases the lock.
    lock: Mutex<Option<fs::File>>,
    files: Mutex<OpenFiles>,
    reclaimer: Arc<Reclaimer>,
    kept: Option<Kept>,
}

impl RealDisk {
    /// Opens a directory. Creates it with mode 0700 if it doesn't exist.
    pub fn open(path: &Path) -> io::Result<Self> {
        folder::create(path)?;
        Ok(Self {
            path: path.to_path_buf(),
            directory: Mutex::new(Arc::new(fs::File::open(path)?)),
            lock: Mutex::new(None),
            files: Mutex::default(),
            reclaimer: Arc::default(),
            kept: None,
        })
    }

    fn path(&self, name: &str) -> PathBuf {
        self.path.join(name)
    }

    fn directory(&self) -> Arc<fs::File> {
        Arc::clone(&self.directory.lock())
    }

    fn files(&self) -> MutexGuard<'_, OpenFiles> {
        self.files.lock()
    }

    fn is_kept(&self, name: &str) -> bool {
        self.kept.as_ref().is_some_and(|kept| kept.has_rule_for(name))
    }

    /// Returns the file of this name if a disk that keeps its files has it open.
    fn held(&self, name: &str) -> Option<Arc<RealFile>> {
        self.kept.as_ref()?.file(name)
    }

    fn record(&self, name: &str, file: Option<&Arc<RealFile>>) {
        if let Some(kept) = &self.kept {
            kept.record(name, file);
        }
    }

    fn open_shared(&self, name: &str) -> io::Result<Arc<RealFile>> {
        if self.is_kept(name) {
            return self.held(name).ok_or_else(|| rustix::io::Errno::NOENT.into());
        }
        self.open_path(name).inspect(|file| self.record(name, Some(file)))
    }

    fn open_path(&self, name: &str) -> io::Result<Arc<RealFile>> {
        // Locked first, so that the file can't be retired before it is registered.
        let mut files = self.files();
        files.register(fs::File::options().read(true).write(true).open(self.path(name))?)
    }
}

/// Opens the lock file of a directory, and locks it.
fn lock_file(directory: &Path) -> io::Result<fs::File> {
    let file = fs::File::options()
        .create(true)
        .truncate(false)
        .write(true)
        .mode(0o600)
        .open(directory.join(LOCK_FILE))?;
    rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive)?;
    Ok(file)
}

fn create_file(path: &Path) -> io::Result<fs::File> {
    fs::File::options().read(true).write(true).create(true).truncate(true).mode(0o600).open(path)
}

/// Returns the names of the files in a directory, without the lock file.
fn file_names(directory: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        // Skips other names than UTF-8 and anything but files.
        if let Ok(name) = entry.file_name().into_string()
            && name != LOCK_FILE
            && entry.file_type()?.is_file()
        {
            names.push(name);
        }
    }
    Ok(names)
}

impl Disk for RealDisk {
    fn lock(&self) -> io::Result<()> {
        let mut lock = self.lock.lock();
        // A second open file of this process couldn't take the lock.
        if lock.is_none() {
            *lock = Some(lock_file(&self.path)?);
        }
        Ok(())
    }

    fn list(&self) -> io::Result<Vec<String>> {
        let mut names = match file_names(&self.path) {
            Err(_) if self.kept.is_some() && !self.path.is_dir() => Vec::new(),
            names => names?,
        };
        if let Some(kept) = &self.kept {
            names.retain(|name| !kept.has_rule_for(name));
            names.extend(kept.files().into_iter().map(|(name, _)| name));
        }
        names.sort_unstable();
        Ok(names)
    }

    fn open(&self, name: &str) -> io::Result<Arc<dyn File>> {
        Ok(self.open_shared(name)?)
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn File>> {
        let file = self.change(|| {
            let created = create_file(&self.path(name))?;
            let file = self.files().register(created)?;
            self.record(name, Some(&file));
            Ok(file)
        })?;
        Ok(file)
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        // The caller closes the file, after the next change can begin.
        let _held = self.held(name);
        let remove = || fs::remove_file(self.path(name)).inspect(|()| self.record(name, None));
        if self.is_kept(name) { self.change(remove) } else { remove() }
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
        let _replaced = self.held(to);
        self.change(|| {
            let mut file = self.held(from);
            match &file {
                Some(file) if !file.is_at(&self.path(from))? => self.copy_back(from, file)?,
                None if self.is_kept(to) => file = Some(self.open_path(from)?),
                Some(_) | None => {}
            }
            fs::rename(self.path(from), self.path(to))?;
            self.record(from, None);
            self.record(to, file.as_ref());
            Ok(())
        })
    }

    fn sync_dir(&self) -> io::Result<()> {
        disk_wait::during(|| self.directory().sync_all())
    }

    fn keep_files(&self, scope: Scope) -> io::Result<bool> {
        disk_wait::during(|| self.keep(scope))
    }

    fn location(&self) -> String {
        self.path.display().to_string()
    }

    fn free_bytes(&self) -> Option<u64> {
        // Some network file systems report no size at all.
        let space = rustix::fs::fstatvfs(&*self.directory()).ok().filter(|it| it.f_blocks > 0)?;
        Some(space.f_bavail.saturating_mul(space.f_frsize))
    }

    fn workers(&self) -> Workers {
        Workers::Threads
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
