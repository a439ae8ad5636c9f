//! Persists the node ID in the data directory.

use std::fs;
use std::io::{self, Read as _};
use std::path::Path;

use anyhow::Context as _;
use platform::file::{Readers, replace};

/// The file name, as in Consul 0.7.1.
pub(crate) const FILE: &str = "node-id";

/// The maximum number of bytes read: enough for an ID and a line break.
const LENGTH_MAX: u64 = 128;

/// Persists and returns the configured ID, or else returns the persisted one.
///
/// Without either, it creates and persists a random ID.
///
/// # Errors
/// If the file cannot be read or written, or does not contain a UUID.
pub fn resolve(data_dir: Option<&Path>, configured: Option<&str>) -> anyhow::Result<String> {
    let path = data_dir.map(|data_dir| data_dir.join(FILE));
    if let (Some(path), None) = (&path, configured)
        && let Some(stored) = read(path)?
    {
        return Ok(stored);
    }
    let random = || uuid::Builder::from_random_bytes(rand::random()).into_uuid().to_string();
    let id = configured.map_or_else(random, str::to_owned);
    // An unchanged ID isn't written again, so that the agent also starts on a full disk.
    if let Some(path) = &path
        && read(path).ok().flatten().is_none_or(|stored| !stored.eq_ignore_ascii_case(&id))
    {
        // A partial file would prevent the next start.
        replace(path, id.as_bytes(), Readers::ByUmask)
            .with_context(|| format!("writing the node ID to {}", path.display()))?;
    }
    Ok(id)
}

pub(crate) fn read(path: &Path) -> anyhow::Result<Option<String>> {
    let stored = match fs::File::open(path) {
        Ok(file) => wire::text::read(file.take(LENGTH_MAX)),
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
    fn a_generated_id_is_kept() {
        let dir = tempfile::tempdir().unwrap();
        let generate = |data_dir| resolve(data_dir, None).unwrap();
        let id = generate(Some(dir.path()));
        assert_eq!(generate(Some(dir.path())), id);
        assert_ne!(generate(None), id);
    }

    #[test]
    fn a_configured_id_is_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let data_dir = Some(dir.path());
        let id = "40e4a748-2192-161a-0510-9bf59fe950b5";
        assert_eq!(resolve(data_dir, Some(id)).unwrap(), id);
        assert_eq!(resolve(data_dir, None).unwrap(), id);
        let utf16: Vec<u8> =
            format!("\u{feff}{id}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        fs::write(dir.path().join(FILE), utf16).unwrap();
        assert_eq!(resolve(data_dir, None).unwrap(), id);
        fs::write(dir.path().join(FILE), "x".repeat(1000)).unwrap();
        let reason = resolve(data_dir, None).unwrap_err().to_string();
        assert!(
            reason.ends_with("does not contain a valid UUID; correct or remove it"),
            "{reason}"
        );
    }
}
