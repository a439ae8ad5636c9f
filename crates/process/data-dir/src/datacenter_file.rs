//! Records the datacenter beside a server's log, so that no server serves the data of another datacenter.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use config::Settings;
use doctor::facts::DatacenterMismatch;

/// The file is in `raft/`, so that it is copied and removed with the log.
const FILE: &str = "raft/datacenter";

/// The maximum number of bytes read.
const LENGTH_MAX: u64 = 1024;

/// Fails if a server has the log of another datacenter. It blocks, and must not be called within a runtime.
pub fn check(settings: &Settings) -> anyhow::Result<()> {
    let Settings { node, server, identity, .. } = settings;
    // A server that is about to get its identity learns its datacenter with it.
    let knows_datacenter = identity.is_enrolled || !identity.enrolls();
    if let Some(data_dir) = node.data_dir.as_deref().filter(|_| server.enabled && knows_datacenter)
        && let Some(DatacenterMismatch { recorded, configured }) =
            mismatch(data_dir, node.datacenter.clone())
        && crate::inspect::has_log(data_dir)
    {
        anyhow::bail!(
            "the data directory belongs to datacenter {recorded}, but this server is in {configured}; correct \
             datacenter or data_dir, or remove {} if you mean to rename the datacenter",
            data_dir.join(FILE).display()
        );
    }
    Ok(())
}

/// Records the datacenter of a server that has passed [`check`].
pub fn record(data_dir: &Path, datacenter: &str) {
    let path = data_dir.join(FILE);
    if read(&path).is_some_and(|recorded| recorded.eq_ignore_ascii_case(datacenter)) {
        return;
    }
    // A sync would delay the start, and the next start replaces a file that was lost.
    if let Err(error) = fs::write(&path, format!("{datacenter}\n"))
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!("cannot record the datacenter in {}: {error}", path.display());
    }
}

/// Returns both names if the directory belongs to another datacenter than `configured`.
pub fn mismatch(data_dir: &Path, configured: String) -> Option<DatacenterMismatch> {
    let recorded =
        read(&data_dir.join(FILE)).filter(|name| !name.eq_ignore_ascii_case(&configured))?;
    Some(DatacenterMismatch { recorded, configured })
}

/// Returns the name in the file, unless the file is missing or damaged.
fn read(path: &Path) -> Option<String> {
    let text = io::read_to_string(File::open(path).ok()?.take(LENGTH_MAX)).ok()?;
    let name = text.trim();
    (!name.is_empty() && name.bytes().all(|byte| byte.is_ascii_graphic())).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_readable_name_can_differ() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        for (content, expected) in [
            ("east\n", Some("east")),
            ("east\r\n", Some("east")),
            ("WEST", None),
            ("", None),
            ("\0\0\0\0\0", None),
        ] {
            fs::write(dir.path().join(FILE), content).unwrap();
            let recorded = mismatch(dir.path(), "west".into()).map(|names| names.recorded);
            assert_eq!(recorded.as_deref(), expected);
            record(dir.path(), "north");
            assert_eq!(mismatch(dir.path(), "west".into()).unwrap().recorded, "north");
        }
    }
}
