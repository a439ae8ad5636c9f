//! The log of attempts: the numbered records by which a store decides who founds or recovers its cluster.
//!
//! A writer reads the last record, and creates the next one on the condition that its number is free. So one of several rivals
//! succeeds. No record is replaced or removed, and only the last one counts.
//!
//! A record has the key `attempts/NUMBER.json`. The number in the key falls as the log grows, so a listing begins with the last
//! record, however many precede it. [`Store::last_attempt`](crate::stores::Store::last_attempt) reads it.

mod removal;

use serde::{Deserialize, Serialize};
use uuid::Uuid;

pub use self::removal::{Owner, find_owner, record_removal, record_return};

/// The folder of the log. No listing of snapshots or changes enters it, in this release or an earlier one.
pub(crate) const FOLDER: &str = "attempts/";

const SUFFIX: &str = ".json";

/// The content of a record. `docs/internals/snapshot-status.md` describes it for other programs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "Kind", rename_all = "lowercase", rename_all_fields = "PascalCase")]
pub enum Record {
    /// An attempt claims the store, or renews its claim.
    Claim {
        /// The attempt.
        attempt: Uuid,
        /// The node that carries it out.
        node: String,
    },
    /// An attempt gives up its claim.
    Release {
        /// The attempt.
        attempt: Uuid,
    },
    /// The cluster no longer saves here, so the store lacks its later writes.
    Removed {
        /// The URLs of the cluster's stores after the removal.
        successors: Vec<String>,
    },
    /// A removed store is in use again.
    Added,
}

/// A record with its place in the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Entry {
    /// Its number, from 1.
    pub number: u64,
    /// Its content.
    pub record: Record,
}

impl Record {
    /// Returns the same bytes for equal records, by which a writer knows its own.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut text = serde_json::to_vec(self).expect("it has only strings");
        text.push(b'\n');
        text
    }

    pub(crate) fn decode(content: &[u8]) -> Result<Self, serde_json::Error> {
        serde_json::from_slice(content)
    }
}

/// Returns the key of the record with this number.
pub(crate) fn key(number: u64) -> String {
    format!("{FOLDER}{:020}{SUFFIX}", u64::MAX - number)
}

/// Returns the number of a record; `None` for any other key.
pub(crate) fn parse_key(text: &str) -> Option<u64> {
    let falling: u64 = text.strip_prefix(FOLDER)?.strip_suffix(SUFFIX)?.parse().ok()?;
    let number = u64::MAX - falling;
    (number > 0 && key(number) == text).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;

    const MANUAL: &str = include_str!("../../../../docs/internals/snapshot-status.md");

    #[test]
    fn the_keys_are_stable_and_the_last_record_comes_first() {
        let keys =
            [(10, "attempts/18446744073709551605.json"), (1, "attempts/18446744073709551614.json")];
        for (number, text) in keys {
            assert_eq!(key(number), text);
            assert_eq!(parse_key(text), Some(number));
        }
        for other in ["attempts/", "attempts/test", "attempts/1.json", key(0).as_str()] {
            assert_eq!(parse_key(other), None, "{other}");
        }
    }

    #[test]
    fn the_manual_shows_each_record() {
        let attempt = Uuid::from_u128(0x0b9e52c4_7d1e_4c55_9a43_2f6b8c1d0e77);
        let records = [
            Record::Claim { attempt, node: "s1".to_owned() },
            Record::Release { attempt },
            Record::Removed { successors: vec!["s3://backups/prod".to_owned()] },
            Record::Added,
        ];
        let shown = Vec::from_iter(manual::example(MANUAL, "json attempts").lines());
        assert_eq!(shown.len(), records.len());
        for (line, record) in shown.into_iter().zip(records) {
            assert_eq!(String::from_utf8(record.encode()).unwrap(), format!("{line}\n"));
            let of_later_release = line.replace('}', r#","Later":1}"#);
            assert_eq!(Record::decode(of_later_release.as_bytes()).unwrap(), record);
        }
    }
}
