//! Creates and locks the data directory.

pub(super) mod behavior_file;
pub(crate) mod datacenter_file;
pub(super) mod kept_files;
mod loopback_file;
pub(super) mod node_id;
pub(crate) mod original_data;
pub(crate) mod start_files;

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use config::Settings;

use super::say;

/// Creates, locks and checks the data directory, if there is one. The returned file holds the lock.
pub(super) fn open(settings: &Settings) -> anyhow::Result<Option<fs::File>> {
    let lock = acquire(settings)?;
    check(settings)?;
    mark(settings)?;
    Ok(lock)
}

/// Like [`open`], without the check for the state of HashiCorp's program, and without marking the directory.
pub(super) fn acquire(settings: &Settings) -> anyhow::Result<Option<fs::File>> {
    refuse_unsafe(settings)?;
    let Some(dir) = &settings.node.data_dir else {
        return Ok(None);
    };
    create_private(dir)?;
    lock(dir).map(Some)
}

/// Records in a directory that has passed its checks what later starts must know of these settings.
pub(super) fn mark(settings: &Settings) -> anyhow::Result<()> {
    behavior_file::record(settings);
    match &settings.node.data_dir {
        Some(dir) if settings.server.enabled => {
            loopback_file::record(dir, !settings.is_reachable())
        }
        Some(_) | None => Ok(()),
    }
}

/// Fails if the settings would lose a protection, or turn one on only by half.
pub(super) fn refuse_unsafe(settings: &Settings) -> anyhow::Result<()> {
    behavior_file::refuse_conflicts(settings)?;
    let refusals = &settings.diagnostics.refusals;
    anyhow::ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
    Ok(config::refuse_open_ports(settings)?)
}

/// Fails if a server would start empty beside the state of HashiCorp's program.
pub(super) fn check(settings: &Settings) -> anyhow::Result<()> {
    if let Some(dir) = settings.node.data_dir.as_ref().filter(|_| settings.server.enabled)
        && let Some(warning) = original_data::check(dir)?
    {
        say(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}

/// Creates a directory that only its owner can access, since it holds the cluster's secrets.
pub(super) fn create_private(dir: &Path) -> anyhow::Result<()> {
    use std::os::unix::fs::DirBuilderExt as _;
    let created = fs::DirBuilder::new().recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("creating the data directory {}", dir.display()))
}

/// Locks the directory until the returned file is dropped, since two agents would overwrite each other's files.
///
/// The operating system releases the lock when the process exits, even after a crash.
fn lock(dir: &Path) -> anyhow::Result<fs::File> {
    let opened = fs::File::open(dir)
        .with_context(|| format!("opening the data directory {}", dir.display()))?;
    match opened.try_lock() {
        Ok(()) => Ok(opened),
        Err(fs::TryLockError::WouldBlock) => {
            anyhow::bail!("the data directory {} is in use by another agent", dir.display())
        }
        // Some file systems do not support locks.
        Err(fs::TryLockError::Error(reason)) => {
            tracing::warn!(
                "cannot make sure that no other agent uses the data directory {}: {reason}",
                dir.display()
            );
            Ok(opened)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_data_directory_belongs_to_one_agent() {
        let dir = tempfile::tempdir().unwrap();
        let held = lock(dir.path()).unwrap();
        let reason = lock(dir.path()).unwrap_err().to_string();
        assert!(reason.ends_with("is in use by another agent"), "{reason}");
        drop(held);
        lock(dir.path()).unwrap();
    }
}
