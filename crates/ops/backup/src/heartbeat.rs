//! The heartbeat: a small object that a running cluster renews in each of its stores.
//!
//! An idle cluster uploads nothing, so a store could not otherwise tell it from a lost one. `liveness` reads it.
//!
//! A directory and S3 replace one key, `heartbeats/SERIES.json`. Azure and Google refuse that in an immutable bucket, so there
//! each beat has a new key, `heartbeats/SERIES-NUMBER.json`. That number falls as the counter grows: a listing then begins with
//! the newest beat, however many old ones the bucket has to keep.

use std::fmt;
use std::time::Duration;

use data_encoding::HEXLOWER;
use model::trust::Roots;
use serde::{Deserialize, Serialize};
use wire::sha256::Hasher;

use crate::{Branch, Rotator};

/// The time between two beats. With a removal for each, that makes 8,640 requests a day.
pub const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(20);

/// The folder of all heartbeats. No listing of snapshots or changes enters it, in this release or an earlier one.
pub(crate) const FOLDER: &str = "heartbeats/";

const SUFFIX: &str = ".json";

/// Names a cluster by the first root of its authority and by its datacenter.
///
/// A recovery, a rebuild and a rotation of the authority keep both. A clone has another authority, and a restore of a snapshot
/// copies none.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Fingerprint(u64);

impl Fingerprint {
    /// Takes the SHA-256 hash of the first root's certificate, in hexadecimal.
    pub fn new(first_root: &str, datacenter: &str) -> Self {
        let hash = sha256(format!("{first_root} {}", datacenter.to_lowercase()).as_bytes());
        Self(u64::from_be_bytes(std::array::from_fn(|position| hash[position])))
    }

    /// Takes the roots of a state; `None` if there is none.
    pub fn of_roots(roots: &Roots, datacenter: &str) -> Option<Self> {
        let first_root = HEXLOWER.encode(&sha256(&roots.all.first()?.certificate));
        Some(Self::new(&first_root, datacenter))
    }
}

fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hasher = Hasher::default();
    hasher.update(bytes);
    hasher.finish()
}

/// The beats that share a counter. One leader at a time writes them, so no other writer can hide them.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Series {
    /// The cluster.
    pub cluster: Fingerprint,
    /// Its generation.
    pub generation: Branch,
    /// Whether its servers or its snapshot agents write.
    pub writer: Rotator,
}

impl Series {
    /// Returns the key of a beat; without a counter, the key that each beat replaces.
    pub(crate) fn key(self, counter: Option<u64>) -> String {
        match counter {
            Some(counter) => format!("{FOLDER}{self}-{:020}{SUFFIX}", u64::MAX - counter),
            None => format!("{FOLDER}{self}{SUFFIX}"),
        }
    }

    /// Returns a text that sorts behind all its keys, and before those of the next series.
    pub(crate) fn end(self) -> String {
        format!("{FOLDER}{self}~")
    }

    /// Parses what [`Self::key`] returns.
    pub(crate) fn parse_key(key: &str) -> Option<(Self, Option<u64>)> {
        let mut parts = key.strip_prefix(FOLDER)?.strip_suffix(SUFFIX)?.split('-');
        let cluster = Fingerprint(u64::from_str_radix(parts.next()?, 16).ok()?);
        let generation = parts.next()?.parse().ok()?;
        let writer = match parts.next()? {
            "servers" => Rotator::Servers,
            "agent" => Rotator::SnapshotAgent,
            _ => return None,
        };
        let counter = match parts.next() {
            Some(number) => Some(u64::MAX - number.parse::<u64>().ok()?),
            None => None,
        };
        let series = Self { cluster, generation, writer };
        (series.key(counter) == key).then_some((series, counter))
    }
}

impl fmt::Display for Series {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let writer = match self.writer {
            Rotator::Servers => "servers",
            Rotator::SnapshotAgent => "agent",
        };
        write!(f, "{:016x}-{}-{writer}", self.cluster.0, self.generation)
    }
}

/// The content of a beat. `docs/internals/snapshot-status.md` describes it for other programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct Heartbeat {
    /// One more than in the last beat of its series.
    pub counter: u64,
    /// The cluster's generation.
    pub generation: Branch,
    /// The node of the leader that has written it.
    pub node: String,
    /// The counter of the oldest beat that the store may still have, so that the next leader goes on removing there.
    pub oldest: u64,
}

impl Heartbeat {
    pub(crate) fn encode(&self) -> Vec<u8> {
        serde_json::to_vec(self).expect("it has only numbers and strings")
    }

    /// Parses the content of a beat.
    pub fn decode(content: &[u8]) -> Option<Self> {
        serde_json::from_slice(content).ok()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_of_a_series_are_stable_and_the_newest_comes_first() {
        let generation = Branch::Generation(0x2a);
        let series = Series { cluster: Fingerprint(0xab), generation, writer: Rotator::Servers };
        let keys = [
            (Some(10), "heartbeats/00000000000000ab-0000002a-servers-18446744073709551605.json"),
            (Some(9), "heartbeats/00000000000000ab-0000002a-servers-18446744073709551606.json"),
            (None, "heartbeats/00000000000000ab-0000002a-servers.json"),
        ];
        for (counter, key) in keys {
            assert_eq!(series.key(counter), key);
            assert_eq!(Series::parse_key(key), Some((series, counter)));
            assert!(*key < *series.end());
        }
        assert!(keys.is_sorted_by_key(|(_, key)| *key));
        for other in ["heartbeats/", "heartbeats/ab-0000002a-servers.json", "heartbeats/a.json"] {
            assert_eq!(Series::parse_key(other), None, "{other}");
        }
    }

    #[test]
    fn a_cluster_keeps_its_fingerprint_when_its_authority_is_rotated() {
        let fingerprint = |certificates: &[&str], datacenter| {
            let root = |text: &&str| model::trust::Root {
                certificate: (*text).into(),
                ..Default::default()
            };
            let all: Vec<_> = certificates.iter().map(root).collect();
            Fingerprint::of_roots(&Roots { retired: all.len() - 1, all }, datacenter).unwrap()
        };
        // The hash of "root".
        let hash = "4813494d137e1631bba301d5acab6e7bb7aa74ce1185d456565ef51d737677b2";
        let own = Fingerprint::new(hash, "dc1");
        assert_eq!(fingerprint(&["root"], "dc1"), own);
        assert_eq!(fingerprint(&["root", "next"], "DC1"), own);
        assert_ne!(fingerprint(&["clone"], "dc1"), own);
        assert_ne!(fingerprint(&["root"], "dc2"), own);
    }
}
