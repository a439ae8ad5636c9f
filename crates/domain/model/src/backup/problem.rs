//! What fails the verdict on backups.

use serde::{Deserialize, Serialize};

/// A problem of a destination or of a server. It is encoded as its sentence, so every release shows every problem.
///
/// A sentence has no age and no position, since each new output of the check is a write.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Problem {
    /// What an uploader or another server has sent.
    #[error("{0}")]
    Reported(String),
    /// A rehearsal has failed for this reason, and no snapshot was saved since.
    #[error("a rehearsal could not restore it: {0}")]
    Damaged(String),
    /// The keys of a rehearsal don't fit.
    #[error(
        "the key of the last rehearsal could not open it; rehearse with the right one, or encrypt to a key that you have"
    )]
    WrongKey,
    /// An earlier leader's clock was ahead.
    #[error("its last report lies in the future; correct the clocks of the servers")]
    FromTheFuture,
    /// The leader's own uploader is silent.
    #[error("the backup has stopped: no leader saves to it")]
    LeaderStopped,
    /// The snapshot agents are silent.
    #[error("the backup has stopped: no snapshot agent saves to it")]
    AgentStopped,
    /// The first snapshot is late.
    #[error("it has no snapshot of this cluster")]
    NoSnapshot,
    /// A later snapshot is late.
    #[error("its next snapshot is overdue")]
    SnapshotOverdue,
    /// A continuous backup has no history to upload.
    #[error("it gets no changes, because history is disabled; run 'consul history enable'")]
    HistoryDisabled,
    /// The first changes are late.
    #[error("uploads of changes have not begun")]
    NoChanges,
    /// Later changes are late.
    #[error("it lacks changes that are overdue")]
    ChangesOverdue,
    /// The server with this name has the recovery key at this path.
    #[error(
        "the key of the backup is still in {1} on {0}, and would be lost with it; move it to a safe place"
    )]
    KeyOnServer(String, String),
    /// The server with this name has tested this store, and failed for this reason.
    #[error("{0} cannot use {1}: {2}")]
    Unusable(String, String, String),
    /// The server with this name has this store in its configuration, and this command would back up to it.
    #[error(
        "{0} has {1} in backup.stores, but nothing is saved there; remove it from that setting, or run: {2}"
    )]
    Unused(String, String, String),
    /// The server with this name has no leader, which alone knows the destinations.
    #[error("{0} has no leader, so it can't tell what the stores have; see 'consul doctor'")]
    NoLeader(String),
}

impl From<String> for Problem {
    fn from(sentence: String) -> Self {
        Self::Reported(sentence)
    }
}

impl From<Problem> for String {
    fn from(problem: Problem) -> Self {
        problem.to_string()
    }
}
