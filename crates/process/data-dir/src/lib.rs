//! An agent's data directory: its lock, the small files beside the log, and what a stopped server has left there.
//!
//! Start with [`open`] and [`layout`].

pub mod datacenter_file;
pub mod earlier;
pub mod inspect;
pub mod kept_files;
pub mod layout;
mod logged;
mod loopback_file;
pub mod node_id;
pub mod original_data;
pub mod start_files;

use std::fs;
use std::path::Path;

use anyhow::Context as _;
use config::Settings;
use telemetry::logging::print_notice;

pub use self::inspect::has_log;

/// Creates, locks and checks the data directory, if there is one. The returned file holds the lock.
pub fn open(settings: &Settings) -> anyhow::Result<Option<fs::File>> {
    let lock = acquire(settings)?;
    check(settings)?;
    mark(settings)?;
    Ok(lock)
}

/// Like [`open`], without the check for the state of HashiCorp's program, and without marking the directory.
pub fn acquire(settings: &Settings) -> anyhow::Result<Option<fs::File>> {
    refuse_unsafe(settings)?;
    let Some(dir) = &settings.node.data_dir else {
        return Ok(None);
    };
    create_private(dir)?;
    lock(dir).map(Some)
}

/// Records in a directory that has passed its checks what later starts must know of these settings.
pub fn mark(settings: &Settings) -> anyhow::Result<()> {
    match &settings.node.data_dir {
        Some(dir) if settings.server.enabled => {
            loopback_file::record(dir, !settings.is_reachable())
        }
        Some(_) | None => Ok(()),
    }
}

/// Fails if the settings turn a protection on only by half.
pub fn refuse_unsafe(settings: &Settings) -> anyhow::Result<()> {
    let refusals = &settings.diagnostics.refusals;
    anyhow::ensure!(refusals.is_empty(), "{}", refusals.join("\n"));
    Ok(config::refuse_open_ports(settings)?)
}

/// Fails if a server would start empty beside the state of HashiCorp's program.
pub fn check(settings: &Settings) -> anyhow::Result<()> {
    if let Some(dir) = settings.node.data_dir.as_ref().filter(|_| settings.server.enabled)
        && let Some(warning) = original_data::check(dir)?
    {
        print_notice(&format!("==> WARNING: {warning}"));
    }
    Ok(())
}

/// Creates a directory that only its owner can access, since it holds the cluster's secrets.
pub fn create_private(dir: &Path) -> anyhow::Result<()> {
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
