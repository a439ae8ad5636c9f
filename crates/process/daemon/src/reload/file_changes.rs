//! `auto_reload_config`: notices changes of the configuration files and of the certificates.
//!
//! It polls, because notifications miss what Kubernetes and many tools do: they replace a link to a directory.

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

/// The most files of a directory that are compared.
const FILES_MAX: usize = 10_000;

/// Each file with its inode, size and time of modification.
type Versions = Vec<(PathBuf, Option<[i128; 4]>)>;

/// The files as they were at the last load.
pub(crate) struct FileChanges {
    paths: Vec<PathBuf>,
    loaded: Versions,
    /// The files at the last look.
    seen: Versions,
}

impl FileChanges {
    /// Notes the current state of the sources of the configuration, and of the operator's files for TLS.
    pub(crate) fn new(sources: &[PathBuf], settings: &config::Settings) -> Self {
        let own = settings.node.data_dir.as_deref().map(authority::directory::Directory::of);
        let files = [&settings.tls, settings.tls.for_https()]
            .map(|config| [&config.ca_file, &config.ca_path, &config.cert_file, &config.key_file]);
        let files = files
            .into_iter()
            .flatten()
            .flatten()
            .filter(|path| own.as_ref().is_none_or(|own| !path.starts_with(own.path())));
        Self::of(sources.iter().chain(files).cloned().collect())
    }

    fn of(paths: Vec<PathBuf>) -> Self {
        let loaded = versions(&paths);
        Self { paths, seen: loaded.clone(), loaded }
    }

    /// Completes when the files have changed, and then stayed the same for a moment: a certificate and its key are
    /// written one after the other.
    pub(crate) async fn settled(&mut self) {
        loop {
            scheduler::grid::sleep(INTERVAL).await;
            let paths = self.paths.clone();
            let Ok(now) = tokio::task::spawn_blocking(move || versions(&paths)).await else {
                continue;
            };
            if std::mem::replace(&mut self.seen, now) == self.seen && self.seen != self.loaded {
                return self.loaded.clone_from(&self.seen);
            }
        }
    }

    /// Follows other files after a reload. What changed during the reload still counts.
    pub(crate) fn follow(&mut self, new: Self) {
        if new.paths != self.paths {
            *self = new;
        }
    }
}

fn versions(paths: &[PathBuf]) -> Versions {
    let version = |path: &Path| {
        fs::metadata(path).ok().map(|metadata| {
            [
                metadata.ino().into(),
                metadata.size().into(),
                metadata.mtime().into(),
                metadata.mtime_nsec().into(),
            ]
        })
    };
    let files = paths.iter().flat_map(|path| match fs::read_dir(path) {
        Ok(entries) => entries
            .flatten()
            .map(|entry| entry.path())
            .filter(|path| is_read(path))
            .take(FILES_MAX)
            .collect(),
        Err(_) => vec![path.clone()],
    });
    let mut versions: Versions = files.map(|path| (path.clone(), version(&path))).collect();
    versions.sort();
    versions
}

/// Returns whether a file in a directory may be loaded. A log or a PID file beside them must not cause reloads.
fn is_read(path: &Path) -> bool {
    path.extension().is_some_and(|extension| {
        ["json", "hcl", "pem", "crt"].iter().any(|known| extension == *known)
    })
}

#[cfg(test)]
mod tests {
    use tokio::time::timeout;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_change_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let mut changes = FileChanges::of(vec![dir.path().to_owned()]);
        for (name, is_reported) in [("a.hcl", true), ("agent.log", false), ("b.json", true)] {
            fs::write(dir.path().join(name), "").unwrap();
            assert_eq!(
                timeout(10 * INTERVAL, changes.settled()).await.is_ok(),
                is_reported,
                "{name}"
            );
        }
    }
}
