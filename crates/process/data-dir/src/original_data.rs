//! Detection of Raft state written by HashiCorp's Consul, which a server must not mistake for an
//! empty data directory.
//!
//! An agent's local state has Consul 0.7.1's format and is read as it is. Raft state has a
//! different format and is migrated with a snapshot. See `docs/internals/data-directory.md`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use anyhow::Context as _;

/// The files and directories below `raft` in which Consul 0.7.1 keeps its state. Empty directories
/// do not count.
const ORIGINAL_STATE: [&str; 4] = [
    "raft.db",
    // From 1.15 on.
    "wal",
    // In its first releases.
    "mdb",
    "snapshots",
];

/// The name prefixes of this program's Raft state files.
const OWN_STATE_PREFIXES: [&str; 5] = ["identity", "vote", "manifest", "log-", "checkpoint-"];

/// Checks a server's data directory before anything is written to it. Returns a warning if it holds
/// the state of both programs; Consul 0.7.1's is then ignored.
///
/// # Errors
/// If the directory cannot be read, or holds only Consul 0.7.1's state.
pub(crate) fn check(data_dir: &Path) -> anyhow::Result<Option<String>> {
    let raft = data_dir.join("raft");
    let found = scan(&raft).with_context(|| format!("reading {}", raft.display()))?;
    let Some(original) = found.original else {
        return Ok(None);
    };
    let original = original.display();
    if found.has_own {
        return Ok(Some(format!(
            "ignoring {original}, written by HashiCorp's Consul: this server uses its own Raft state in the same directory"
        )));
    }
    anyhow::bail!(
        "{original} holds Raft state written by HashiCorp's Consul, which this program cannot read; refusing to \
         start with an empty state. Start the program that wrote it. To replace the servers of a running cluster, use \
         `consul migrate takeover -in-place`. To migrate by hand, \
         run `consul snapshot save state.snap`; then move `raft`, `serf/*.snapshot` and `server_metadata.json` \
         out of the data directory, keep the rest, start this server and run `consul snapshot restore state.snap`"
    )
}

/// Returns whether a server's data directory has Raft state of Consul 0.7.1.
pub fn exists(data_dir: &Path) -> anyhow::Result<bool> {
    let raft = data_dir.join("raft");
    Ok(scan(&raft).with_context(|| format!("reading {}", raft.display()))?.original.is_some())
}

/// The kinds of state found in a `raft` directory.
#[derive(Debug, Default)]
struct RaftState {
    original: Option<PathBuf>,
    has_own: bool,
}

fn scan(raft: &Path) -> io::Result<RaftState> {
    let mut found = RaftState::default();
    let entries = match fs::read_dir(raft) {
        Ok(entries) => entries,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(found),
        Err(error) => return Err(error),
    };
    for entry in entries {
        let name = entry?.file_name();
        let name = name.to_string_lossy();
        found.has_own |= OWN_STATE_PREFIXES.iter().any(|own| name.starts_with(own));
    }
    for name in ORIGINAL_STATE {
        let path = raft.join(name);
        let holds_state = match fs::read_dir(&path) {
            Ok(mut content) => content.next().is_some(),
            Err(error) if error.kind() == io::ErrorKind::NotADirectory => true,
            Err(error) if error.kind() == io::ErrorKind::NotFound => false,
            Err(error) => return Err(error),
        };
        if holds_state {
            found.original = Some(path);
            break;
        }
    }
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Checks a directory with these files. A name that ends with `/` is an empty directory.
    fn check_files(files: &[&str]) -> Result<Option<String>, String> {
        let dir = tempfile::tempdir().unwrap();
        for file in files {
            let path = dir.path().join(file);
            if file.ends_with('/') {
                fs::create_dir_all(path).unwrap();
            } else {
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, "x").unwrap();
            }
        }
        check(dir.path()).map_err(|error| error.to_string())
    }

    #[test]
    fn state_of_the_original_is_refused_by_name() {
        let layouts: [(&[&str], &str); 6] = [
            (
                &["raft/raft.db", "raft/peers.info", "raft/snapshots/", "serf/local.snapshot"],
                "raft/raft.db",
            ),
            (&["raft/raft.db", "raft/peers.json"], "raft/raft.db"),
            (&["raft/mdb/data.mdb", "raft/peers.json"], "raft/mdb"),
            (&["raft/wal/wal-meta.db"], "raft/wal"),
            // A partial backup.
            (&["raft/snapshots/2-8205-1478/state.bin"], "raft/snapshots"),
            (&["raft/snapshots/2-8205-1478/", "raft/peers.info"], "raft/snapshots"),
        ];
        for (files, named) in layouts {
            let error = check_files(files).unwrap_err();
            for part in [named, "consul snapshot save", "consul snapshot restore"] {
                assert!(error.contains(part), "{files:?}: {error}");
            }
        }
    }

    #[test]
    fn directories_without_original_state_are_accepted() {
        let layouts: [&[&str]; 6] = [
            &[],
            &[
                "serf/local.snapshot",
                "serf/local.keyring",
                "services/1",
                "checks/state/1",
                "node-id",
            ],
            &["raft/"],
            // The fence of a takeover in place.
            &["raft/raft.db/", "raft/identity"],
            &["raft/snapshots/", "raft/peers.info"],
            &["raft/identity", "raft/vote", "raft/log-0000000000000001", "raft/peers.json.done"],
        ];
        for files in layouts {
            assert_eq!(check_files(files), Ok(None), "{files:?}");
        }
    }

    #[test]
    fn original_state_beside_own_state_is_a_warning() {
        // If the identity file is missing, opening the Raft log reports that later.
        for own in ["raft/identity", "raft/log-0000000000000001"] {
            let warning = check_files(&["raft/raft.db", own]).unwrap().unwrap();
            assert!(warning.contains("raft/raft.db"), "{warning}");
        }
    }
}
