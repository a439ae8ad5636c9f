//! Keeps a server whose rebuild has not succeeded from starting empty.
//!
//! The service's configuration has neither `-init` nor `-restore`, so only the data directory can tell that a rebuild was meant.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use authority::directory::Directory;
use config::Settings;

use super::{has_foreign_log, restore, write_private};
use crate::run::data_dir;

/// Unlike [`restore::marker`], this file outlasts a failure, and never causes a removal. Older releases ignore it.
fn file(dir: &Path) -> PathBuf {
    Directory::of(dir).path().join("rebuild-intended")
}

/// Records that a rebuild begins, unless the data directory has a cluster. Call it before any step that can fail.
///
/// # Errors
/// If the data directory is in use, or can't be written.
pub fn intend_rebuild(settings: &Settings) -> Result<()> {
    let is_new =
        |dir: &&Path| matches!(Directory::of(dir).load(), Ok(None)) && !has_foreign_log(dir);
    let dir = settings.node.data_dir.as_deref().filter(|_| settings.server.enabled);
    let Some(path) = dir.filter(is_new).map(file) else { return Ok(()) };
    let _lock = data_dir::open(settings)?;
    write_private(&path, b"").with_context(|| format!("writing {}", path.display()))
}

/// Fails if a rebuild has begun here. For a server without an identity.
pub(super) fn check(dir: &Path) -> Result<()> {
    ensure!(
        !(file(dir).exists() || restore::marker(dir).exists()) || has_foreign_log(dir),
        "{} has an unfinished rebuild; repeat it with -init -restore, or empty the directory to give it up",
        dir.display()
    );
    Ok(())
}

/// Removes the record, once the agent has an identity. A record that stays has no effect then.
pub(super) fn forget(dir: &Path) {
    let _ = std::fs::remove_file(file(dir));
}
