//! Errors of the operations of a member.

use crate::config::ConfigError;
use crate::peer::{NodeId, Peer};
use crate::remedy::Remedy;

/// Error of [`Consensus::propose`](super::Consensus::propose).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Nothing was written: another server leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// Whom to ask instead, if known.
        leader: Option<Peer>,
    },
    /// The entry was written here, and leadership was lost before it was known to be committed.
    #[error("leadership was lost before the outcome was known")]
    OutcomeUnknown,
    /// Nothing was written: the command is larger than [`COMMAND_BYTES_MAX`](super::COMMAND_BYTES_MAX).
    #[error("command of {bytes} bytes is too large, at most {max} are possible")]
    TooLarge {
        /// Its size.
        bytes: usize,
        /// The limit.
        max: usize,
    },
    /// This member has been shut down or had to stop; [`Status::failure`](super::Status::failure) says why.
    #[error("the log has stopped")]
    Stopped,
}

/// Error of [`Consensus::read_barrier`](super::Consensus::read_barrier).
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BarrierError {
    /// Another server leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// Whom to ask instead, if known.
        leader: Option<Peer>,
    },
    /// No majority confirmed that this server still leads.
    #[error("no majority confirms the leader")]
    NoQuorum,
    /// This member has been shut down or had to stop.
    #[error("the log has stopped")]
    Stopped,
}

/// Error of a membership change or a leadership transfer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MembershipError {
    /// Another server leads, or none does.
    #[error("not the leader")]
    NotLeader {
        /// Whom to ask instead, if known.
        leader: Option<Peer>,
    },
    /// The log already has members.
    #[error("the log already has members")]
    AlreadyBootstrapped,
    /// The change is invalid, or cannot be made in the current state of the cluster.
    #[error("members cannot be changed: {0}")]
    Refused(String),
    /// The change was written, and leadership was lost before it was known to be committed.
    #[error("leadership was lost before the outcome was known")]
    OutcomeUnknown,
    /// The change was not completed in time. It may still take effect; repeating it does no harm.
    #[error("the change timed out and may still take effect")]
    TimedOut,
    /// The member was added, but its log has not caught up yet. Replication to it goes on.
    #[error("server {id} has not caught up yet: it holds {held} of {wanted} entries")]
    Behind {
        /// The member.
        id: NodeId,
        /// Index of the last entry that it is known to hold.
        held: u64,
        /// Index of the last entry in the log when the change began.
        wanted: u64,
    },
    /// This member has been shut down or had to stop.
    #[error("the log has stopped")]
    Stopped,
}

/// Error of [`Consensus::start`](super::Consensus::start), [`Consensus::inspect`](super::Consensus::inspect) and
/// [`Consensus::recover`](super::Consensus::recover).
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting is out of range.
    #[error(transparent)]
    Config(#[from] ConfigError),
    /// Another process uses the data directory.
    #[error("data directory {0} is in use by another process")]
    InUse(String),
    /// The data directory belongs to another cluster, or the Raft library rejects its content.
    #[error("data directory {directory} cannot be used: {reason}")]
    Unusable {
        /// The directory.
        directory: String,
        /// Why.
        reason: String,
    },
    /// A file was damaged after it was written. Starting could lose entries that this server acknowledged.
    #[error("{directory}/{file} is damaged at offset {offset}: {reason}; {remedy}")]
    Damaged {
        /// The directory.
        directory: String,
        /// The file.
        file: String,
        /// Offset of the damage.
        offset: u64,
        /// What is wrong at that offset.
        reason: String,
        /// What an operator can do.
        remedy: Remedy,
    },
    /// A file is missing. Starting without it could lose entries that this server acknowledged.
    #[error(
        "{directory}/{file} is missing: {reason}; put it back if you can. Otherwise: {remedy}{last_resort}"
    )]
    Missing {
        /// The directory.
        directory: String,
        /// The file.
        file: String,
        /// Evidence that the file existed.
        reason: String,
        /// What an operator can do.
        remedy: Remedy,
        /// A further sentence on how to go on without the file; empty if there is no way.
        last_resort: &'static str,
    },
    /// A file has the format of a later release.
    #[error(
        "{directory}/{file} has format {found}, and this release knows format {known}: a later release wrote it; start that \
         release again, or move the data directory away and restore a snapshot that it saved"
    )]
    NewerFormat {
        /// The directory.
        directory: String,
        /// The file.
        file: String,
        /// Its format.
        found: String,
        /// The latest format that this release knows.
        known: String,
    },
    /// The list of recovered members is invalid, or the directory can't take one.
    #[error("members cannot be recovered: {0}")]
    Members(String),
    /// A server has made this log, and has never had an entry in it.
    #[error("this server has never been a member")]
    Unused,
    /// The state machine rejected its checkpoint.
    #[error("the state cannot be restored: {0}")]
    Machine(String),
    /// The disk failed.
    #[error("data directory: {0}")]
    Io(#[from] std::io::Error),
}
