//! The status entry in the key/value store, from which the web UI and others learn about the cluster's snapshots.

use serde::{Deserialize, Serialize};

use super::{Outcome, Saved};
use backup::{Summary, VERSION};

/// The maximum length of an error message in the entry, in bytes.
const TEXT_MAX: usize = 1000;

/// That of a message with several lines, such as the choices in a conflict. The output of a check has room for it.
const LINES_MAX: usize = 4000;

/// The entry's value. Times are in UTC, in the format of RFC 3339.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct Status {
    pub(super) version: u32,
    /// The service id of the instance that wrote the entry.
    pub(super) agent: String,
    /// The node of the local agent; empty if it is unknown.
    pub(super) node: String,
    pub(super) updated_at: String,
    /// In Go's duration format; `0s` for a single snapshot.
    pub(super) interval: String,
    /// When the next snapshot is due; empty if unknown.
    pub(super) next_at: String,
    /// The number of consecutive failures.
    pub(super) failures: u32,
    pub(super) last_failure: Option<Failure>,
    /// The last snapshot that was saved to at least one destination.
    pub(super) last_saved: Option<LastSaved>,
    /// The last snapshot that was verified at every destination.
    pub(super) last_verified: Option<Verified>,
    /// The settings of continuous backup, if it is enabled. Positions are not here, since each write would be a change.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) continuous: Option<ContinuousStatus>,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase", default)]
pub(super) struct ContinuousStatus {
    pub(super) flush_interval: String,
    pub(super) retain: String,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Failure {
    pub(super) at: String,
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct LastSaved {
    /// A string, since many JSON parsers can't represent such large numbers.
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) name: String,
    pub(super) size: u64,
    #[serde(flatten)]
    pub(super) summary: Summary,
    pub(super) places: Vec<DestinationStatus>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct DestinationStatus {
    pub(super) place: String,
    /// `verified`, `unverified`, `wrong` or `failed`.
    pub(super) state: String,
    /// The error message; empty if there is none.
    pub(super) text: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct Verified {
    #[serde(rename = "ID")]
    pub(super) id: String,
    pub(super) at: String,
}

/// Returns the key of the entry: `status` beside the lock's key.
pub(super) fn status_key(lock_key: &str) -> String {
    sibling_key(lock_key, "status")
}

/// Returns the key with this name beside the lock's key.
pub(super) fn sibling_key(lock_key: &str, name: &str) -> String {
    let key = match lock_key.rsplit_once('/') {
        Some((folder, _)) => format!("{folder}/{name}"),
        None => format!("{lock_key}-{name}"),
    };
    // The lock's key itself may end with the name.
    if key == lock_key { format!("{lock_key}-{name}") } else { key }
}

/// Truncates an error message to the maximum length. One with several lines, which may be commands, loses only whole ones.
pub(super) fn truncate(text: &str) -> String {
    let ends = text.match_indices('\n').map(|(at, _)| at).chain([text.len()]);
    let end = ends.take_while(|it| *it <= LINES_MAX).last().filter(|_| text.contains('\n'));
    text[..end.unwrap_or_else(|| text.floor_char_boundary(TEXT_MAX))].to_owned()
}

/// Joins alarms. Nothing follows a command on its line.
pub(super) fn join(alarms: &[String]) -> String {
    alarms.join(if alarms.iter().any(|it| it.contains('\n')) { "\n" } else { "; " })
}

impl Status {
    /// Parses an entry; an invalid one is replaced by an empty one.
    pub(super) fn decode(value: &[u8]) -> Self {
        serde_json::from_slice(value).unwrap_or_default()
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let written = Self { version: VERSION, ..self.clone() };
        serde_json::to_vec(&written)
            .expect("numbers, texts, and maps whose keys are texts are always JSON")
    }

    /// Returns the id of the newest snapshot in the entry.
    pub(super) fn newest(&self) -> Option<u64> {
        self.last_saved.as_ref()?.id.parse().ok()
    }

    /// Records a snapshot that was saved.
    pub(super) fn record_saved(&mut self, saved: &Saved, at: &str) {
        let place = |at: &super::DestinationOutcome| {
            let (state, text) = match &at.outcome {
                Outcome::Verified => ("verified", ""),
                Outcome::Unverified(reason) => ("unverified", reason.as_str()),
                Outcome::Invalid(reason) => ("wrong", reason.as_str()),
                Outcome::Failed(reason) => ("failed", reason.as_str()),
            };
            DestinationStatus {
                place: at.destination.name(),
                state: state.to_owned(),
                text: truncate(text),
            }
        };
        self.last_saved = Some(LastSaved {
            id: saved.name.id.to_string(),
            name: saved.name.to_string(),
            size: saved.size,
            summary: Summary::from_digest(&saved.received),
            places: saved.destinations.iter().map(place).collect(),
        });
        if saved.is_verified() {
            self.last_verified =
                Some(Verified { id: saved.name.id.to_string(), at: at.to_owned() });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The manual page with an example entry.
    const MANUAL: &str = include_str!("../../../../docs/internals/snapshot-status.md");

    #[test]
    fn the_manual_shows_the_entry() {
        let shown = manual::example(MANUAL, "json status");
        let status = Status::decode(shown.as_bytes());
        assert_eq!(status.newest(), Some(1_479_503_772_206_993_731));
        let written: serde_json::Value = serde_json::from_slice(&status.encode()).unwrap();
        let shown: serde_json::Value = serde_json::from_str(shown).unwrap();
        assert_eq!(written, shown);
    }

    #[test]
    fn the_status_key_is_next_to_the_lock_key() {
        for (lock, status) in [
            ("consul-snapshot/lock", "consul-snapshot/status"),
            ("a/b/c", "a/b/status"),
            ("lock", "lock-status"),
            ("a/status", "a/status-status"),
            ("/lock", "/status"),
            ("a/", "a/status"),
        ] {
            assert_eq!(status_key(lock), status);
        }
    }

    #[test]
    fn an_unreadable_status_is_ignored() {
        for value in ["", "{", "7", "{\"LastSaved\":7}"] {
            assert_eq!(Status::decode(value.as_bytes()), Status::default());
        }
        assert_eq!(truncate(&"ü".repeat(600)).len(), 1000);
        let odd = format!("a{}", "ü".repeat(600));
        assert_eq!(truncate(&odd).len(), 999);
    }

    #[test]
    fn no_command_of_an_alarm_is_cut_or_continued() {
        let alarm = |heads| vec!["x".repeat(299); heads].join("\n");
        assert_eq!(truncate(&alarm(10)), alarm(10));
        assert_eq!(truncate(&alarm(20)), alarm(13));
        assert_eq!(join(&[alarm(2), alarm(1)]), alarm(3));
    }
}
