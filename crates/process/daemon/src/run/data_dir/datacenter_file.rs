//! Records the datacenter beside a server's log, so that a directory of another datacenter is noticed.
//!
//! The file never prevents a start, because earlier releases allow renaming a datacenter.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

use doctor::facts::DatacenterMismatch;

/// The file is in `raft/`, so that it is copied and removed with the log.
const FILE: &str = "raft/datacenter";

/// The maximum number of bytes read.
const LENGTH_MAX: u64 = 1024;

/// Records `datacenter` if the directory names none, and warns if it names another.
pub(crate) fn record(data_dir: &Path, datacenter: &str) {
    let path = data_dir.join(FILE);
    match read(&path) {
        Some(recorded) if recorded.eq_ignore_ascii_case(datacenter) => {}
        Some(recorded) => tracing::warn!(
            "the data directory belongs to datacenter {recorded}, but this server is in {datacenter}; correct \
             datacenter or data_dir, or remove {} if you have renamed the datacenter",
            path.display()
        ),
        // A sync would delay the start, and the next start replaces a file that was lost.
        None => {
            if let Err(error) = fs::write(&path, format!("{datacenter}\n"))
                && error.kind() != io::ErrorKind::NotFound
            {
                tracing::warn!("cannot record the datacenter in {}: {error}", path.display());
            }
        }
    }
}

/// Returns both names if the directory belongs to another datacenter than `configured`.
pub(crate) fn mismatch(data_dir: &Path, configured: String) -> Option<DatacenterMismatch> {
    let recorded = read(&data_dir.join(FILE)).filter(|it| !it.eq_ignore_ascii_case(&configured))?;
    Some(DatacenterMismatch { recorded, configured })
}

/// Returns the name in the file, unless the file is missing or damaged.
fn read(path: &Path) -> Option<String> {
    let text = io::read_to_string(File::open(path).ok()?.take(LENGTH_MAX)).ok()?;
    let name = text.trim();
    (!name.is_empty() && name.bytes().all(|it| it.is_ascii_graphic())).then(|| name.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_is_kept_and_damage_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("raft")).unwrap();
        for (content, expected) in
            [("east\n", "east"), ("east\r\n", "east"), ("", "west"), ("\0\0\0\0\0", "west")]
        {
            fs::write(dir.path().join(FILE), content).unwrap();
            record(dir.path(), "west");
            assert_eq!(mismatch(dir.path(), "north".into()).unwrap().recorded, expected);
            assert_eq!(mismatch(dir.path(), expected.to_uppercase()), None);
        }
    }
}
