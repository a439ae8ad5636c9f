//! The small files around the log that a server needs to start as itself, with copies in memory.
//!
//! Other parts of the agent write them, each by a rename. So a file is read again when its directory has changed.

#![expect(clippy::disallowed_methods, reason = "runs on real disks, never in the simulation")]

use std::collections::BTreeMap;
use std::fmt;
use std::fs::{self, Metadata, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use platform::file::{Readers, replace};

use super::folder::{self, Folder, Stamp};
use crate::disk::Scope;

/// Time between two checks of all directories.
const INTERVAL: Duration = Duration::from_millis(250);

/// A file that went so shortly before the others went with them.
const SAME_LOSS: Duration = Duration::from_secs(1);

/// Time after which the copy of a file is dropped that was removed on purpose.
const REMOVED_TTL: Duration = Duration::from_secs(60);

/// The size of the largest file that is copied.
const FILE_BYTES_MAX: u64 = 4 << 20;

/// When a file that has vanished is written again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keep {
    /// Always: nobody removes it on purpose while the server runs.
    Always,
    /// Only if it went with a directory, or with a file that is always kept.
    WithOthers,
    /// Never.
    Never,
}

/// The path of a directory within the root, and what is kept of each file name in it.
pub type Rule = (&'static str, fn(&str) -> Keep);

/// The directory that holds the one of the log, with some directories in it. A directory that was seen once is always kept.
#[derive(Debug)]
pub struct Surroundings {
    /// The root as it was at the start, whose lock the caller holds.
    first_root: Arc<fs::File>,
    /// The root comes first.
    directories: Vec<Directory>,
    next_check: Instant,
    /// Whether something is missing that is always kept.
    is_lost: bool,
    /// Whether another root has taken the place of the server's, so that its files may be another server's.
    is_root_new: bool,
}

#[derive(Debug)]
struct Directory {
    path: PathBuf,
    keep: fn(&str) -> Keep,
    /// `None` until it exists.
    folder: Option<Folder>,
    files: BTreeMap<String, SmallFile>,
    /// Whether a start needs it, so that [`Scope::WithSurroundings`] checks it.
    is_vital: bool,
}

struct SmallFile {
    stamp: Stamp,
    content: Vec<u8>,
    readers: Readers,
    /// When it was first found missing.
    removed: Option<Instant>,
}

impl fmt::Debug for SmallFile {
    /// Omits the content, which may be a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SmallFile").field("removed", &self.removed).finish_non_exhaustive()
    }
}

impl Surroundings {
    /// Reads the files of `root`, which the caller has locked with `flock`, and those of the directories in it.
    /// A start needs the root and the `vital` ones.
    pub fn open(
        root: &Path,
        keep: fn(&str) -> Keep,
        vital: &[Rule],
        others: &[Rule],
    ) -> io::Result<Self> {
        let directory = |path, keep, is_vital| Directory {
            path,
            keep,
            folder: None,
            files: BTreeMap::new(),
            is_vital,
        };
        let vital = vital.iter().map(|(name, keep)| directory(root.join(name), *keep, true));
        let others = others.iter().map(|(name, keep)| directory(root.join(name), *keep, false));
        let directories =
            std::iter::once(directory(root.to_owned(), keep, true)).chain(vital).chain(others);
        let mut this = Self {
            first_root: Arc::new(fs::File::open(root)?),
            directories: directories.collect(),
            next_check: Instant::now(),
            is_lost: false,
            is_root_new: false,
        };
        this.check_all()?;
        Ok(this)
    }

    pub(super) fn stamps(&self) -> Vec<Option<Stamp>> {
        self.directories.iter().map(|it| it.folder.as_ref()?.stamp()).collect()
    }

    /// Returns whether nothing is missing that is always kept. `log` is the present stamp of the log's directory, which
    /// saves a look at that one.
    pub(super) fn is_complete(&mut self, scope: Scope, log: Option<Stamp>) -> io::Result<bool> {
        if Instant::now() >= self.next_check {
            self.check_all()?;
        } else if scope == Scope::WithSurroundings {
            for directory in self.directories.iter_mut().filter(|it| it.is_vital) {
                let is_same = directory
                    .folder
                    .as_ref()
                    .is_none_or(|it| it.is_verified(log) || it.has_same_entries());
                self.is_lost |= !is_same && !directory.check()?;
            }
        }
        Ok(!self.is_lost)
    }

