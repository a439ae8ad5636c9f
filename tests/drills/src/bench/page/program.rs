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
    ZooKeeper,
    Relay,
}

/// What a cluster has beside its three servers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SetUp {
    /// TLS between the processes. Consul also has ACLs, and so many client agents.
    Production {
        clients: usize,
    },
    Plain,
}

/// The year of each release that has been compared. A program doesn't tell its age.
const YEARS: [(&str, u32); 3] =
    [("Consul 1.7.3", 2020), ("etcd 3.4.16", 2021), ("ZooKeeper 3.9.6", 2026)];

/// Returns the name of a column with the age of its release, and with the protocol where there is a choice.
pub(super) fn described(name: &str) -> String {
    let mut text = name.to_owned();
    if let Some((_, year)) = YEARS.iter().find(|(release, _)| *release == name) {
        text += &format!(", from {year}");
    }
    if name.starts_with("etcd ") {
        text += ", through gRPC";
    }
    text
}

#[derive(Debug, Clone)]
pub(super) struct Program {
    pub(super) name: String,
    /// The binary, or the folder of ZooKeeper's jars.
    pub(super) path: PathBuf,
    pub(super) kind: Kind,
    pub(super) set_up: SetUp,
    /// Replaces the default timing of Consul.
    pub(super) raft_multiplier: Option<u32>,
}

impl Program {
    fn new(name: &str, path: &Path, kind: Kind) -> Self {
        let set_up = SetUp::Production { clients: 1 };
        Self { name: name.to_owned(), path: path.to_owned(), kind, set_up, raft_multiplier: None }
    }

    /// Returns this program, then its variants, and the relay.
    pub(super) fn ours(path: &Path) -> Result<Vec<Self>> {
        Ok(vec![
            Self::new(OURS, path, Kind::Ours { cores: None, has_history: true }),
            Self::new(EIGHT_CORES, path, Kind::Ours { cores: Some(8), has_history: true }),
            Self::new(NO_HISTORY, path, Kind::Ours { cores: None, has_history: false }),
            Self::new(RELAY, &std::env::current_exe()?, Kind::Relay),
        ])
    }

    /// Asks a binary, or a folder of jars, what it is.
    pub(super) fn peer(path: &Path) -> Result<Self> {
        const VERSION_CLASS: &str = "org.apache.zookeeper.version.VersionInfoMain";
        let shown = path.display();
        let version = if path.is_dir() {
            printed(Path::new("java"), &["-cp", &format!("{shown}/*"), VERSION_CLASS])
                .with_context(|| format!("asking the jars in {shown} for ZooKeeper's version"))?
        } else {
            printed(path, &["--version"])?
        };
        let (name, kind) = identify(&version).with_context(|| {
            format!("{shown} is neither HashiCorp's Consul from 1.0 on, nor etcd, nor ZooKeeper")
        })?;
        Ok(Self::new(&name, path, kind))
    }

    pub(super) fn is_consul(&self) -> bool {
        matches!(self.kind, Kind::Ours { .. } | Kind::HashiCorp)
    }

    /// Whether it stands in all tables of its part. The others only explain the cost of a write.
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
    if let Some(build) = line.strip_prefix("Apache ZooKeeper, version ") {
        return Some((format!("ZooKeeper {}", build.split(' ').next()?), Kind::ZooKeeper));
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
            (
                "Apache ZooKeeper, version 3.9.6 2026-09-03 19:29 UTC",
                Some(("ZooKeeper 3.9.6", Kind::ZooKeeper)),
            ),
            ("Consul v0.7.1", None),
            ("Consul v1.22.0\nBuild 0.5.0 (Rust, an independent implementation)", None),
            ("", None),
        ] {
            assert_eq!(identify(version), expected.map(|(name, kind)| (name.to_owned(), kind)));
        }
    }
}
