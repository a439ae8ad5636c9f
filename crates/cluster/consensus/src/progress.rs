//! What the leader knows about the replication to each member.

use std::time::Duration;

use openraft::Instant as _;

use crate::consensus::Consensus;
use crate::peer::NodeId;
use crate::raft::from_log_id;
use crate::raft::watch::Published;

/// Heartbeat intervals after which a response is overdue. One is not enough: heartbeats wait for a tick of the library.
const RESPONSE_INTERVALS: u32 = 2;

/// The replication to one member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemberProgress {
    /// How long its next response is overdue; `None` if it has never responded to this leader.
    pub overdue: Option<Duration>,
    /// Index of the last entry that it has acknowledged.
    pub index: u64,
    /// The term of that entry.
    pub term: u64,
}

impl Consensus {
    /// Returns the progress of a member. Only the leader knows it.
    pub fn progress(&self, id: NodeId) -> MemberProgress {
        let metrics = self.raft().latest();
        let held = metrics.replication.as_ref().and_then(|held| *held.get(&id)?);
        let held = held.map(from_log_id).unwrap_or_default();
        let overdue = if id == self.id() {
            Some(Duration::ZERO)
        } else {
            let acked = metrics.heartbeat.as_ref().and_then(|acked| *acked.get(&id)?);
            let expected = self.config().heartbeat_interval * RESPONSE_INTERVALS;
            acked.map(|acked| acked.elapsed().saturating_sub(expected))
        };
        MemberProgress { overdue, index: held.index, term: held.term }
    }
}