    fn check_all(&mut self) -> io::Result<()> {
        self.next_check = Instant::now() + INTERVAL;
        for directory in &mut self.directories {
            let is_same = directory.folder.as_ref().is_some_and(Folder::is_unchanged);
            self.is_lost |= !is_same && !directory.check()?;
        }
        Ok(())
    }

    /// Writes all again that has vanished in the loss that was noticed at this time.
    pub(super) fn write_again(&mut self, noticed: Instant) -> io::Result<()> {
        if !self.is_lost {
            self.check_all()?;
        }
        if !self.is_lost {
            return Ok(());
        }
        if let Some(root) = self.directories.first_mut().and_then(|it| it.folder.as_mut()) {
            self.is_root_new |= root.reopen(|new| lock(new, &self.first_root))?;
        }
        for directory in &mut self.directories {
            directory.write_again(noticed, self.is_root_new)?;
        }
        (self.is_lost, self.is_root_new) = (false, false);
        Ok(())
    }
}

/// Locks a new root against other agents.
fn lock(new: &fs::File, first: &fs::File) -> io::Result<()> {
    if folder::inode(&new.metadata()?) == folder::inode(&first.metadata()?) {
        return Ok(());
    }
    match new.try_lock() {
        Err(TryLockError::WouldBlock) => Err(io::Error::other("another agent uses the directory")),
        // Some file systems have no locks.
        Ok(()) | Err(TryLockError::Error(_)) => Ok(()),
    }
}

impl Directory {
    /// Copies the files that have changed, and returns whether nothing is missing that is always kept.
    fn check(&mut self) -> io::Result<bool> {
        let Self { path, keep, folder, files, is_vital: _ } = self;
        if folder.is_none() {
            *folder = Folder::open(path).ok();
        }
        let Some(folder) = folder else { return Ok(true) };
        folder.verify(|path| {
            // Without a free descriptor, new files wait for a later check.
            let listed = super::file_names(path).unwrap_or_default().into_iter();
            let new = listed.filter(|it| !files.contains_key(it) && keep(it) != Keep::Never);
            let names: Vec<String> = new.chain(files.keys().cloned()).collect();
            let mut is_complete = true;
            for name in names {
                let path = path.join(&name);
                match (folder::look_up(&path)?, files.get_mut(&name)) {
                    (Some(found), Some(file)) if file.is_copy_of(&found) => {}
                    (Some(found), _) => files.extend(read(&path, &found).map(|it| (name, it))),
                    (None, Some(_)) if keep(&name) == Keep::Always => is_complete = false,
                    (None, Some(file)) => file.removed = file.removed.or(Some(Instant::now())),
                    (None, None) => {}
                }
            }
            files.retain(|_, file| file.removed.is_none_or(|at| at.elapsed() < REMOVED_TTL));
            Ok(is_complete)
        })
    }

    fn write_again(&mut self, noticed: Instant, is_root_new: bool) -> io::Result<()> {
        let Some(folder) = &mut self.folder else { return Ok(()) };
        folder.reopen(|_| Ok(()))?;
        self.files.retain(|_, file| file.removed.is_none_or(|at| noticed < at + SAME_LOSS));
        for (name, file) in &self.files {
            let path = folder.path().join(name);
            if folder::look_up(&path)?.is_some() {
                if !is_root_new || fs::read(&path)? == file.content {
                    continue;
                }
                folder::set_aside(&path)?;
            }
            replace(&path, &file.content, file.readers)?;
        }
        Ok(())
    }
}

impl SmallFile {
    fn is_copy_of(&self, found: &Metadata) -> bool {
        self.removed.is_none() && self.stamp == Stamp::of(found)
    }
}

/// Copies a file. One that the server can't read is none that it has started with.
fn read(path: &Path, found: &Metadata) -> Option<SmallFile> {
    let is_small = found.is_file() && found.len() <= FILE_BYTES_MAX;
    let content = is_small.then(|| fs::read(path))?.ok()?;
    let readers = if found.mode() & 0o004 == 0 { Readers::Owner } else { Readers::ByUmask };
    Some(SmallFile { stamp: Stamp::of(found), content, readers, removed: None })
}
