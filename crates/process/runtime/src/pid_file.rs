//! The agent's PID file.

use std::fs;
use std::io::{ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// A file that holds the process ID and is removed on drop.
#[derive(Debug)]
pub struct PidFile(PathBuf);

impl PidFile {
    /// Fails if the file exists, and is something else.
    pub fn check(path: &Path) -> anyhow::Result<()> {
        anyhow::ensure!(
            !has_other_content(path),
            "the pid file {} exists, and holds no process id; remove it, or name another file",
            path.display()
        );
        Ok(())
    }

    /// Writes the file, unless [`Self::check`] fails.
    pub fn write(path: &Path) -> anyhow::Result<Self> {
        Self::check(path)?;
        match fs::write(path, std::process::id().to_string()) {
            // An agent on a full disk still answers reads.
            Err(error)
                if matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded) =>
            {
                tracing::error!("cannot write the pid file {}: {error}", path.display());
            }
            written => {
                written.with_context(|| format!("writing the pid file {}", path.display()))?
            }
        }
        Ok(Self(path.to_owned()))
    }
}

/// Returns whether a file has anything but a number. A power failure may leave zero bytes in its place.
fn has_other_content(path: &Path) -> bool {
    let mut head = Vec::new();
    if path.is_file()
        && let Ok(file) = fs::File::open(path)
    {
        let _ = file.take(4096).read_to_end(&mut head);
    }
    head.iter().any(|byte| !byte.is_ascii_digit() && !byte.is_ascii_whitespace() && *byte != 0)
}

impl Drop for PidFile {
    fn drop(&mut self) {
        if let Err(error) = fs::remove_file(&self.0) {
            tracing::warn!("cannot remove the pid file {}: {error}", self.0.display());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_replaces_only_a_process_id() {
        for (content, is_replaced) in [("", true), ("12\n", true), ("\0\0", true), ("key", false)] {
            let dir = tempfile::tempdir().unwrap();
            let path = dir.path().join("pid");
            fs::write(&path, content).unwrap();
            assert_eq!(PidFile::write(&path).is_ok(), is_replaced, "{content:?}");
            assert_eq!(path.exists(), !is_replaced, "{content:?}");
        }
    }
}
