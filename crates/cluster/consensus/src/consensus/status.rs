//! The role and the counters that a member reports.

use std::time::Duration;

use crate::peer::Peer;

/// Raft role of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// Replicates the log without a vote, or doesn't belong to a cluster yet.
    #[default]
    Learner,
    /// Follows a leader, or waits for one.
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads the cluster.
    Leader,
    /// Has been shut down, or has failed.
    Stopped,
}

/// Status and counters of a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// Its role.
    pub state: State,
    /// Its current term.
    pub term: u64,
    /// Index of the last entry in its log.
    pub last_log_index: u64,
    /// The term of that entry.
    pub last_log_term: u64,
    /// Index of the last entry that it knows to be committed.
    pub commit_index: u64,
    /// Index of the last entry that its state machine has applied.
    pub applied_index: u64,
    /// Index of the last entry in its newest checkpoint; 0 if it has none.
    pub last_checkpoint_index: u64,
    /// The term of that entry.
    pub last_checkpoint_term: u64,
    /// The leader, if one is known.
    pub leader: Option<Peer>,
    /// Members with a vote.
    pub voters: Vec<Peer>,
    /// Members without a vote.
    pub learners: Vec<Peer>,
    /// Index of the entry that set this membership.
    pub membership_index: u64,
    /// Time since the last message of its leader: zero if it leads, `None` if it never had one.
    pub last_contact: Option<Duration>,
    /// Whether the tail of its log was lost. It doesn't vote and is in no quorum until it has caught up.
    pub tail_lost: bool,
    /// Groups of entries that were synced since the start.
    pub syncs: u64,
    /// Entries that were written since the start.
    pub entries_written: u64,
    /// Quorum rounds for read barriers since the start. Concurrent barriers share a round.
    pub barrier_rounds: u64,
    /// The failure that stopped it, if one did.
    pub failure: Option<String>,
}
