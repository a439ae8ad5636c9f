//! The programs that take part, each of which is a column of the page.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

use super::figures::{EIGHT_CORES, NO_HISTORY, OURS, RELAY};
use super::printed;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    /// This program, with the threads of so many cores, or of this machine.
    Ours {
        cores: Option<u32>,
        /// Whether it has history, and its backup.
        has_history: bool,
    },
    HashiCorp,
    Etcd,
    Relay,
}

#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) name: String,
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    /// Replaces the default timing of Consul.
    pub(super) raft_multiplier: Option<u32>,
}

impl Program {
    /// Returns the variants of this program, and the relay.
    pub(super) fn ours(path: &Path) -> Result<Vec<Self>> {
        let variant = |name: &str, cores, has_history| Self {
            name: name.to_owned(),
            path: path.to_owned(),
            kind: Kind::Ours { cores, has_history },
            raft_multiplier: None,
        };
        let relay = variant(RELAY, None, false);
        Ok(vec![
            variant(OURS, None, true),
            variant(EIGHT_CORES, Some(8), true),
            variant(NO_HISTORY, None, false),
            Self { path: std::env::current_exe()?, kind: Kind::Relay, ..relay },
        ])
    }

    /// Asks a binary what it is.
    pub(super) fn peer(path: PathBuf) -> Result<Self> {
        let (name, kind) = identify(&printed(&path, &["--version"])?).with_context(|| {
            format!("{} is neither HashiCorp's Consul, from 1.0 on, nor etcd", path.display())
        })?;
        Ok(Self { name, path, kind, raft_multiplier: None })
    }

    pub(super) fn is_consul(&self) -> bool {
        matches!(self.kind, Kind::Ours { .. } | Kind::HashiCorp)
    }

    /// Whether it stands in all tables. The others only explain the cost of a write.
    pub(super) fn is_compared(&self) -> bool {
        !matches!(self.kind, Kind::Ours { has_history: false, .. } | Kind::Relay)
    }

    /// Whether it also has the rows for which etcd has no operation.
    pub(super) fn has_all_rows(&self) -> bool {
        self.is_compared() && self.is_consul()
    }
}

fn identify(version: &str) -> Option<(String, Kind)> {
    let line = version.lines().next().filter(|_| !version.contains("Rust"))?;
    if let Some(number) = line.strip_prefix("etcd Version: ") {
        return Some((format!("etcd {number}"), Kind::Etcd));
    }
    let number = line.strip_prefix("Consul v").filter(|it| !it.starts_with("0."))?;
    Some((format!("Consul {}", number.split([' ', '-']).next()?), Kind::HashiCorp))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_peer_is_named_by_its_own_version() {
        for (version, expected) in [
            ("Consul v1.7.3\nProtocol 2", Some(("Consul 1.7.3", Kind::HashiCorp))),
            ("etcd Version: 3.4.16\nGit SHA: 0", Some(("etcd 3.4.16", Kind::Etcd))),
            ("Consul v0.7.1", None),
            ("Consul v1.22.0\nBuild 0.5.0 (Rust, an independent implementation)", None),
            ("", None),
        ] {
            assert_eq!(identify(version), expected.map(|(name, kind)| (name.to_owned(), kind)));
        }
    }
}
