//! The folder in which a rebuild works. One rename commits it, so a data directory never has half of a rebuilt cluster.
//!
//! The service's configuration has neither `-init` nor `-restore`, so the folder also keeps the server from starting empty.

use std::fs::{self, File};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result};
use authority::directory::Directory;
use config::Settings;
use data_dir::layout::{HISTORY_DIR, LOG_DIR};
use data_dir::{earlier, has_log};

/// Its name during the work, and after the commit.
const STAGING: &str = "rebuilding";
const COMMITTED: &str = "rebuilt";

/// Records that a rebuild begins, unless the data directory has a cluster. Call it before any step that can fail.
///
/// # Errors
/// If the data directory is in use, or can't be written.
pub fn intend_rebuild(settings: &Settings) -> Result<()> {
    let Some(dir) = &settings.node.data_dir else { return Ok(()) };
    if !settings.server.enabled || !matches!(Directory::of(dir).load(), Ok(None)) || has_log(dir) {
        return Ok(());
    }
    let _lock = data_dir::open(settings)?;
    data_dir::create_private(&dir.join(STAGING))?;
    Ok(File::open(dir)?.sync_all()?)
}

/// Returns whether a rebuild has begun here.
pub fn is_begun(dir: &Path) -> bool {
    dir.join(STAGING).exists() || earlier::rebuild_markers(dir).iter().any(|marker| marker.exists())
}

/// Returns the folder in a data directory.
pub(crate) fn folder(dir: &Path) -> PathBuf {
    dir.join(STAGING)
}

/// Creates the folder, or removes what an earlier attempt has left there.
pub(crate) fn begin(dir: &Path) -> Result<()> {
    let staging = folder(dir);
    data_dir::create_private(&staging)?;
    for entry in fs::read_dir(&staging)? {
        remove(&entry?.path())?;
    }
    Ok(())
}

/// Makes the folder's contents those of the data directory.
pub(crate) fn commit(dir: &Path) -> Result<()> {
    fs::rename(dir.join(STAGING), dir.join(COMMITTED))
        .and_then(|()| File::open(dir)?.sync_all())?;
    complete(dir)
}

/// Returns whether [`complete`] has work to do.
pub(crate) fn is_committed(dir: &Path) -> bool {
    dir.join(COMMITTED).exists()
}

/// Moves the parts of a committed rebuild into their places, the identity last.
pub(crate) fn complete(dir: &Path) -> Result<()> {
    let committed = dir.join(COMMITTED);
    for part in
        [LOG_DIR, HISTORY_DIR, "identity"].iter().filter(|part| committed.join(part).exists())
    {
        remove(&dir.join(part))?;
        fs::rename(committed.join(part), dir.join(part))
            .and_then(|()| File::open(dir)?.sync_all())
            .with_context(|| format!("moving {part} out of {}", committed.display()))?;
    }
    remove(&committed)
}

/// Removes what says that a rebuild has begun, once the agent has an identity.
pub(crate) fn forget(dir: &Path) -> Result<()> {
    remove(&dir.join(STAGING))?;
    earlier::rebuild_markers(dir).iter().try_for_each(|marker| remove(marker))
}

/// Gives up the cluster of a data directory: moves its parts into a new folder, the identity last. Returns that folder.
pub(crate) fn set_aside(dir: &Path) -> Result<PathBuf> {
    let aside = dir.join(format!("superseded-{}", identity::now_ms()));
    data_dir::create_private(&aside)?;
    for part in [LOG_DIR, HISTORY_DIR, "identity"].iter().filter(|part| dir.join(part).exists()) {
        fs::rename(dir.join(part), aside.join(part))
            .and_then(|()| File::open(dir)?.sync_all())
            .with_context(|| format!("moving {part} into {}", aside.display()))?;
    }
    Ok(aside)
}

/// Makes temporary files go into the data directory. A server may have no other place to write to, or only one in memory.
pub(crate) fn use_scratch(dir: &Path) -> Result<()> {
    let scratch = dir.join("scratch");
    data_dir::create_private(&scratch)?;
    let _ = tempfile::env::override_temp_dir(&scratch);
    Ok(())
}

/// Removes a file or a folder, if it exists.
pub(crate) fn remove(path: &Path) -> Result<()> {
    let removed: io::Result<()> =
        if path.is_dir() { fs::remove_dir_all(path) } else { fs::remove_file(path) };
    match removed {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("removing {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_commit_is_completed_from_wherever_it_was_interrupted() {
        let parts = [LOG_DIR, HISTORY_DIR, "identity"];
        for moved in 0..=parts.len() {
            let dir = tempfile::tempdir().unwrap();
            let dir = dir.path();
            begin(dir).unwrap();
            let staging = folder(dir);
            for part in parts {
                fs::create_dir_all(staging.join(part).join("new")).unwrap();
            }
            assert!(is_begun(dir) && !is_committed(dir));
            fs::rename(staging, dir.join(COMMITTED)).unwrap();
            for (at, part) in parts.iter().enumerate() {
                match at < moved {
                    true => fs::rename(dir.join(COMMITTED).join(part), dir.join(part)).unwrap(),
                    false => fs::create_dir_all(dir.join(part).join("old")).unwrap(),
                }
            }
            complete(dir).unwrap();
            assert!(
                parts.iter().all(|part| dir.join(part).join("new").exists()
                    && !dir.join(part).join("old").exists())
            );
            assert!(!is_begun(dir) && !is_committed(dir));
        }
    }
}
