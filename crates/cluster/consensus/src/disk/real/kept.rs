//! Writes the files of a running server again if they vanish from their directory.
//!
//! A file that is open keeps its content when it loses its name. So the disk holds its files open, and copies them back.
//! The copies are the same byte for byte, so neither Raft nor the peers need to know. Until all are back, the directory can't
//! be changed and `keep_files` fails, so the log acknowledges nothing.

#![expect(clippy::disallowed_methods, reason = "runs on real disks, never in the simulation")]

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use locks::Mutex;

use super::file::RealFile;
use super::folder::{self, Folder};
use super::{LOCK_FILE, RealDisk, Surroundings, file_names, lock_file};
use crate::disk::{Scope, Vanished};
use crate::durable::IDENTITY_FILE;

/// Name of a copy until it is complete.
const COPY_FILE: &str = "copy.tmp";

/// How long nothing must have been removed before files are written again. Otherwise the remover would take those, too.
const QUIET: Duration = Duration::from_millis(100);

/// The most such pauses for one loss.
const QUIET_PAUSES_MAX: usize = 20;

/// How often a change of the directory is tried, if files vanish each time.
const ATTEMPTS_MAX: usize = 3;

/// The files that a disk keeps.
#[derive(Debug)]
pub(super) struct Kept {
    is_kept: fn(&str) -> bool,
    /// Never locked during I/O, so that readers don't wait for a copy.
    names: Mutex<Names>,
    /// Locked while the directory is verified or changed.
    watch: Mutex<Watch>,
}

#[derive(Debug, Default)]
struct Names {
    /// All files that are kept. For these names this is the truth, whatever the directory has.
    kept: BTreeMap<String, Arc<RealFile>>,
    /// Other files while they are open, since a rename may make them kept ones.
    others: BTreeMap<String, Weak<RealFile>>,
}

#[derive(Debug)]
struct Watch {
    folder: Folder,
    surroundings: Option<Surroundings>,
    loss: Option<Loss>,
}

/// A loss that is not repaired yet.
#[derive(Clone, Copy, Debug)]
struct Loss {
    noticed: Instant,
    has_failed: bool,
}

impl Kept {
    pub(super) fn has_rule_for(&self, name: &str) -> bool {
        (self.is_kept)(name)
    }

    /// Returns the open file of this name.
    pub(super) fn file(&self, name: &str) -> Option<Arc<RealFile>> {
        let names = self.names.lock();
        names.kept.get(name).cloned().or_else(|| names.others.get(name)?.upgrade())
    }

    /// Records which file has a name now, if any.
    pub(super) fn record(&self, name: &str, file: Option<&Arc<RealFile>>) {
        let mut names = self.names.lock();
        names.others.retain(|other, file| other != name && file.strong_count() > 0);
        let _before = names.kept.remove(name);
        match file {
            Some(file) if self.has_rule_for(name) => {
                names.kept.insert(name.to_owned(), Arc::clone(file));
            }
            Some(file) => {
                names.others.insert(name.to_owned(), Arc::downgrade(file));
            }
            None => {}
        }
        // Closing a file may take time.
        drop(names);
    }

    /// Returns the kept files. The identity comes last: no start accepts a log without it, so none uses a part of the copies.
    pub(super) fn files(&self) -> Vec<(String, Arc<RealFile>)> {
        let mut files = Vec::from_iter(self.names.lock().kept.clone());
        files.sort_by_key(|(name, _)| name == IDENTITY_FILE);
        files
    }
}

impl RealDisk {
    /// Makes the disk write its files again if they vanish: those whose names `is_kept` accepts, and its surroundings.
    ///
    /// From now on, only this disk may change such files. Each takes a file descriptor.
    pub fn keeping(
        mut self,
        is_kept: fn(&str) -> bool,
        surroundings: Option<Surroundings>,
    ) -> io::Result<Self> {
        let watch = Watch { folder: Folder::open(&self.path)?, surroundings, loss: None };
        let kept = Kept { is_kept, names: Mutex::default(), watch: Mutex::new(watch) };
        for name in file_names(&self.path)?.iter().filter(|name| is_kept(name)) {
            kept.record(name, Some(&self.open_path(name)?));
        }
        self.kept = Some(kept);
        Ok(self)
    }

    /// Implements [`Disk::keep_files`](crate::Disk::keep_files).
    pub(super) fn keep(&self, scope: Scope) -> io::Result<bool> {
        let Some(kept) = &self.kept else { return Ok(false) };
        self.repair_if_lost(kept, &mut kept.watch.lock(), scope)
    }

