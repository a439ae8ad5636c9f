//! What fails the verdict on backups.
//!
//! A problem is a value from the uploader to the API, and in the log. Only `words.rs` gives it a sentence and its commands.
//! No problem has an age or this cluster's position, since each change of a problem is a write.

mod words;

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{ConflictEnd, StoreLocation};
use crate::history::{Gap, MissingReason};
use crate::{Index, Uuid};

/// The longest summary that the servers keep, and the most bytes with its table and its choices.
const SUMMARY_MAX: usize = 400;
const SIZE_MAX: usize = 4_000;

/// A problem of a destination or of a server. A field `why` has the message of an error.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum Problem {
    // What an uploader finds when it saves a snapshot.
    /// The store has not answered a new leader within this time.
    Silent { time: Duration },
    /// The uploader can't examine the store, or has failed by itself.
    Error { why: String },
    /// The last snapshot is not in the store.
    SnapshotFailed { why: String },
    /// The newest snapshot was not read back.
    Unverified { why: String },
    /// The directory at `location` has lost the backup. `store` is its entry of the servers' settings.
    Vanished { why: String, location: StoreLocation, store: Option<String> },

    // What it finds in a listing.
    /// The store can't be listed.
    Unlisted { why: String },
    /// The owner record or the newest note, which is this object, can't be read.
    OwnerUnknown { object: String, why: String },
    /// No owner record can be written.
    OwnerUnrecorded { why: String },
    /// The latest point is this snapshot of a cluster without history.
    LatestWithoutHistory { snapshot: String },
    /// No timeline follows all others. A command opens the store with the arguments `store`, and all that the uploader has with
    /// `stores`. Those are quoted for a shell.
    Conflict { ends: Vec<ConflictEnd>, store: String, stores: Vec<String> },
    /// The store has records of the current timeline that this cluster has never made.
    ForeignChanges,
    /// The store has records that a recovery has dropped, or that the journal can no longer be compared with.
    LostWrites,
    /// What the latest point needs is gone from the store.
    UploadsRemoved,
    /// The rules keep these ranges of timelines and these snapshots, which the store has lost. A command opens the store with the
    /// arguments `store`.
    Lost { points: Vec<(Uuid, Index, Index)>, snapshots: Vec<String>, store: String },
    /// Missing objects were copied from this store.
    Refilled { source: StoreLocation },
    /// This object differs from its checksum. Another store may have had a copy.
    DamagedObject { object: String, repaired_from: Option<StoreLocation> },

    // What it finds when it uploads changes.
    /// A change has been due for more than this time.
    Behind { time: Duration, cause: Delay },
    /// The servers no longer have the records in this range, which the store lacks.
    Gap { range: Gap, reason: MissingReason },
    /// The changes between the snapshots with these indexes don't turn the one into the other.
    Disproved { from: Index, to: Index },

    // What the leader finds about a destination.
    /// A rehearsal has failed, and no snapshot was saved since.
    RehearsalFailed { why: String },
    /// The keys of a rehearsal don't fit.
    WrongKey,
    /// An earlier leader's clock was ahead.
    FromTheFuture,
    /// The leader's own uploader is silent.
    LeaderStopped,
    /// The snapshot agents are silent.
    AgentStopped,
    /// The first snapshot is late.
    NoSnapshot,
    /// A later snapshot is late.
    SnapshotOverdue,
    /// A continuous backup has no history to upload.
    HistoryDisabled,
    /// The first changes are late.
    NoChanges,
    /// Later changes are late.
    ChangesOverdue,

    // What is wrong with one server.
    /// The server has the recovery key at this path.
    KeyOnServer { server: String, path: String },
    /// The server's test of this entry of the settings has failed.
    Unusable { server: String, store: String, why: String },
    /// Nothing is saved to this store of the server's configuration. A backup there would be encrypted to `recipients`, or first
    /// needs a key.
    Unused { server: String, store: String, recipients: Vec<String>, needs_key: bool },
    /// The server has no leader, which alone knows the destinations.
    NoLeader { server: String },

    /// A problem that has come as words: from another release, or cut to its bound. It is encoded as a plain text.
    #[serde(untagged)]
    Sentence(String),
}

/// What keeps changes from a destination.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum Delay {
    /// The last attempt has failed with this error.
    Failure(String),
    /// No snapshot in the store leads to them.
    NoBase,
    /// Nothing has failed.
    SlowUpload,
}

impl Default for Problem {
    fn default() -> Self {
        Self::Sentence(String::new())
    }
}

impl Problem {
    /// Returns the entry of the settings that a problem of a server is about.
    pub fn store(&self) -> Option<&str> {
        if let Self::Unusable { store, .. } = self { Some(store) } else { None }
    }

    /// Returns it, or if it is too large for the log, its first words. No further line is cut, since that may be a command.
    #[must_use]
    pub fn bounded(self) -> Self {
        let explanation = self.explain();
        let is_small = wire::compact::to_vec(&self).is_ok_and(|bytes| bytes.len() <= SIZE_MAX);
        if is_small
            && explanation.summary.len() <= SUMMARY_MAX
            && explanation.to_string().len() <= SIZE_MAX
        {
            return self;
        }
        let mut text = explanation.summary.clone();
        text.truncate(text.floor_char_boundary(SUMMARY_MAX));
        for line in explanation.details() {
            if text.len() + line.len() >= SIZE_MAX {
                break;
            }
            text = format!("{text}\n{line}");
        }
        Self::Sentence(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_large_problem_keeps_its_first_words_and_whole_lines() {
        let lines = |count| Problem::Sentence(vec!["x".repeat(299); count].join("\n"));
        let error = |letters| Problem::Error { why: "ü".repeat(letters) };
        for (problem, expected) in [
            (error(200), error(200)),
            (error(201), Problem::Sentence("ü".repeat(200))),
            (lines(10), lines(10)),
            (lines(20), lines(13)),
        ] {
            assert_eq!(problem.bounded(), expected);
        }
    }
}
