//! The calls to a directory's file system. Each of them may block for ever.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use platform::file::{Existing, close, rename, sync_directory};

use super::exclusive;
use super::owner::{as_owner, hand_over};
use crate::{Creation, Entry, KeyKind, Query};

/// The prefix of incomplete files. The leading dot hides them in listings.
const UNFINISHED: &str = ".consul-unfinished-";

/// The minimum age of a stale file: a younger one may not be locked yet.
const STALE_AFTER: Duration = Duration::from_secs(3600);

/// Returns a new name for an incomplete file.
pub(super) fn hidden_name() -> String {
    format!("{UNFINISHED}{:016x}", rand::random::<u64>())
}

/// A hidden file, which is removed unless it is published.
#[derive(Debug)]
pub(super) struct Unfinished {
    file: File,
    name: Hidden,
}

#[derive(Debug)]
struct Hidden {
    folder: PathBuf,
    path: PathBuf,
}

impl Drop for Hidden {
    fn drop(&mut self) {
        let _ = as_owner(&self.folder, || fs::remove_file(&self.path));
    }
}

impl Unfinished {
    pub(super) fn create(folder: &Path) -> io::Result<Self> {
        let path = folder.join(hidden_name());
        let file = as_owner(folder, || {
            remove_stale(folder);
            // A snapshot contains all secrets of the cluster.
            let file = File::options().write(true).create_new(true).mode(0o600).open(&path)?;
            hand_over(folder, &file);
            Ok(file)
        })?;
        // The lock marks the file as in use for the lifetime of this process. Some file systems don't support locks.
        if let Err(error) = file.try_lock() {
            tracing::debug!("cannot lock {}: {error}", path.display());
        }
        Ok(Self { file, name: Hidden { folder: folder.to_owned(), path } })
    }

    pub(super) fn write(mut self, bytes: &[u8]) -> io::Result<Self> {
        self.file.write_all(bytes).map(|()| self)
    }

    /// Gives the file its key, durably.
    pub(super) fn publish(self, key: &str, kind: KeyKind) -> io::Result<()> {
        let existing = if kind == KeyKind::New { Existing::Keep } else { Existing::Replace };
        self.finish(key, |path, target| rename(path, target, existing))
    }

    /// Like [`Self::publish`], unless another writer has the key. `content` is what the file has.
    pub(super) fn publish_new(self, key: &str, content: &[u8]) -> io::Result<Creation> {
        self.finish(key, |path, target| exclusive::publish(path, target, content))
    }

    /// Closes the file and creates the folders of its key. `give_name` gets its present path and its new one.
    fn finish<T: Send>(
        self,
        key: &str,
        give_name: impl Fn(&Path, &Path) -> io::Result<T> + Sync,
    ) -> io::Result<T> {
        let Self { file, name } = self;
        close(file)?;
        let Hidden { folder, path } = &name;
        let target = folder.join(key);
        as_owner(folder, || {
            create_below(folder, target.parent().unwrap_or(folder))?;
            give_name(path, &target)
        })
    }
}

/// Creates the folders between the store's directory and `below`.
fn create_below(folder: &Path, below: &Path) -> io::Result<()> {
    let Some(parent) = below.parent().filter(|_| below != folder && !below.is_dir()) else {
        return Ok(());
    };
    create_below(folder, parent)?;
    match fs::create_dir(below) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => return Ok(()),
        created => created?,
    }
    hand_over(folder, &File::open(below)?);
    sync_directory(parent)
}

/// Removes incomplete files of processes that were killed. Errors are ignored, since the files do no harm.
fn remove_stale(folder: &Path) {
    for entry in fs::read_dir(folder).into_iter().flatten().flatten() {
        let is_unfinished = entry.file_name().to_str().is_some_and(|it| it.starts_with(UNFINISHED));
        let path = entry.path();
        if is_unfinished && is_stale(&path).unwrap_or(false) {
            match fs::remove_file(&path) {
                Ok(()) => tracing::info!("removed the incomplete file {}", path.display()),
                Err(error) => tracing::debug!("cannot remove {}: {error}", path.display()),
            }
        }
    }
}

/// Returns whether an incomplete file is old and no running process holds its lock.
fn is_stale(path: &Path) -> io::Result<bool> {
    // Doesn't follow symbolic links, which this program never creates.
    let metadata = fs::symlink_metadata(path)?;
    let age = metadata.modified()?.elapsed().unwrap_or_default();
    Ok(metadata.is_file() && age > STALE_AFTER && File::open(path)?.try_lock().is_ok())
}

/// Removes a file, and its folder if that is empty then.
pub(super) fn remove(folder: &Path, key: &str) -> io::Result<()> {
    as_owner(folder, || {
        if_exists(fs::remove_file(folder.join(key)))?;
        if let Some((parent, _)) = key.rsplit_once('/') {
            let _ = fs::remove_dir(folder.join(parent));
        }
        Ok(())
    })
}

fn if_exists<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

/// Lists files. A missing folder is empty, but the store's own directory must exist.
pub(super) fn list(folder: &Path, query: &Query, progress: &AtomicU64) -> io::Result<Vec<Entry>> {
    as_owner(folder, || {
        let mut found = Vec::new();
        // The keys that are yet to be visited, the first one last.
        let mut pending = vec![query.folder.to_owned()];
        while let Some(key) = pending.pop().filter(|_| found.len() < query.limit) {
            progress.fetch_add(1, Ordering::Relaxed);
            let path = folder.join(&key);
            if key.is_empty() {
                pending = children(&path, &key, query, progress)?;
            } else if key.ends_with('/') {
                pending
                    .extend(if_exists(children(&path, &key, query, progress))?.unwrap_or_default());
            } else if let Some(file) = if_exists(fs::symlink_metadata(path))? {
                found.push(Entry {
                    key,
                    size: file.len(),
                    modified_at: file.modified()?,
                    version: None,
                    is_regular: file.is_file(),
                });
            }
        }
        Ok(found)
    })
}

/// Returns the wanted keys and folders in a folder, in descending order.
fn children(
    path: &Path,
    key: &str,
    query: &Query,
    progress: &AtomicU64,
) -> io::Result<Vec<String>> {
    let mut keys = Vec::new();
    for entry in fs::read_dir(path)? {
        progress.fetch_add(1, Ordering::Relaxed);
        let Ok(name) = entry?.file_name().into_string() else { continue };
        let (file, folder) = (format!("{key}{name}"), format!("{key}{name}/"));
        if (query.select)(&file) {
            keys.extend((file > query.after).then_some(file));
        } else if !key.is_empty() && (query.select)(&folder) {
            keys.extend(
                (folder > query.after || query.after.starts_with(&folder)).then_some(folder),
            );
        }
    }
    keys.sort_unstable_by(|one, other| other.cmp(one));
    Ok(keys)
}