    /// Changes the directory, once it is complete.
    pub(super) fn change<T>(&self, mut change: impl FnMut() -> io::Result<T>) -> io::Result<T> {
        let Some(kept) = &self.kept else { return change() };
        let mut watch = kept.watch.lock();
        self.repair_if_lost(kept, &mut watch, Scope::Directory)?;
        for _ in 0..ATTEMPTS_MAX {
            let result = change();
            if result.is_ok() || !self.repair_if_lost(kept, &mut watch, Scope::Directory)? {
                return result;
            }
        }
        Err(Vanished::error(&self.path, &removed_again()))
    }

    /// Returns whether files were written again.
    fn repair_if_lost(&self, kept: &Kept, watch: &mut Watch, scope: Scope) -> io::Result<bool> {
        let directory = self.path.display();
        let known = watch.loss;
        let loss = match known {
            Some(loss) => loss,
            None if self.is_complete(kept, watch, scope)? => return Ok(false),
            None => {
                tracing::error!(%directory, "files of this server have vanished, writing them again");
                let noticed = Instant::now();
                watch.wait_until_quiet();
                Loss { noticed, has_failed: false }
            }
        };
        let written = self.write_again(kept, watch, loss.noticed).and_then(|()| {
            let is_complete = self.is_complete(kept, watch, Scope::WithSurroundings)?;
            is_complete.then_some(()).ok_or_else(removed_again)
        });
        watch.loss = written.is_err().then_some(Loss { has_failed: true, ..loss });
        match &written {
            Ok(()) => tracing::warn!(%directory, "the files of this server are complete again"),
            Err(_) if loss.has_failed => {}
            Err(error) => tracing::error!(
                %directory,
                %error,
                "cannot write the files of this server again, retrying; don't stop it before you have saved a snapshot"
            ),
        }
        written.map(|()| true).map_err(|cause| Vanished::error(&self.path, &cause))
    }

    fn is_complete(&self, kept: &Kept, watch: &mut Watch, scope: Scope) -> io::Result<bool> {
        let has_files = |_: &_| {
            for (name, file) in kept.files() {
                if !file.is_at(&self.path(&name))? {
                    return Ok(false);
                }
            }
            self.has_lock_file()
        };
        let stamp = watch.folder.stamp();
        Ok((watch.folder.is_verified(stamp) || watch.folder.verify(has_files)?)
            && watch.surroundings.as_mut().map_or(Ok(true), |it| it.is_complete(scope, stamp))?)
    }

    fn has_lock_file(&self) -> io::Result<bool> {
        let lock = self.lock.lock();
        lock.as_ref().map_or(Ok(true), |file| folder::leads_to(&self.path(LOCK_FILE), file))
    }

    fn write_again(&self, kept: &Kept, watch: &mut Watch, noticed: Instant) -> io::Result<()> {
        if let Some(surroundings) = &mut watch.surroundings {
            surroundings.write_again(noticed)?;
        }
        watch.folder.reopen(|_| Ok(()))?;
        *self.directory.lock() = Arc::clone(watch.folder.handle());
        if !self.has_lock_file()? {
            let locked = lock_file(&self.path).map_err(|error| match error.kind() {
                io::ErrorKind::WouldBlock => io::Error::other("another process uses the directory"),
                _ => error,
            })?;
            *self.lock.lock() = Some(locked);
        }
        // The path may lead to an older copy of the directory, or to that of another server.
        for name in file_names(&self.path)?.iter().filter(|name| kept.has_rule_for(name)) {
            let path = self.path(name);
            if !kept.file(name).map_or(Ok(false), |file| file.is_at(&path))? {
                folder::set_aside(&path)?;
            }
        }
        for (name, file) in kept.files() {
            if !file.is_at(&self.path(&name))? {
                // So that a power failure keeps the order.
                watch.folder.handle().sync_all()?;
                self.copy_back(&name, &file)?;
            }
        }
        watch.folder.handle().sync_all()
    }

    /// Gives an open file its name again, through a copy to which all its handles then refer.
    pub(super) fn copy_back(&self, name: &str, file: &Arc<RealFile>) -> io::Result<()> {
        let temporary = self.path(COPY_FILE);
        let copy = super::create_file(&temporary)?;
        let moved = file.move_to(copy, || fs::rename(&temporary, self.path(name)));
        // On a full disk a part of a copy takes space that others need.
        moved.inspect_err(|_| drop(fs::remove_file(&temporary)))?;
        self.files().moved(file)
    }
}

fn removed_again() -> io::Error {
    io::Error::other("something keeps removing them")
}

impl Watch {
    fn wait_until_quiet(&self) {
        let stamps = || (self.folder.stamp(), self.surroundings.as_ref().map(Surroundings::stamps));
        for _ in 0..QUIET_PAUSES_MAX {
            let before = stamps();
            std::thread::sleep(QUIET);
            if stamps() == before {
                return;
            }
        }
    }
}
