//! The comparison of the servers' states by their digests.

use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::RaftServer;

/// The leader's request to a server to report its digests.
///
/// Any member could send this, so the server sends its report to the leader that it knows, and obeys only that response.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DigestRequest {
    /// A random number, by which the leader recognizes the server's report.
    pub nonce: Uuid,
    /// The log indexes at which the digests are wanted, newest first.
    pub indexes: [u64; 3],
}

/// A server's digests, and its part in a repair.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct DigestReport {
    /// The nonce of the request.
    pub nonce: Uuid,
    /// The version of the digests.
    pub version: u32,
    /// The digests at those of the requested log indexes that the server has reached and still remembers.
    pub digests: Vec<(u64, Vec<u64>)>,
    /// The tables whose rows did not match the digest at the last checkpoint.
    pub damaged_tables: Vec<String>,
    /// Whether the server uses its state.
    pub phase: RepairPhase,
    /// Whether the server was rebuilt within the last hour.
    pub was_rebuilt: bool,
}

/// The progress of a server's repair.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default, Serialize, Deserialize)]
pub enum RepairPhase {
    /// It answers from its state.
    #[default]
    Serving,
    /// It doesn't use its state, and waits to be rebuilt.
    Quarantined,
    /// It is getting the leader's state.
    Rebuilding,
}

/// The leader's response to a [`DigestReport`].
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct RepairOrder {
    /// The phase that the server has to enter; `None` if it stays as it is.
    pub phase: Option<RepairPhase>,
    /// The tables in which the server differs.
    pub tables: Vec<String>,
    /// The ids of the voters that hold the majority's state.
    pub majority: Vec<u64>,
}

/// The result of one comparison.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct StateComparison {
    /// The log index at which the digests were compared.
    pub log_index: u64,
    /// The voters and learners.
    pub servers: Vec<ComparedServer>,
}

impl StateComparison {
    /// Returns whether a server is known to differ from another, or from its own digest.
    pub fn has_mismatch(&self) -> bool {
        self.servers.iter().any(|server| server.status.is_mismatch())
    }
}

/// A server's result in a comparison.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComparedServer {
    /// Its name, address and role.
    pub server: RaftServer,
    /// How its state relates to the others.
    pub status: StateStatus,
    /// The tables in which it differs from the majority, or without one from the leader, or from its own digest.
    pub tables: Vec<String>,
}

/// How a server's state relates to those of the others.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateStatus {
    /// It equals that of the majority, or of all that were compared.
    Equal,
    /// It differs from the majority. The server doesn't use it, and waits to be rebuilt.
    Quarantined,
    /// It is being replaced by the leader's.
    Rebuilding,
    /// It differs from the majority within an hour of a rebuild. The server keeps using it.
    DiffersAgain,
    /// States differ, and no majority of the voters has the same.
    NoMajority,
    /// It was not compared.
    NotCompared(NotCompared),
}

impl StateStatus {
    /// Returns its name in the API.
    pub fn name(self) -> &'static str {
        match self {
            Self::Equal => "equal",
            Self::Quarantined => "quarantined",
            Self::Rebuilding => "rebuilding",
            Self::DiffersAgain => "differs again",
            Self::NoMajority => "no majority",
            Self::NotCompared(_) => "not compared",
        }
    }

    /// Returns whether it is a reason for an alarm.
    pub fn is_mismatch(self) -> bool {
        match self {
            Self::Equal | Self::NotCompared(_) => false,
            Self::Quarantined | Self::Rebuilding | Self::DiffersAgain | Self::NoMajority => true,
        }
    }
}

/// Why a server was not compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotCompared {
    /// Its digest has another version than the leader's.
    OtherVersion,
    /// It did not report in time.
    NoResponse,
    /// It has no digest at the compared index.
    OtherIndex,
    /// No other server has a digest to compare with.
    Alone,
}

impl NotCompared {
    /// Returns the reason in words.
    pub fn reason(self) -> &'static str {
        match self {
            Self::OtherVersion => "other version of the digest",
            Self::NoResponse => "no response",
            Self::OtherIndex => "not at the leader's index",
            Self::Alone => "no other server to compare with",
        }
    }
}
