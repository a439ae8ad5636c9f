//! Records whether a server listens only on loopback, so that it stays there while its settings name no address.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::Path;

use anyhow::Context as _;
use config::settings::loopback::FILE;

use crate::layout::LOG_DIR;

/// Creates or removes the file. A new server must have it on disk before its log, which would otherwise open it.
pub(super) fn record(data_dir: &Path, is_loopback: bool) -> anyhow::Result<()> {
    let path = data_dir.join(FILE);
    let changed = if is_loopback {
        File::create_new(&path).and_then(|_| File::open(data_dir)?.sync_all())
    } else {
        fs::remove_file(&path)
    };
    match changed {
        Err(error) if matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {
            Ok(())
        }
        // The settings of such a server name its address, and a full disk must not stop its start.
        Err(error) if data_dir.join(LOG_DIR).join("identity").exists() => {
            tracing::warn!("cannot update {}: {error}", path.display());
            Ok(())
        }
        changed => changed.with_context(|| format!("updating {}", path.display())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_file_follows_the_last_start() {
        let dir = tempfile::tempdir().unwrap();
        for is_loopback in [false, true, true, false] {
            record(dir.path(), is_loopback).unwrap();
            assert_eq!(dir.path().join(FILE).exists(), is_loopback);
        }
    }
}
