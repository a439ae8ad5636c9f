//! Persists the node ID in the data directory.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use anyhow::Context as _;

/// The file name, as in the original.
const FILE: &str = "node-id";

/// The maximum number of bytes read: enough for an ID and a line break.
const LENGTH_MAX: u64 = 64;

/// Persists and returns the configured ID, or else returns the persisted one. It never generates an ID.
///
/// # Errors
/// If the file cannot be read or written, or does not contain a UUID.
pub(super) fn resolve(
    data_dir: Option<&Path>,
    configured: Option<&str>,
) -> anyhow::Result<Option<String>> {
    let Some(path) = data_dir.map(|data_dir| data_dir.join(FILE)) else {
        return Ok(configured.map(str::to_owned));
    };
    if let Some(id) = configured {
        fs::write(&path, id)
            .with_context(|| format!("writing the node ID to {}", path.display()))?;
        return Ok(Some(id.to_owned()));
    }
    let mut stored = String::new();
    match fs::File::open(&path) {
        Ok(file) => file.take(LENGTH_MAX).read_to_string(&mut stored),
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => Err(error),
    }
    .with_context(|| format!("reading the node ID from {}", path.display()))?;
    let stored = stored.trim();
    anyhow::ensure!(
        model::parse_uuid(stored.as_bytes()).is_some(),
        "{} does not contain a valid UUID; correct or remove it",
        path.display()
    );
    Ok(Some(stored.to_lowercase()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_configured_id_is_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = Some(dir.path());
        let id = "40e4a748-2192-161a-0510-9bf59fe950b5";
        assert_eq!(resolve(data_dir, None).unwrap(), None);
        assert_eq!(resolve(data_dir, Some(id)).unwrap().as_deref(), Some(id));
        assert_eq!(resolve(data_dir, None).unwrap().as_deref(), Some(id));
        fs::write(dir.path().join(FILE), "x".repeat(1000)).unwrap();
        let reason = resolve(data_dir, None).unwrap_err().to_string();
        assert!(
            reason.ends_with("does not contain a valid UUID; correct or remove it"),
            "{reason}"
        );
        assert_eq!(resolve(None, None).unwrap(), None);
    }
}
